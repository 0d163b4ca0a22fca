//! Prints the lists of a tenant's activity.

use std::{io, time::Duration};

use insidb_client::activity::{Activity, Sender};
use jiff::Timestamp;

use crate::output::Output;

/// Stands for a key that an operator may not read.
const HIDDEN: &str = "(hidden)";

pub(super) struct Tables<'a> {
    pub(super) out: &'a mut Output,
    /// The most rows of a table.
    pub(super) rows: usize,
    /// Whether the rows are those of several tenants.
    pub(super) names_tenants: bool,
}

impl Tables<'_> {
    pub(super) fn overview(&mut self, activity: &Activity) -> io::Result<()> {
        self.slow(activity)?;
        for table in [Self::commands, Self::keys, Self::refusals, Self::groups] {
            self.out.line("")?;
            table(self, activity)?;
        }
        Ok(())
    }

    pub(super) fn slow(&mut self, activity: &Activity) -> io::Result<()> {
        let rows = activity.slow.iter().map(|it| {
            let [total, waiting, running, commit] = [it.total_us, it.waiting_us, it.running_us, it.commit_us].map(time);
            let others = if it.batch_size > 1 {
                format!(" (and {} more in its pipeline)", it.batch_size - 1)
            } else {
                String::new()
            };
            let cause = text::duration::list(it.waits_us.iter().flatten(), time);
            let cause = cause.map(|waits| format!(" (waits: {waits})")).unwrap_or_default();
            let command = request(&it.command, it.arguments.as_deref()) + &others + &cause;
            [clock(it.at_unix_ms), total, waiting, running, commit, self.client(&it.sender), command]
        });
        let title = format!("Requests of {} or more", time(activity.slow_threshold_us));
        self.table(&title, ["UTC", "TOTAL", "WAITING", "RUNNING", "COMMIT", "CLIENT", "COMMAND"], rows.collect())
    }

    pub(super) fn commands(&mut self, activity: &Activity) -> io::Result<()> {
        let rows = activity.commands.iter().map(|it| {
            let [running, total] = [it.running_us, it.total_us].map(|us| time(us / it.calls.max(1)));
            [
                request(&it.command, None),
                it.calls.to_string(),
                it.errors.to_string(),
                time(it.running_us),
                running,
                total,
            ]
        });
        let header = ["COMMAND", "CALLS", "ERRORS", "RUNNING", "RUNNING/CALL", "TOTAL/CALL"];
        self.table("Commands since the nodes started", header, rows.collect())?;
        let errors = Vec::from_iter(activity.errors.iter().map(|(code, count)| format!("{count} {code}")));
        if errors.is_empty() { Ok(()) } else { self.out.line(&format!("Errors: {}", errors.join(", "))) }
    }

    pub(super) fn keys(&mut self, activity: &Activity) -> io::Result<()> {
        let rows = activity.busiest_keys.iter().map(|it| {
            [it.requests.to_string(), it.store.clone(), self.of(&it.key_name, it.key.as_deref().unwrap_or(HIDDEN))]
        });
        self.table("Busiest keys of this minute and the one before", ["REQUESTS", "STORE", "KEY"], rows.collect())
    }

    pub(super) fn refusals(&mut self, activity: &Activity) -> io::Result<()> {
        let rows = activity.refusals.iter().map(|it| {
            let command = request(&it.command, it.arguments.as_deref().map(|all| &all[..all.len().min(1)]));
            let cause = it.message.as_ref().map_or(it.reason.clone(), |message| format!("{}: {message}", it.reason));
            [clock(it.at_unix_ms), it.count.to_string(), self.client(&it.sender), command, cause]
        });
        self.table("Last refusals", ["UTC", "COUNT", "CLIENT", "COMMAND", "CAUSE"], rows.collect())
    }

    pub(super) fn connections(&mut self, activity: &Activity) -> io::Result<()> {
        let rows = activity.connections.iter().map(|it| {
            let [age, idle] = [it.age_s, it.idle_s].map(|seconds| text::duration::show(Duration::from_secs(seconds)));
            let (library, command) = (format!("{} {}", it.library, it.library_version), request(&it.command, None));
            [
                it.id.to_string(),
                self.client(&it.sender),
                it.protocol.clone(),
                age,
                idle,
                it.waits_for.clone(),
                command,
                library,
            ]
        });
        let header = ["ID", "CLIENT", "PROTOCOL", "AGE", "IDLE", "WAITS FOR", "LAST COMMAND", "LIBRARY"];
        self.table("Connections", header, rows.collect())
    }

    fn groups(&mut self, activity: &Activity) -> io::Result<()> {
        let rows = activity.connection_groups.iter().map(|it| {
            [
                it.connections.to_string(),
                it.idle.to_string(),
                self.of(&it.key_name, &it.host),
                it.name.clone(),
                it.library.clone(),
            ]
        });
        let title = format!("Connections by client, {} in all", activity.connection_count);
        self.table(&title, ["OPEN", "IDLE 10 S", "HOST", "NAME", "LIBRARY"], rows.collect())
    }

    fn table<const N: usize>(&mut self, title: &str, header: [&str; N], mut rows: Vec<[String; N]>) -> io::Result<()> {
        match rows.len() {
            0 => return self.out.line(&format!("{title}: none")),
            count if count > self.rows => {
                self.out.line(&format!("{title} ({} of {count}; see --limit):", self.rows))?
            }
            _ => self.out.line(&format!("{title}:"))?,
        }
        rows.truncate(self.rows);
        self.out.table(header, rows)
    }

    fn client(&self, sender: &Sender) -> String {
        let alias = sender.alias_uuid.as_ref().map(|id| format!(" (alias {id:.8})")).unwrap_or_default();
        self.of(&sender.key_name, format!("{} {}", sender.address, sender.name).trim_end()) + &alias
    }

    fn of(&self, tenant: &str, text: &str) -> String {
        if self.names_tenants { format!("{tenant}: {text}") } else { text.to_owned() }
    }
}

fn request(command: &str, arguments: Option<&[String]>) -> String {
    let name = if command.contains(' ') { command.to_owned() } else { command.replace('|', " ").to_uppercase() };
    arguments.into_iter().flatten().fold(name, |line, argument| match argument.is_empty() || argument.contains(' ') {
        true => format!("{line} \"{argument}\""),
        false => format!("{line} {argument}"),
    })
}

fn time(us: u64) -> String {
    match us {
        ..1_000 => format!("{us} µs"),
        1_000..1_000_000 => format!("{:.1} ms", us as f64 / 1e3),
        1_000_000.. => format!("{:.1} s", us as f64 / 1e6),
    }
}

fn clock(unix_ms: u64) -> String {
    Timestamp::from_millisecond(unix_ms.cast_signed()).unwrap_or_default().strftime("%m-%d %T").to_string()
}
