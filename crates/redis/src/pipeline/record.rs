//! Records a connection's commands in its caller's [journal](service::journal), and publishes its state.
//!
//! A command's time is a [lap](fair::Lap) of the connection's task. Gathered commands share one lap, and so do quick calls of
//! one command. An error is noted when it is written, and recorded once its command is known.

use std::{mem, time::Duration};

use commands::{Args, Arguments, Command, Op, Part, Step, channels::Kind, database_number};
use fair::Lap;
use resp::reply::Version;
use service::{
    journal::{self, Calls, Excerpt, WaitsFor, shorten, shorten_all},
    stats::Refusal,
};
use tokio::time::Instant;

use super::{Pipeline, gather::Order};
use crate::link::Link;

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

/// What a connection has not recorded yet.
#[derive(Default)]
pub(super) struct Recording {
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
pub(super) struct Failed {
    text: String,
    refusal: Option<Refusal>,
}

impl Failed {
    pub(super) fn new(reply: &[u8], refusal: Option<Refusal>) -> Self {
        let text = String::from_utf8_lossy(&reply[..reply.len().min(ERROR_BYTES_MAX)]);
        Self { text: text.trim_start_matches('-').trim_end().to_owned(), refusal }
    }
}

/// Reduces a step to what a journal would keep of it.
pub(super) fn shorten_step(step: &mut Step) {
    let short = step.show(|args| shorten_all(args));
    let args = Vec::from_iter([&[][..]].into_iter().chain(short.iter().map(String::as_bytes)));
    *step = Step::Single(Part::Command(Arguments::new(&args)));
}

impl Pipeline<'_> {
    #[inline]
    pub(super) fn begin_command(&mut self, command: &Command<'_>) {
        if self.recording.is_lap_shared && !std::ptr::eq(self.recording.name, command.spec.name) {
            self.flush_calls();
        }
        self.recording.name = command.spec.name;
        self.recording.changes_details |= matches!(command.op, Op::Control(_) | Op::Local(_) | Op::Select(_));
        if journal::is_sampled() {
            self.count_keys(command);
        }
    }

    #[cold]
    fn count_keys(&self, command: &Command<'_>) {
        if let Some(caller) = &self.session.caller {
            let keys = command.keys().take(SAMPLED_KEYS_MAX);
            keys.for_each(|(key, _)| caller.journal.count_key(self.session.database, key));
        }
    }

    /// Records the current command, which has been answered or gathered.
    #[inline]
    pub(super) fn record_command(&mut self, args: Args<'_>, now: Instant) {
        if !self.gathered.is_empty() {
            return self.record_call(args);
        }
        let (name, args) = (self.recording.name, args.get(1..).unwrap_or_default());
        self.record_error(name, || shorten_all(args));
        let Recording { run, shared_until, is_lap_shared, .. } = &mut self.recording;
        let is_repeated = std::ptr::eq(run.0, name);
        if is_repeated && Some(now) < *shared_until {
            (run.1.count, *is_lap_shared) = (run.1.count + 1, true);
            return;
        }
        *shared_until =
            is_repeated.then(|| now + Duration::from_nanos(self.redis.service.slow_ns / SHARED_LAP_DIVISOR));
        self.record_lap(name, 1, args, now);
    }

    /// Records the call and the error of the current command. Its time belongs to the lap of a batch.
    pub(super) fn record_call(&mut self, args: Args<'_>) {
        self.record_error(self.recording.name, || shorten_all(args.get(1..).unwrap_or_default()));
        self.count_calls(self.recording.name, Calls { count: 1, ..Calls::default() });
    }

    /// Records the error and the time of the current command, as so many calls. `args` follow its name.
    pub(super) fn record_outcome(&mut self, count: u64, args: Args<'_>) {
        self.record_error(self.recording.name, || shorten_all(args));
        self.record_lap(self.recording.name, count, args, Instant::now());
    }

    /// Ends the lap of one command.
    #[inline]
    pub(super) fn record_lap(&mut self, name: &'static str, count: u64, args: Args<'_>, now: Instant) {
        let lap = fair::lap(now);
        self.recording.is_lap_shared = false;
        self.count_calls(name, Calls::of(count, lap));
        if lap.total_ns() >= self.redis.service.slow_ns {
            self.record_slow(name, (lap, 1), || shorten_all(args));
        }
    }

    /// Ends the lap of gathered commands. The one that has run longest gets that time, and the others share the rest of the running
    /// time. All share the waits.
    pub(super) fn record_batch(&mut self, Order { places, steps, longest, .. }: &Order) {
        let (lap, count) = (fair::lap(Instant::now()), places.len() as u64);
        let (longest_ns, position) = (longest.0.clamp(lap.running_ns / count, lap.running_ns), longest.1);
        let others_ns = (lap.running_ns - longest_ns).checked_div(count - 1).unwrap_or(0);
        let waits_ns = (lap.total_ns() - lap.running_ns) / count;
        for (at, (_, name)) in places.iter().enumerate() {
            let running_ns = if at == position { longest_ns } else { others_ns };
            self.count_calls(name, Calls { running_ns, total_ns: running_ns + waits_ns, ..Calls::default() });
        }
        if lap.total_ns() >= self.redis.service.slow_ns {
            let arguments = || steps[position].show(|args| shorten_all(args));
            self.record_slow(places[position].1, (lap, places.len()), arguments);
        }
    }

