//! The tenant's [activity](service::activity) in the forms of Redis: `SLOWLOG`, `CLIENT LIST`, `CLIENT KILL` and two sections of
//! `INFO`.

use std::{net::Ipv4Addr, sync::Arc};

use api::activity::{Activity, CommandStats, Connection, ITEMS_MAX, SlowRequest};
use commands::{
    Args,
    inspect::{ClientType, Filter, Inspect},
};
use executor::Error;
use resp::reply::Sink;
use service::{
    Service,
    activity::{Task, Topic, Viewer},
    ledger::Held,
};

use crate::{replies::Replies, session::Session};

/// Reports on the activity of a session's caller.
pub(super) struct Inspector<'a>(pub(super) &'a Arc<Service>, pub(super) &'a Session);

impl Inspector<'_> {
    pub(super) async fn run(&self, inspect: Inspect<'_>, replies: &mut Replies) -> Result<(), Error> {
        let reply = &mut resp::reply::Writer::new(&mut replies.bytes, self.1.version);
        match inspect {
            Inspect::SlowLog(count) => {
                let (Activity { slow, .. }, _held) = self.ask(Task::Report(Topic::Slow, count.min(ITEMS_MAX))).await?;
                reply.array(slow.len());
                fair::paced(slow).for_each(|entry| write_slow(&entry, reply));
            }
            Inspect::SlowLogLength => {
                reply.integer(self.ask(Task::Report(Topic::Slow, ITEMS_MAX)).await?.0.slow.len() as i64);
            }
            Inspect::ClearSlowLog => self.ask(Task::ClearSlowLog).await.map(|_| reply.simple("OK"))?,
            Inspect::List(args) => {
                let (found, _held) = self.find(&fair::apart(|| Filter::parse(args))?).await?;
                reply.verbatim(&String::from_iter(fair::paced(found.connections).map(|connection| line(&connection))));
            }
            Inspect::Kill(args) => {
                let filter = fair::apart(|| Filter::parse(args))?;
                let filter = Filter { skips_caller: filter.skips_caller.or(Some(true)), ..filter };
                reply.integer(self.kill(&filter, &mut replies.are_last).await?.cast_signed());
            }
            Inspect::KillAt(address) => {
                match self.kill(&Filter { address: Some(address), ..Filter::default() }, &mut replies.are_last).await? {
                    0 => return Err(commands::Error::text("No such client").into()),
                    _ => reply.simple("OK"),
                }
            }
        }
        Ok(())
    }

    /// The sections `Commandstats` and `Errorstats` of `INFO`.
    pub(super) async fn command_sections(&self) -> Result<Vec<(&'static str, String)>, Error> {
        let (Activity { commands, errors, .. }, _) = self.ask(Task::Report(Topic::Commands, 0)).await?;
        // The names of routes have a space.
        let commands = commands.iter().filter(|stats| !stats.command.contains(' ')).map(command_line);
        let errors = errors.iter().map(|(code, count)| format!("errorstat_{code}:count={count}\r\n"));
        Ok(vec![("Commandstats", commands.collect()), ("Errorstats", errors.collect())])
    }

    async fn ask(&self, task: Task) -> Result<(Activity, Held), Error> {
        let caller = self.1.caller()?;
        let reported = self.0.activity(caller, Viewer::own(caller), task).await;
        // Waiting for the other nodes would put a monitor's own commands into the slow log.
        fair::edit_lap(|lap| lap.idle_ns = 0);
        Ok(reported?)
    }

    async fn find(&self, filter: &Filter<'_>) -> Result<(Activity, Held), Error> {
        let (mut found, held) = self.ask(Task::Report(Topic::RedisConnections, usize::MAX)).await?;
        found.connections.retain(|connection| selects(filter, connection, self.1.connection.id));
        Ok((found, held))
    }

    /// The caller's own connection ends after its reply.
    async fn kill(&self, filter: &Filter<'_>, kills_own: &mut bool) -> Result<u64, Error> {
        let ((found, _held), own_id, caller) = (self.find(filter).await?, self.1.connection.id, self.1.caller()?);
        if found.connections.is_empty() && found.nodes_answered < found.nodes {
            let text =
                "no connection matches, but a node has not answered; nothing was done. Try again when it is back";
            return Err(commands::Error::text(text).into());
        }
        let (own, others): (Vec<_>, _) = found.connections.iter().map(|it| it.id).partition(|id| *id == own_id);
        let killed = self.0.kill(caller, Viewer::own(caller), others).await?.killed;
        *kills_own |= !own.is_empty();
        Ok(killed + own.len() as u64)
    }
}

