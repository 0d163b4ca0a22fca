//! Counts a connection's commands and traffic, records them in its caller's [journal](service::journal), and publishes its state.
//!
//! A command's time is a [lap](fair::Lap) of the connection's task. Gathered commands share one lap, and so do quick calls of
//! one command. An error is noted when it is written, and recorded once its command is known.

use std::{mem, time::Duration};

use commands::{Args, Command, Op, Step, channels::Kind};
use fair::Lap;
use resp::{Traffic, reply::Version};
use service::{
    Service,
    journal::{self, Calls, Excerpt, WaitsFor, shorten, shorten_all},
    stats::Refusal,
};
use tokio::time::Instant;

use crate::session::Session;

/// Stands for a command that is not in the table, or that could not be read.
pub(super) const UNKNOWN: &str = "unknown";
/// The arguments of these commands may contain an API key, and so may their errors.
const SECRET: [&str; 3] = ["auth", "hello", UNKNOWN];
/// Parts of the names of the settings whose values Redis redacts, such as `requirepass` and `masterauth`.
const SECRET_SETTINGS: [&str; 3] = ["pass", "auth", "user"];
/// The most keys of one command that count towards the busiest keys.
const SAMPLED_KEYS_MAX: usize = 16;
const ERROR_BYTES_MAX: usize = 512;
/// Quick calls share a lap for this part of the time that makes a command slow. A slow command may get their time too.
const SHARED_LAP_DIVISOR: u64 = 100;

/// What a connection has counted, and what it has not recorded yet.
pub(super) struct Recorder<'a> {
    service: &'a Service,
    pub(super) commands: u64,
    pub(super) errors: u64,
    /// Why the last error reply was a refusal, if it was one.
    pub(super) last_refusal: Option<Refusal>,
    /// The first error that Redis would not have given, since `CLIENT REPLY OFF`.
    pub(super) first_refusal: Option<Box<str>>,
    /// Whether a command has ended with an unknown outcome.
    pub(super) has_unknown_outcome: bool,
    /// Traffic that the tenant's meter lacks.
    pub(super) traffic: Traffic,
    /// When the newest commands arrived. The latency of a command lasts from then until its reply is sent.
    pub(super) received_at: Instant,
    /// The name of the current or last command.
    pub(super) name: &'static str,
    /// Consecutive calls of one command, which are counted together.
    run: (&'static str, Calls),
    /// Until when further calls of that command share the current lap, and whether any does.
    shared_until: Option<Instant>,
    is_lap_shared: bool,
    failed: Option<Failed>,
    /// Whether the received commands may change more of the published state than the last command.
    changes_details: bool,
}

/// An error reply.
struct Failed {
    text: String,
    refusal: Option<Refusal>,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(service: &'a Service) -> Self {
        Self {
            service,
            commands: 0,
            errors: 0,
            first_refusal: None,
            last_refusal: None,
            has_unknown_outcome: false,
            traffic: Traffic::default(),
            received_at: Instant::now(),
            name: "",
            run: Default::default(),
            shared_until: None,
            is_lap_shared: false,
            failed: None,
            changes_details: false,
        }
    }

    pub(super) fn count_command(&mut self, session: &Session) {
        self.commands += 1;
        self.traffic.commands += 1;
        self.service.metrics.observe_redis_command(session.class());
    }

    /// Counts an error reply, and notes it until its command is known.
    pub(super) fn count_error(&mut self, session: &Session, reply: &[u8], refusal: Option<Refusal>) {
        self.errors += 1;
        self.last_refusal = refusal;
        self.traffic.errors += 1;
        self.service.metrics.observe_redis_error(session.class(), refusal == Some(Refusal::RateLimited));
        if let (Some(caller), Some(refusal)) = (&session.caller, refusal) {
            caller.count_refusal(refusal);
        }
        self.record_unknown(session);
        let text = String::from_utf8_lossy(&reply[..reply.len().min(ERROR_BYTES_MAX)]);
        let text = text.trim_start_matches('-').trim_end();
        if refusal.is_some_and(|refusal| refusal != Refusal::Invalid) {
            self.first_refusal.get_or_insert_with(|| text.into());
        }
        self.failed = Some(Failed { text: text.to_owned(), refusal });
    }

    /// Adds the traffic so far to the tenant's meter.
    pub(super) fn publish_traffic(&mut self, session: &Session) {
        if let Some(caller) = &session.caller {
            caller.meter.count_redis(mem::take(&mut self.traffic), fair::now() - self.received_at);
        }
    }

