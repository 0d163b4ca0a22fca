//! One atomic transaction with one reply: a command, a script, or the commands of an `EXEC`.
//!
//! A step owns its arguments, because it waits in a queue and may be forwarded to the leader. The order of variants and
//! fields in this file **is the format** of that message. Replies travel back encoded in the client's protocol.

use resp::reply::{Version, Writer};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use state::{command::Write, ids::Store, kv::Key};

use crate::{
    Database, Packer,
    arguments::{ArgList, Arguments},
    command::{Command, Op, Route, Spec},
    error::{Abort, Error},
    host::Waiter,
    portion::Trimmed,
    script::Invocation,
    seen::Seen,
    source::Source,
    transaction::{Answer, Effects, Sizes, Transaction},
};

mod outcome;
mod script;
pub mod trimming;

pub use self::outcome::Outcome;

/// One atomic transaction, with one reply.
#[derive(Clone, Serialize, Deserialize)]
pub enum Step {
    /// A command or a script.
    Single(Part),
    /// The commands between `MULTI` and `EXEC`.
    Exec {
        /// The commands.
        parts: Vec<Part>,
        /// The keys that must be unchanged.
        watched: Vec<Watched>,
    },
}

/// One command of a step.
#[derive(Clone, Serialize, Deserialize)]
pub enum Part {
    /// Any command but the following.
    Command(Arguments),
    /// A script.
    Script(Invocation),
    /// The reply to a command that concerns the connection or its node, and was executed there. Without a reply, the step
    /// ends with [`Outcome::Continue`].
    Answered(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A `PUBLISH`, with the number of its receivers, as the connection's node has counted them.
    Publish(Arguments, usize),
    /// One attempt of a blocking pop. It replies null if it must wait.
    Pop(Arguments, Waiter),
    /// One portion of a [trim](crate::trimming).
    Trim(Arguments, Trimmed),
}

/// A key under `WATCH`. `EXEC` runs only if the key still has the same version.
#[derive(Clone, Serialize, Deserialize)]
pub struct Watched {
    database: Database,
    key: Key,
    seen: Seen,
}

impl Watched {
    /// Reads the version of a key of the selected database.
    ///
    /// # Errors
    /// If the key is invalid or not permitted, or the transaction needs a view.
    pub fn new(key: &[u8], tx: &Transaction<'_>) -> Result<Self, Abort> {
        let key = tx.key(key)?;
        Ok(Self { database: tx.database, seen: tx.see(&key)?, key })
    }

    /// The memory that watching `key` takes.
    pub fn bytes(key: &[u8]) -> usize {
        2 * size_of::<Self>() + key.len()
    }

    /// The further memory of an absent key, which has two copies in the feed.
    pub fn feed_bytes(&self) -> usize {
        if self.is_absent() { 3 * size_of::<Self>() + 2 * self.key().len() } else { 0 }
    }

    /// Whether the key was absent.
    pub fn is_absent(&self) -> bool {
        !self.seen.existed()
    }

    /// Makes `EXEC` find the key changed.
    pub fn mark_changed(&mut self) {
        self.seen = Seen::NEVER;
    }

    /// Checks that the transaction has a view of the key's store.
    ///
    /// # Errors
    /// If it needs one.
    pub fn require_view(&self, tx: &Transaction<'_>) -> Result<(), Abort> {
        tx.context.views.reader(self.database.store()).map(drop)
    }

    /// The key.
    pub fn key(&self) -> &[u8] {
        self.key.as_bytes()
    }