/// Whether `INFO` names a section that needs the other nodes. The default sections do not.
pub(super) fn names_command_sections(names: Args<'_>) -> bool {
    const NAMES: [&[u8]; 4] = [b"commandstats", b"errorstats", b"all", b"everything"];
    fair::paced(names).any(|name| NAMES.iter().any(|known| name.eq_ignore_ascii_case(known)))
}

fn is_subscriber(connection: &Connection) -> bool {
    connection.channels + connection.patterns > 0
}

fn selects(filter: &Filter<'_>, connection: &Connection, own_id: u64) -> bool {
    let Connection { id, sender, library, age_s, idle_s, .. } = connection;
    let kind = if is_subscriber(connection) { ClientType::PubSub } else { ClientType::Normal };
    let texts = [(filter.address, &sender.address), (filter.name, &sender.name), (filter.library, library)];
    (filter.ids.is_empty() || filter.ids.binary_search(id).is_ok())
        && filter.kind.is_none_or(|wanted| wanted == kind)
        && texts.iter().all(|(wanted, text)| wanted.is_none_or(|wanted| wanted == text.as_bytes()))
        && (*age_s >= filter.age_min_s && *idle_s >= filter.idle_min_s)
        && !(filter.skips_caller == Some(true) && *id == own_id)
}

/// A line of `CLIENT LIST`.
fn line(connection: &Connection) -> String {
    format!("{} node={} waits-for={}\n", fields(connection, None), connection.sender.node, connection.waits_for)
}

/// The fields that Redis has too. `CLIENT INFO` has no others, because clients parse it strictly. Those on buffers are
/// neutral, and so are `laddr` and `redir` without the connection's own session.
pub(super) fn fields(connection: &Connection, own: Option<&Session>) -> String {
    let Connection { id, sender, age_s, idle_s, database, channels, patterns, watched_keys, .. } = connection;
    let Connection { command, library, library_version, waits_for, queued_commands, .. } = connection;
    let flags = [
        ('P', is_subscriber(connection)),
        ('x', queued_commands.is_some()),
        ('b', waits_for == "element"),
        ('t', connection.is_tracking),
        ('T', own.is_some_and(|session| session.is_no_touch)),
    ];
    let flags = String::from_iter(flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)));
    format!(
        "id={id} addr={} laddr={} fd=-1 name={} age={age_s} idle={idle_s} flags={} db={database} sub={channels} \
         psub={patterns} ssub=0 multi={} watch={watched_keys} qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 \
         omem=0 tot-mem=0 events=r cmd={command} user=default redir={} lib-name={library} lib-ver={library_version} resp={}",
        sender.address,
        own.and_then(|session| session.dialed.address).unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into()),
        sender.name,
        if flags.is_empty() { "N" } else { &flags },
        queued_commands.map_or(-1, u64::cast_signed),
        own.map_or(-1, Session::redirect),
        connection.protocol.trim_start_matches("resp"),
    )
}

fn command_line(CommandStats { command, calls, errors, running_us, total_us, .. }: &CommandStats) -> String {
    format!(
        "cmdstat_{command}:calls={calls},usec={running_us},usec_per_call={:.2},rejected_calls=0,failed_calls={errors},\
         total_usec={total_us}\r\n",
        *running_us as f64 / (*calls).max(1) as f64
    )
}

/// Clients expect six fields, so the times are a further argument.
fn write_slow(entry: &SlowRequest, reply: &mut dyn Sink) {
    let SlowRequest { waiting_us, running_us, commit_us, batch_size, .. } = entry;
    let batch = if *batch_size > 1 { format!(", for {batch_size} commands") } else { String::new() };
    let waits = text::duration::list(entry.waits_us.iter().flatten(), |us| format!("{us} us"));
    let waits = waits.map(|waits| format!("; waits: {waits}")).unwrap_or_default();
    let times = format!("(waiting {waiting_us} us, running {running_us} us, commit {commit_us} us{batch}{waits})");
    let arguments = entry.arguments.iter().flatten().chain([&times]).map(String::as_str);
    let words = Vec::from_iter(entry.command.split('|').chain(arguments));
    reply.array(6);
    [entry.id, entry.at_unix_ms / 1_000, entry.total_us].into_iter().for_each(|number| reply.count(number));
    reply.array(words.len());
    words.iter().chain(&[&*entry.sender.address, &entry.sender.name]).for_each(|text| reply.bytes(text.as_bytes()));
}