    #[inline]
    pub(super) fn begin_command(&mut self, session: &Session, command: &Command<'_>) {
        if self.is_lap_shared && !std::ptr::eq(self.name, command.spec.name) {
            self.flush_calls(session);
        }
        self.name = command.spec.name;
        self.changes_details |= matches!(command.op, Op::Control(_) | Op::Local(_) | Op::Select(_));
        if journal::is_sampled() {
            self.count_keys(session, command);
        }
    }

    #[cold]
    fn count_keys(&self, session: &Session, command: &Command<'_>) {
        if let Some(caller) = &session.caller {
            let keys = command.keys().take(SAMPLED_KEYS_MAX);
            keys.for_each(|(key, _)| caller.journal.count_key(session.database.store(), key));
        }
    }

    /// Records the current command, which has been answered.
    #[inline]
    pub(super) fn record_command(&mut self, session: &Session, args: Args<'_>, now: Instant) {
        let (name, args) = (self.name, args.get(1..).unwrap_or_default());
        self.record_error(session, name, || shorten_all(args));
        let Self { run, shared_until, is_lap_shared, .. } = self;
        let is_repeated = std::ptr::eq(run.0, name);
        if is_repeated && Some(now) < *shared_until {
            (run.1.count, *is_lap_shared) = (run.1.count + 1, true);
            return;
        }
        *shared_until = is_repeated.then(|| now + Duration::from_nanos(self.service.slow_ns / SHARED_LAP_DIVISOR));
        self.record_lap(session, name, 1, args, now);
    }

    /// Records the call and the error of the current command. Its time belongs to the lap of a batch.
    pub(super) fn record_call(&mut self, session: &Session, args: Args<'_>) {
        self.record_error(session, self.name, || shorten_all(args.get(1..).unwrap_or_default()));
        self.count_calls(session, self.name, Calls { count: 1, ..Calls::default() });
    }

    /// Records the error and the time of the current command, as so many calls. `args` follow its name.
    pub(super) fn record_outcome(&mut self, session: &Session, count: u64, args: Args<'_>) {
        self.record_error(session, self.name, || shorten_all(args));
        self.record_lap(session, self.name, count, args, Instant::now());
    }

    /// Ends the lap of one command.
    #[inline]
    pub(super) fn record_lap(
        &mut self,
        session: &Session,
        name: &'static str,
        count: u64,
        args: Args<'_>,
        now: Instant,
    ) {
        let lap = fair::lap(now);
        self.is_lap_shared = false;
        self.count_calls(session, name, Calls::of(count, lap));
        if lap.total_ns() >= self.service.slow_ns {
            self.record_slow(session, name, (lap, 1), || shorten_all(args));
        }
    }