    /// Is equal for those that watch the same key.
    pub fn place(&self) -> (u8, Store, &Key) {
        (self.database.number(), self.database.store(), &self.key)
    }
}

impl Step {
    /// The approximate size of the step, in bytes. Its [scripts](Step::sources) are shared, and do not count.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Single(part) => part.bytes(),
            Self::Exec { parts, watched } => {
                let keys = watched.iter().map(|watched| watched.key.as_bytes().len());
                parts.iter().map(Part::bytes).chain(keys).sum()
            }
        }
    }

    /// Shows the arguments after the command's name. A script begins with its text, and a transaction has each command's name
    /// and first argument.
    pub fn show<T>(&self, show: impl FnOnce(&[&[u8]]) -> T) -> T {
        match self {
            Self::Single(Part::Script(call)) => {
                show(&[&[call.source.as_ref(), call.keys.to_string().as_bytes()], &call.args.split()[..]].concat())
            }
            Self::Single(part) => show(part.arguments().get(1..).unwrap_or_default()),
            Self::Exec { parts, .. } => {
                show(&Vec::from_iter(parts.iter().flat_map(|it| it.arguments().into_iter().take(2))))
            }
        }
    }

    /// The scripts that it calls.
    pub fn sources(&self) -> impl Iterator<Item = &Source> {
        self.parts().iter().filter_map(|part| if let Part::Script(call) = part { Some(&call.source) } else { None })
    }

    /// As [`Step::sources`].
    pub fn sources_mut(&mut self) -> impl Iterator<Item = &mut Source> {
        let parts = match self {
            Self::Single(part) => std::slice::from_mut(part),
            Self::Exec { parts, .. } => parts,
        };
        parts.iter_mut().filter_map(|part| if let Part::Script(call) = part { Some(&mut call.source) } else { None })
    }

    /// Whether to [try steps as reads](crate::Work::only_reads). Only their scripts can write then, and those have lately not done so.
    pub fn may_only_read(steps: &[Self]) -> bool {
        let mut counted = SmallVec::<[_; 4]>::new();
        steps.iter().all(|step| {
            step.parts().iter().all(|part| match part {
                Part::Script(call) if call.is_readonly || counted.contains(&call.source.digest()) => true,
                Part::Script(call) => {
                    counted.push(call.source.digest());
                    call.source.may_only_read()
                }
                Part::Command(args) => {
                    Spec::named(&args.split()).is_ok_and(|spec| !spec.writes() && spec.name != "fcall")
                }
                Part::Answered(reply) => !reply.is_empty(),
                Part::Publish(..) | Part::Pop(..) | Part::Trim(..) => false,
            })
        })
    }

    /// Whether the step is one command on [`Route::Write`].
    pub fn is_blind(&self) -> bool {
        matches!(self, Self::Single(Part::Command(args)) if Command::parse(&args.split()).is_ok_and(|it| it.route() == Route::Write))
    }

    /// The write of a step that [is blind](Step::is_blind).
    ///
    /// # Errors
    /// If its key or its value is invalid.
    pub fn blind_write(&self, database: Database, sizes: Sizes, packer: &Packer) -> Result<(Write, Answer), Error> {
        let Self::Single(Part::Command(args)) = self else { unreachable!("a blind step is one command") };
        Command::parse(&args.split())?
            .write(database, sizes, |value| packer.pack(value).unwrap_or_else(|| args.value(value)))
    }

    /// Whether the step is an `EXEC` after `WATCH`.
    pub fn is_watching(&self) -> bool {
        matches!(self, Self::Exec { watched, .. } if !watched.is_empty())
    }

    /// Whether the step can go in [portions](trimming) if it has too many members.
    pub fn has_portions(&self) -> bool {
        matches!(self, Self::Single(Part::Command(args)) if Command::parse(&args.split()).is_ok_and(|command| trimming::trims(&command.op)))
    }

    /// Runs the step in a new transaction of a batch, and appends its reply to `out`. Returns what it adds to the batch, and
    /// its outcome or the error that is its reply instead. That error may depend on what the step has read, like any other reply.
    ///
    /// # Errors
    /// If the step has no effect and adds nothing. The caller drops what it has appended, also after an error reply.
    pub fn run(
        &self,
        tx: &mut Transaction<'_>,
        out: &mut Vec<u8>,
        version: Version,
    ) -> Result<(Effects, Result<Outcome, Error>), Abort> {
        let done = match self {
            Self::Single(part) => part.run(tx, out, version),
            Self::Exec { parts, watched } => exec(parts, watched, tx, out, version),
        };
        let outcome = match done {
            Ok(outcome) => outcome,
            Err(Abort::Error(mut error)) if error.fails_alone() => {
                if error.is_own_bound() && self.has_several_commands() {
                    error.add_that_nothing_was_done();
                }
                return Ok((tx.checks()?, Err(error)));
            }
            Err(abort) => return Err(abort),
        };
        let selected = tx.database;
        let effects = tx.finish()?;
        tx.database = selected;
        Ok((effects, Ok(outcome)))
    }

    fn has_several_commands(&self) -> bool {
        match self {
            Self::Single(Part::Command(args)) => Command::parse(&args.split()).is_ok_and(|it| it.op.runs_lua()),
            _ => matches!(self, Self::Exec { .. } | Self::Single(Part::Script(_))),
        }
    }

    fn parts(&self) -> &[Part] {
        match self {
            Self::Single(part) => std::slice::from_ref(part),
            Self::Exec { parts, .. } => parts,
        }
    }
}

