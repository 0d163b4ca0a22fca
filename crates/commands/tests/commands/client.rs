//! The least that stands in for a connection and an executor: it sends each command on its route, and commits at once.

use std::{
    mem,
    sync::LazyLock,
    time::{Duration, Instant},
};

use commands::{
    Abort, Args, Arguments, Command, Context, Database, Error, ErrorKind, Host, Op, Part, Route, Step, Transaction,
    Views, Work, WriteBatch,
    connection::{Control, Local},
    script::{Digest, Named, Source},
    testing::Node,
};
use resp::reply::{Sink, Version, Writer};
use state::{
    command::{Atomic, Mode},
    ids::ScopeId,
    outcome::Rejection,
};

pub(crate) struct Client<'n> {
    node: &'n Node,
    /// Whether the commands on [`Route::Write`] take it. Otherwise they run in a transaction, as in a script.
    writes_blind: bool,
    database: Database,
    version: Version,
    /// The commands since `MULTI`. A command that could not be queued is `None`.
    queued: Option<Vec<Option<Part>>>,
    /// The hits and misses so far.
    lookups: [u64; 2],
    /// The counted work of the last transaction.
    pub(crate) spent_bytes: usize,
}

/// No command runs out of time, however slow the machine is.
fn stopped_clock() -> Instant {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    *START
}

impl<'n> Client<'n> {
    pub(crate) fn new(node: &'n Node, writes_blind: bool) -> Self {
        Self {
            node,
            writes_blind,
            database: Database::default(),
            version: Version::Resp2,
            queued: None,
            lookups: [0; 2],
            spent_bytes: 0,
        }
    }

    /// The encoded reply to a command. `TICK` [moves the clock](Node::tick).
    pub(crate) fn send(&mut self, args: Args<'_>) -> Vec<u8> {
        if args == [b"TICK"] {
            self.node.tick();
            return b"+OK\r\n".to_vec();
        }
        let mut out = Vec::new();
        if args == [b"INFO".as_slice(), b"stats"] {
            let [hits, misses] = self.lookups;
            Writer::new(&mut out, self.version)
                .verbatim(&format!("keyspace_hits:{hits}\r\nkeyspace_misses:{misses}\r\n"));
            return out;
        }
        self.node.remove_expired(self.database.store());
        if let Err(error) = self.execute(args, &mut out) {
            out.clear();
            Writer::new(&mut out, self.version).whole_error(error);
        }
        out
    }

    fn execute(&mut self, args: Args<'_>, out: &mut Vec<u8>) -> Result<(), Error> {
        let command = Command::parse(args).inspect_err(|_| self.queued.iter_mut().for_each(|it| it.push(None)))?;
        let reply: &mut dyn Sink = &mut Writer::new(out, self.version);
        match &command.op {
            Op::Control(Control::Auth(_)) => reply.ok(),
            Op::Control(Control::Hello(hello)) => {
                self.version = hello.clone()?.version.unwrap();
                reply.ok();
            }
            Op::Control(Control::Multi) => {
                self.queued = Some(Vec::new());
                reply.ok();
            }
            Op::Control(Control::Exec) => {
                let discarded = Error::new(ErrorKind::Discarded, "Transaction discarded because of previous errors.");
                let parts = mem::take(&mut self.queued).unwrap().into_iter().collect::<Option<_>>().ok_or(discarded)?;
                self.run(&Step::Exec { parts, watched: Vec::new() }, out)?;
            }
            _ if self.queued.is_some() => {
                let part = self.part(&command).unwrap_or_else(|error| Part::Answered(format!("-{error}\r\n").into()));
                self.queued.as_mut().unwrap().push(Some(part));
                reply.simple("QUEUED");
            }
            Op::Local(Local::LoadScript(text)) => {
                reply.bytes(self.source(Named::Text(text))?.digest().to_string().as_bytes());
            }
            Op::Local(Local::ScriptsExist(digests)) => {
                reply.array(digests.len());
                let find = |text| self.node.caches().script(ScopeId::ROOT, Digest::parse(text)?);
                digests.iter().for_each(|text| reply.count(find(text).is_some()));
            }
            Op::Local(Local::FlushScripts) => {
                self.node.caches().forget_scripts(ScopeId::ROOT);
                reply.ok();
            }
            Op::Local(Local::Function(manage)) => {
                if let Some(write) = manage.run((self.node, &self.node.caller, &Node::work()), false, reply)? {
                    self.node.write(state::ids::Store::Values, [write].into(), Mode::Plain).result.unwrap();
                }
            }
            Op::Pop(_) => {
                self.run(&Step::Single(self.part(&command)?), out)?;
                // The wait ends at once.
                if out == b"$-1\r\n" {
                    out[0] = b'*';
                }
            }
            _ if self.writes_blind && command.route() == Route::Write => self.write(&command, reply)?,
            _ => self.run(&Step::Single(self.part(&command)?), out)?,
        }
        Ok(())
    }

