//! A parsed command: its row of the [table], and its typed arguments.

use resp::reply::Sink;
use serde::{Deserialize, Serialize};
use state::{api_keys::Entity, collection::Kind, command::Write, kv::Value, rights::Rights};

pub use self::spec::Spec;
use self::{describe::Describe, spec::Access};
use crate::{
    Database, algebra,
    arguments::Args,
    blocking::BlockingPop,
    channels::Publish,
    cluster,
    connection::{Control, Local},
    database::select,
    error::{Abort, Done, Error},
    function::{Call, Manage},
    geo, hashes, hyperloglog,
    keys::{self, deletes},
    lists, members,
    script::{self, Eval},
    server, sets,
    sort::Sort,
    sorted_sets, streams,
    strings::{self, bitmaps, bits, subsequence},
    transaction::{Answer, Sizes, Transaction},
};

mod describe;
mod lookup;
mod spec;
mod table;

/// A command that has a known name and a possible number of arguments.
pub struct Command<'a> {
    /// Its row of the table.
    pub spec: &'static Spec,
    /// Its arguments, as they were sent.
    pub args: Args<'a>,
    /// What it does.
    pub op: Op<'a>,
}

/// What a command does. The key of a command on one string or collection is its first argument.
pub enum Op<'a> {
    /// It fails with this error when it is executed. `MULTI` still queues it.
    Invalid(Error),
    /// A command on a string.
    String(strings::Op<'a>),
    /// A command on the bits of a string.
    Bits(bits::Op),
    /// A command on a hash.
    Hash(hashes::Op<'a>),
    /// A command on the deadlines of a hash's fields.
    Fields(hashes::expiry::Op<'a>),
    /// A command that reads the places in a sorted set.
    Geo(geo::Op<'a>),
    /// `LCS`
    Lcs(Result<subsequence::Lcs, Error>),
    /// A command on a set.
    Set(sets::Op<'a>),
    /// A command on a sorted set.
    SortedSet(sorted_sets::Op<'a>),
    /// A command on a list.
    List(lists::Op<'a>),
    /// A command on one stream.
    Stream(Box<streams::Op<'a>>),
    /// A command on HyperLogLogs.
    HyperLogLog(hyperloglog::Op<'a>),
    /// A command on whole bitmaps.
    Bitmap(bitmaps::Op<'a>),
    /// `SORT` and `SORT_RO`.
    Sort(Box<Sort<'a>>),
    /// A command that collections of several types have.
    Members(Kind, members::Op<'a>),
    /// A union, intersection or difference.
    Algebra(algebra::Op<'a>),
    /// A command on keys of any type.
    Keys(keys::Op<'a>),
    /// A command that uses no key.
    Server(server::Op<'a>),
    /// `COMMAND`, and the subcommand `HELP`.
    Describe(Describe<'a>),
    /// `DEL` and `UNLINK`.
    Delete(Args<'a>),
    /// `FLUSHDB`
    Flush,
    /// `FLUSHALL`
    FlushAll,
    /// A blocking pop.
    Pop(Box<BlockingPop<'a>>),
    /// A pop from several keys, or a read of streams, that does not wait.
    TryPop(Box<BlockingPop<'a>>),
    /// `PUBLISH`
    Publish(Publish<'a>),
    /// `EVAL` and its variants.
    Eval(Eval<'a>),
    /// `FCALL` and `FCALL_RO`.
    Call(Call<'a>),
    /// `CLUSTER` and `ASKING`. A mistake is kept, because most tenants do not know these commands at all.
    Cluster(Result<cluster::Op<'a>, Error>),
    /// `SELECT`. A connection remembers that it was refused.
    Select(Result<i64, Error>),
    /// `PING`, with its message.
    Ping(Option<&'a [u8]>),
    /// `INFO`, with the names of its sections.
    Info(Args<'a>),
    /// A command that controls the connection.
    Control(Control<'a>),
    /// A command on the connection or its node.
    Local(Local<'a>),
}

impl Op<'_> {
    /// Whether it runs a script or a function.
    pub fn runs_lua(&self) -> bool {
        matches!(self, Self::Eval(_) | Self::Call(_))
    }

    /// Whether it reports on the connection's node or its cluster, and so cannot be forwarded.
    pub fn reports_on_node(&self) -> bool {
        matches!(self, Self::Info(_) | Self::Cluster(Ok(cluster::Op::Report(_))))
    }
}

/// How a command is executed outside a transaction. Blocking pops and deletes of very many keys are loops over these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// It writes nothing, and runs on a view of the node that received it.
    Read,
    /// It is one [write](Command::write) that reads nothing. It runs in the executor too, where it needs no transaction.
    Write,
    /// It reads and writes, and runs in the executor on the store's leader.
    Executor,
}

/// How much time a command must have left when it starts. The order of the variants is the peers' format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Load {
    /// Briefly.
    #[default]
    Light,
    /// As long as a scan of all keys, or of a large collection, takes.
    Scan,
    /// As long as a script may take.
    Script,
}

impl<'a> Command<'a> {
    /// Parses a command.
    ///
    /// # Errors
    /// If the command is unknown, or the number of its arguments is wrong. Other mistakes give an [`Op::Invalid`].
    pub fn parse(args: Args<'a>) -> Result<Self, Error> {
        Spec::find(args).map(|spec| Self::of(spec, args))
    }

    /// Parses a command that a script calls, and refuses those that scripts may not call.
    pub(crate) fn parse_in_script(args: Args<'a>) -> Result<Self, Error> {
        Spec::find_for_script(args).map(|spec| Self::of(spec, args))
    }

    fn of(spec: &'static Spec, args: Args<'a>) -> Self {
        Self { spec, args, op: (spec.parse)(args).unwrap_or_else(Op::Invalid) }
    }

    /// Checks that the caller's rights cover the keys in the arguments. The transaction checks each key that it reads once
    /// more, and the rights for listing and counting keys.
    ///
    /// # Errors
    /// [`Error::NOT_PERMITTED`].
    pub fn check_rights(&self, rights: &Rights) -> Result<(), Error> {
        let covers = |(key, is_written)| if is_written { rights.may_write(key) } else { rights.may_read(key) };
        if *rights == Rights::All || self.spec.guarded(self.args).all(covers) {
            Ok(())
        } else {
            Err(Error::NOT_PERMITTED)
        }
    }

    /// Refuses a script if the tenant may run none, and `FLUSHALL` unless the tenant has chosen its databases. For the others that is
    /// an unknown command, because their applications may share them. So is `CLUSTER`, unless the tenant has asked for it.
    ///
    /// # Errors
    /// The refusal.
    pub fn check_offered(&self, entity: &Entity) -> Result<(), Error> {
        match self.op {
            Op::Eval(_) | Op::Call(_) | Op::Local(Local::LoadScript(_) | Local::Function(Manage::Load(..))) => {
                script::permit(entity)
            }
            Op::Cluster(_) if !cluster::is_shown(entity) => Err(lookup::unknown(self.args)),
            _ if entity.databases.chosen.is_none() && self.spec.name == "flushall" => Err(lookup::unknown(self.args)),
            _ => Ok(()),
        }
    }

    /// The keys among its arguments, and whether the command itself writes each.
    pub fn keys(&self) -> impl Iterator<Item = (&'a [u8], bool)> {
        self.spec.keys(self.args)
    }

    /// How the command is executed outside a transaction.
    pub fn route(&self) -> Route {
        match &self.op {
            Op::String(op) if op.is_blind() => Route::Write,
            Op::Delete([_]) => Route::Write,
            Op::Eval(_) | Op::Call(_) => Route::Executor,
            _ if self.spec.writes() => Route::Executor,
            _ => Route::Read,
        }
    }

    /// Whether the command certainly changes nothing.
    pub fn only_reads(&self) -> bool {
        match self.op {
            Op::Local(Local::Function(manage)) => !manage.changes(),
            Op::Local(_) | Op::Control(_) => false,
            _ => self.spec.is_readonly() || self.route() == Route::Read,
        }
    }

    /// How long the command may compute.
    pub fn load(&self) -> Load {
        match &self.op {
            Op::Eval(_) | Op::Call(_) => Load::Script,
            Op::Flush | Op::FlushAll => Load::Scan,
            Op::Keys(op) if op.is_scan() => Load::Scan,
            _ => Load::Light,
        }
    }

    /// The write of a command on [`Route::Write`]. `own` makes a value of one of its arguments.
    ///
    /// # Errors
    /// If its key or its value is invalid.
    pub fn write(
        &self,
        database: Database,
        sizes: Sizes,
        own: impl Fn(&[u8]) -> Value,
    ) -> Result<(Write, Answer), Error> {
        match &self.op {
            Op::String(op) => op.write(sizes.key(database, self.args[1])?, sizes.value_bytes_max, own),
            Op::Delete(names) => Ok((deletes(names, database, sizes).next().expect("it has a key")?, Answer::Integer)),
            _ => unreachable!("the command is on another route"),
        }
    }

    /// Executes the command in a transaction.
    ///
    /// # Errors
    /// The caller drops the reply so far. The command has changed nothing if the error [fails alone](Error::fails_alone).
    pub fn run(&self, tx: &mut Transaction<'_>, reply: &mut dyn Sink) -> Done {
        let tx = self.begin(tx)?;
        let key = |tx: &Transaction<'_>| tx.key(self.args[1]);
        match &self.op {
            Op::String(op) => op.run(key(tx)?, tx, reply)?,
            Op::Bits(op) => op.run(key(tx)?, tx, reply)?,
            Op::Hash(op) => op.run(&key(tx)?, tx, reply)?,
            Op::Fields(op) => op.run(&key(tx)?, tx, reply)?,
            Op::Geo(op) => op.run(self.args, tx, reply)?,
            Op::Lcs(lcs) => subsequence::run(lcs, self.args, tx, reply)?,
            Op::Set(op) => op.run(&key(tx)?, tx, reply)?,
            Op::SortedSet(op) => op.run(&key(tx)?, tx, reply)?,
            Op::List(op) => op.run(&key(tx)?, tx, reply)?,
            Op::Stream(op) => op.run(self.args, tx, reply)?,
            Op::HyperLogLog(op) => op.run(tx, reply)?,
            Op::Bitmap(op) => op.run(tx, reply)?,
            Op::Sort(sort) => sort.run(&key(tx)?, tx, reply)?,
            Op::Members(kind, op) => op.run(&key(tx)?, *kind, tx, reply)?,
            Op::Algebra(op) => op.run(tx, reply)?,
            Op::Keys(op) => op.run(tx, reply)?,
            Op::Server(op) => op.run(tx, reply)?,
            Op::Cluster(op) => self.check_offered(&tx.context.caller.entity).and(op.clone())?.run(reply)?,
            Op::Describe(op) => op.run(self.spec, reply)?,
            Op::Delete(names) => {
                let (writes, mut count) =
                    (deletes(names, tx.database, tx.sizes()).inspect(|_| tx.context.work.tick()), 0);
                for write in writes.collect::<Result<Vec<_>, _>>()? {
                    count += tx.apply(write)?.unwrap_or(0);
                }
                Answer::Integer.write(Some(count), reply);
            }
            Op::Flush => keys::scan::flush(tx).map(|()| reply.ok())?,
            Op::FlushAll => {
                self.check_offered(&tx.context.caller.entity)?;
                keys::scan::flush_all(tx).map(|()| reply.ok())?;
            }
            Op::Pop(pop) | Op::TryPop(pop) => _ = pop.run(None, tx, reply)?,
            Op::Publish(publish) => {
                let is_sharded = publish.kind == crate::channels::Kind::Shard;
                publish.run(
                    tx.context.host.receivers(&tx.context.caller.entity, is_sharded, publish.channel),
                    tx,
                    reply,
                )?
            }
            Op::Select(number) => {
                tx.database = select(tx.databases(), number.clone()?)?;
                reply.ok();
            }
            Op::Ping(None) => reply.simple("PONG"),
            Op::Ping(Some(message)) => reply.bytes(message),
            Op::Info(sections) => server::info::info(sections, &[], tx, reply)?,
            Op::Invalid(error) => return Err(error.clone().into()),
            // The connection turns these into other parts of a step, and scripts may not call them.
            Op::Eval(_) | Op::Call(_) | Op::Control(_) | Op::Local(_) => return Err(Error::SYNTAX.into()),
        }
        // Some replies come from no stored data, such as that of `COMMAND`.
        tx.context.work.items(0, reply.written_bytes() / 2)
    }

    /// Prepares a transaction for this command.
    pub(crate) fn begin<'t, 'c>(&self, tx: &'t mut Transaction<'c>) -> Result<&'t mut Transaction<'c>, Abort> {
        tx.context.work.items(self.args.len(), self.args.iter().map(|arg| arg.len()).sum())?;
        tx.check_size()?;
        self.check_rights(&tx.context.caller.rights)?;
        if self.spec.uses_database() {
            tx.databases().admit(tx.database)?;
        }
        (tx.lookups, tx.is_taking) = (self.spec.lookups, self.spec.access == Access::Takes);
        tx.reads.iter_mut().for_each(|reads| reads.record(self.keys(), self.spec.is_readonly()));
        Ok(tx)
    }
}