impl Part {
    fn arguments(&self) -> ArgList<'_> {
        match self {
            Self::Command(args) | Self::Publish(args, _) | Self::Pop(args, _) | Self::Trim(args, _) => args.split(),
            Self::Script(call) => ArgList::from_slice(&[b"EVAL", call.source.as_ref()]),
            Self::Answered(_) => ArgList::new(),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Command(args) | Self::Publish(args, _) | Self::Pop(args, _) | Self::Trim(args, _) => args.bytes(),
            Self::Script(invocation) => invocation.args.bytes(),
            Self::Answered(reply) => reply.len(),
        }
    }

    fn run(&self, tx: &mut Transaction<'_>, out: &mut Vec<u8>, version: Version) -> Result<Outcome, Abort> {
        let args = match self {
            Self::Command(args) | Self::Publish(args, _) | Self::Pop(args, _) | Self::Trim(args, _) => args.split(),
            Self::Script(invocation) => return Ok(append(script::run(invocation, tx, version)?, out)),
            Self::Answered(reply) => {
                out.extend_from_slice(reply);
                return Ok(if reply.is_empty() { Outcome::Continue(Trimmed::default()) } else { Outcome::Reply });
            }
        };
        let command = Command::parse(&args)?;
        if let Self::Trim(_, trimmed) = self {
            return trimming::run(&command, *trimmed, command.begin(tx)?, out, version);
        }
        if let Op::Call(call) = command.op {
            return Ok(append(script::call(call, command.begin(tx)?, version)?, out));
        }
        let reply = &mut Writer::new(out, version);
        match (self, &command.op) {
            (Self::Publish(_, receivers), Op::Publish(publish)) => {
                publish.run(*receivers, command.begin(tx)?, reply)?
            }
            (Self::Pop(_, waiter), Op::Pop(pop)) => {
                if !pop.run(Some(*waiter), command.begin(tx)?, reply)? {
                    return Ok(Outcome::WouldBlock);
                }
            }
            _ => command.run(tx, reply)?,
        }
        Ok(Outcome::Reply)
    }
}

/// Passes on the reply of a script, which may be an error.
fn append((reply, is_error): (Vec<u8>, bool), out: &mut Vec<u8>) -> Outcome {
    if out.is_empty() {
        *out = reply
    } else {
        out.extend_from_slice(&reply)
    }
    if is_error { Outcome::Error } else { Outcome::Reply }
}

/// Runs the commands of an `EXEC`. If a watched key has changed, replies with a null array instead.
fn exec(
    parts: &[Part],
    watched: &[Watched],
    tx: &mut Transaction<'_>,
    out: &mut Vec<u8>,
    version: Version,
) -> Result<Outcome, Abort> {
    let (home, start) = (tx.database, out.len());
    for Watched { database, key, seen } in watched {
        tx.database = *database;
        // The key's number may lead to another store by now.
        let is_unchanged = tx.databases().admit(*database).is_ok() && tx.is_unchanged(key, *seen)?;
        tx.database = home;
        if !is_unchanged {
            Writer::new(out, version).null_array();
            return Ok(Outcome::Discarded);
        }
    }
    Writer::new(out, version).array(parts.len());
    for part in parts {
        let own_start = out.len();
        match part.run(tx, out, version) {
            Err(Abort::Error(error)) if error.spares_transaction() => {
                out.truncate(own_start);
                Writer::new(out, version).whole_error(error);
            }
            done => _ = done?,
        }
        tx.check_reply_bytes(out.len() - start)?;
    }
    Ok(Outcome::Reply)
}