    #[cold]
    fn record_slow(&self, name: &str, batch: (Lap, usize), arguments: impl FnOnce() -> Vec<String>) {
        if let Some(caller) = &self.session.caller {
            caller.journal.add_slow(self.redis.service.env.unix_ms(), name, batch, self.excerpt(name, arguments()));
        }
    }

    #[inline]
    fn count_calls(&mut self, name: &'static str, calls: Calls) {
        if !std::ptr::eq(self.recording.run.0, name) {
            self.flush_calls();
            self.recording.run.0 = name;
        }
        self.recording.run.1.add(calls);
    }

    fn flush_calls(&mut self) {
        let (name, mut calls) = mem::take(&mut self.recording.run);
        if mem::take(&mut self.recording.is_lap_shared) {
            calls.add(Calls::of(0, fair::lap(Instant::now())));
        }
        if let Some(caller) = self.session.caller.as_ref().filter(|_| !name.is_empty()) {
            caller.journal.count(name, calls);
        }
    }

    /// Records all that has been held back.
    pub(crate) fn flush_recording(&mut self) {
        self.record_unknown();
        self.flush_calls();
    }

    pub(super) fn note_error(&mut self, failed: Failed) {
        self.record_unknown();
        self.recording.failed = Some(failed);
    }

    /// Records the noted error, if no command has claimed it.
    fn record_unknown(&mut self) {
        if self.recording.failed.is_some() {
            self.record_error(UNKNOWN, Vec::new);
            self.count_calls(UNKNOWN, Calls { count: 1, ..Calls::default() });
        }
    }

    /// Records the noted error, if there is one, as that of this command.
    #[inline]
    pub(super) fn record_error(&mut self, name: &'static str, arguments: impl FnOnce() -> Vec<String>) {
        if self.recording.failed.is_some() {
            self.record_failed(name, arguments);
        }
    }

    #[cold]
    fn record_failed(&mut self, name: &'static str, arguments: impl FnOnce() -> Vec<String>) {
        let (Some(Failed { text, refusal }), Some(caller)) = (self.recording.failed.take(), &self.session.caller)
        else {
            return;
        };
        caller.journal.count_error(name, text.split(' ').next().unwrap_or_default());
        if let Some(refusal) = refusal {
            let cause = (refusal.name(), if SECRET.contains(&name) { without_secrets(&text) } else { &text });
            caller.journal.add_refusal(self.redis.service.env.unix_ms(), name, cause, self.excerpt(name, arguments()));
        }
    }

    fn excerpt(&self, name: &str, mut arguments: Vec<String>) -> Excerpt {
        // The name includes the subcommand.
        let hidden = if SECRET.contains(&name) { usize::MAX } else { name.contains('|').into() };
        arguments.drain(..hidden.min(arguments.len()));
        if name.starts_with("config") {
            hide_settings(&mut arguments);
        }
        let address = match self.link {
            Link::Socket { .. } => self.session.peer.to_string(),
            Link::Collected(..) => self.client.to_string(),
        };
        Excerpt { address, name: shorten(self.session.name.as_bytes()), arguments }
    }

    /// Publishes that the connection has answered all commands.
    pub(crate) fn await_client(&mut self) {
        self.recording.changes_details = self.queue.is_some();
        self.session.connection.wait_for(match () {
            () if self.queue.is_some() => WaitsFor::Exec,
            () if self.subscribed(Kind::Channel) + self.subscribed(Kind::Pattern) > 0 => WaitsFor::Message,
            () => WaitsFor::Request,
        });
    }

    #[inline]
    pub(super) fn publish_status(&self) {
        let status = &mut *self.session.connection.status();
        status.command = self.recording.name;
        status.active_at = self.session.meter.received_at.unwrap_or(status.active_at);
        if self.recording.changes_details {
            self.publish_details(status);
        }
    }

    #[cold]
    fn publish_details(&self, status: &mut journal::Status) {
        let session = &self.session;
        status.address = session.peer;
        status.protocol = if session.version == Version::Resp3 { "resp3" } else { "resp2" };
        let details = &mut status.details;
        details.sender.name.clone_from(&session.name);
        details.library.clone_from(&session.library.name);
        details.library_version.clone_from(&session.library.version);
        (details.database, details.is_tracking) = (database_number(session.database), session.tracking.is_some());
        (details.channels, details.patterns) = (self.subscribed(Kind::Channel), self.subscribed(Kind::Pattern));
        details.queued_commands = self.queue.as_ref().map(|queue| queue.len() as u64);
        details.watched_keys = session.watched.keys.len() as u64;
    }

    fn subscribed(&self, kind: Kind) -> u64 {
        self.session.subscriptions.as_ref().map_or(0, |subscriptions| subscriptions.names(kind).len() as u64)
    }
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