    /// Ends the lap of gathered commands. The one that has run longest gets that time, and the others share the rest of the running
    /// time. All share the waits.
    pub(super) fn record_batch(
        &mut self,
        session: &Session,
        places: &[(usize, &'static str)],
        steps: &[Step],
        longest: (u64, usize),
    ) {
        let (lap, count) = (fair::lap(fair::now()), places.len() as u64);
        let (longest_ns, position) = (longest.0.clamp(lap.running_ns / count, lap.running_ns), longest.1);
        let others_ns = (lap.running_ns - longest_ns).checked_div(count - 1).unwrap_or(0);
        let waits_ns = (lap.total_ns() - lap.running_ns) / count;
        for (at, (_, name)) in places.iter().enumerate() {
            let running_ns = if at == position { longest_ns } else { others_ns };
            self.count_calls(session, name, Calls { running_ns, total_ns: running_ns + waits_ns, ..Calls::default() });
        }
        if lap.total_ns() >= self.service.slow_ns {
            let arguments = || steps[position].show(|args| shorten_all(args));
            self.record_slow(session, places[position].1, (lap, places.len()), arguments);
        }
    }

    #[cold]
    fn record_slow(&self, session: &Session, name: &str, batch: (Lap, usize), arguments: impl FnOnce() -> Vec<String>) {
        if let Some(caller) = &session.caller {
            let excerpt = Self::excerpt(session, name, arguments());
            self.service.add_slow((caller, session.database.store()), name, batch, excerpt);
        }
    }

    #[inline]
    fn count_calls(&mut self, session: &Session, name: &'static str, calls: Calls) {
        if !std::ptr::eq(self.run.0, name) {
            self.flush_calls(session);
            self.run.0 = name;
        }
        self.run.1.add(calls);
    }

    fn flush_calls(&mut self, session: &Session) {
        let (name, mut calls) = mem::take(&mut self.run);
        if mem::take(&mut self.is_lap_shared) {
            calls.add(Calls::of(0, fair::lap(fair::now())));
        }
        if let Some(caller) = session.caller.as_ref().filter(|_| !name.is_empty()) {
            caller.journal.count(name, calls);
        }
    }

    /// Records all that has been held back.
    pub(super) fn flush(&mut self, session: &Session) {
        self.record_unknown(session);
        self.flush_calls(session);
    }

    /// Records the noted error, if no command has claimed it.
    fn record_unknown(&mut self, session: &Session) {
        if self.failed.is_some() {
            self.record_error(session, UNKNOWN, Vec::new);
            self.count_calls(session, UNKNOWN, Calls { count: 1, ..Calls::default() });
        }
    }

    /// Records the noted error, if there is one, as that of this command.
    #[inline]
    pub(super) fn record_error(
        &mut self,
        session: &Session,
        name: &'static str,
        arguments: impl FnOnce() -> Vec<String>,
    ) {
        if self.failed.is_some() {
            self.record_failed(session, name, arguments);
        }
    }

    #[cold]
    fn record_failed(&mut self, session: &Session, name: &'static str, arguments: impl FnOnce() -> Vec<String>) {
        let (Some(Failed { text, refusal }), Some(caller)) = (self.failed.take(), &session.caller) else {
            return;
        };
        caller.journal.count_error(name, text.split(' ').next().unwrap_or_default());
        if let Some(refusal) = refusal {
            let cause = (refusal.name(), if SECRET.contains(&name) { without_secrets(&text) } else { &text });
            caller.journal.add_refusal(
                self.service.env.unix_ms(),
                name,
                cause,
                Self::excerpt(session, name, arguments()),
            );
        }
    }

    fn excerpt(session: &Session, name: &str, mut arguments: Vec<String>) -> Excerpt {
        // The name includes the subcommand.
        let hidden = if SECRET.contains(&name) { usize::MAX } else { name.contains('|').into() };
        arguments.drain(..hidden.min(arguments.len()));
        if name.starts_with("config") {
            hide_settings(&mut arguments);
        }
        let address = if session.is_http { session.client.to_string() } else { session.peer.to_string() };
        Excerpt { address, name: shorten(session.name.as_bytes()), arguments }
    }

    /// Publishes that the connection has answered all commands.
    pub(super) fn await_client(&mut self, session: &Session) {
        self.changes_details = session.queue.is_some();
        session.connection.wait_for(match () {
            () if session.queue.is_some() => WaitsFor::Exec,
            () if subscribed(session, Kind::Channel) + subscribed(session, Kind::Pattern) > 0 => WaitsFor::Message,
            () => WaitsFor::Request,
        });
    }

    #[inline]
    pub(super) fn publish_status(&self, session: &Session) {
        let status = &mut *session.connection.status();
        status.command = self.name;
        status.active_at = self.received_at;
        if self.changes_details {
            Self::publish_details(session, status);
        }
    }

    #[cold]
    fn publish_details(session: &Session, status: &mut journal::Status) {
        status.address = session.peer;
        status.protocol = if session.version == Version::Resp3 { "resp3" } else { "resp2" };
        let details = &mut status.details;
        details.sender.name.clone_from(&session.name);
        session.library.name().clone_into(&mut details.library);
        details.library_version.clone_from(&session.library.version);
        (details.database, details.is_tracking) = (session.database.number(), session.tracking.is_some());
        (details.channels, details.patterns) = (subscribed(session, Kind::Channel), subscribed(session, Kind::Pattern));
        details.queued_commands = session.queue.as_ref().map(|queue| queue.commands.len() as u64);
        details.watched_keys = session.watched.keys.len() as u64;
    }
}

fn subscribed(session: &Session, kind: Kind) -> u64 {
    session.subscriptions.as_ref().map_or(0, |subscriptions| subscriptions.names(kind).len() as u64)
}

/// Hides all arguments of `CONFIG` after the name of a secret setting.
fn hide_settings(arguments: &mut [String]) {
    let is_secret = |name: &String| SECRET_SETTINGS.iter().any(|part| name.to_ascii_lowercase().contains(part));
    if let Some(at) = arguments.iter().position(is_secret) {
        arguments[at + 1..].fill(text::secrets::REDACTED.to_owned());
    }
}

/// An error without the arguments that it quotes. A quoted name stays if it is too short for an API key.
fn without_secrets(text: &str) -> &str {
    const NAME_BYTES_MAX: usize = 24;
    let mut quotes = text.match_indices('\'').map(|(at, _)| at);
    match (quotes.next(), quotes.next()) {
        (None, _) => text,
        (Some(start), Some(end)) if end - start <= NAME_BYTES_MAX => text.split(", with args").next().unwrap_or(text),
        (Some(start), _) => text[..start].trim_end(),
    }
}