    fn part(&self, command: &Command<'_>) -> Result<Part, Error> {
        Ok(match &command.op {
            Op::Eval(eval) => Part::Script(eval.invocation(self.source(eval.script)?, &mut commands::Arena::default())),
            _ => Part::Command(Arguments::new(command.args)),
        })
    }

    fn source(&self, script: Named<'_>) -> Result<Source, Error> {
        let digest = script.digest()?;
        let compiled = || {
            script.new_source(digest).and_then(|new| new.compile(self.node, ScopeId::ROOT, &Node::work()).map(|()| new))
        };
        self.node.caches().script(ScopeId::ROOT, digest).map_or_else(compiled, Ok)
    }

    fn write(&self, command: &Command<'_>, reply: &mut dyn Sink) -> Result<(), Error> {
        let sizes = commands::Sizes {
            key_bytes_max: self.node.value_bytes_max(),
            value_bytes_max: self.node.value_bytes_max(),
        };
        let (write, answer) =
            Step::Single(self.part(command)?).blind_write(self.database, sizes, &commands::Packer::default())?;
        let result =
            match self.node.write(self.database.store(), [write].into(), Mode::Atomic(Atomic::default())).result {
                Ok(accepted) => Some(accepted.applied().map(|write| write.sum.unwrap_or(write.changed.into())).sum()),
                Err(refusal) => match refusal.rejection {
                    Rejection::WrongType => return Err(Error::WRONG_TYPE),
                    Rejection::NotAnInteger => return Err(Error::NOT_AN_INTEGER),
                    Rejection::SumOutOfRange => return Err(Error::OVERFLOW),
                    _ => None,
                },
            };
        answer.write(result, reply);
        Ok(())
    }

    fn run(&mut self, step: &Step, out: &mut Vec<u8>) -> Result<(), Error> {
        let (mut views, mut store) = (Views::default(), self.database.store());
        loop {
            out.clear();
            let mut writes = WriteBatch::new(store, None, 1);
            let work =
                Work::new(stopped_clock, stopped_clock() + Duration::from_secs(3_600), Some(Duration::ZERO), &|_| {
                    Ok(())
                });
            let context = Context::for_reading(self.node, &views, &self.node.caller, &work);
            let mut transaction = Transaction::new(Context { batch: Some(&writes), ..context }, self.database);
            let done = step.run(&mut transaction, out, self.version);
            let lookups = [self.lookups[0] + transaction.hits, self.lookups[1] + transaction.misses];
            match done {
                Err(Abort::Error(error)) | Ok((_, Err(error))) => {
                    self.lookups = lookups;
                    return Err(error);
                }
                Err(Abort::OtherStore) => store = Views::other(store),
                Err(need) => self.node.provide(&mut views, &need),
                Ok((effects, Ok(outcome))) => {
                    assert_eq!(commands::Outcome::decode(step, out), outcome, "a reply encodes its outcome");
                    (self.database, self.spent_bytes) = (transaction.database, work.spent_bytes());
                    writes.add(effects);
                    // A key that expires just now fails its condition.
                    let outcome = writes.take_commit().map(|(writes, mode, _)| self.node.write(store, writes, mode));
                    if outcome.is_none_or(|outcome| outcome.result.is_ok()) {
                        self.lookups = lookups;
                        return Ok(());
                    }
                    views.clear();
                }
            }
        }
    }
}
