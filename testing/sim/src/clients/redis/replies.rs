//! Judges the replies to a pipeline, and adds its commands to the history in their order.
//!
//! A Redis reply does not name its Cache generation. It comes from the generation of the client's node, or from a newer
//! one on the leader. So a reply from the Cache counts only if no node had a newer generation. Otherwise its command is
//! recorded with an unknown outcome.

use insidb_oracle::{Operation, Outcome, Request, Store};
use resp::answer::{Answer as Reply, Parser};

use super::{
    Item, OUTLASTED_NS, Sent, UNKNOWN,
    command::{Command, Verb, content},
};
use crate::{clients::Clients, network::Answer};

/// How the errors begin that promise that a command was not applied, beside those that say [`NOTHING_DONE`].
const REFUSED: [&str; 4] = ["EXECABORT", "NOSCRIPT", "NOAUTH", "WRONGPASS"];
const NOTHING_DONE: &str = "nothing was done";

/// The judgement of one pipeline, in progress.
struct Judge<'a> {
    clients: &'a mut Clients,
    sent: Sent,
    now: u64,
    /// The generation of the client's node when the pipeline arrived there.
    generation: Option<u64>,
    /// The remaining replies. There are none if the connection broke.
    replies: std::vec::IntoIter<Reply<'a>>,
    operations: Vec<Operation>,
    /// Whether the client can go on using the connection.
    is_usable: bool,
}

impl Clients {
    pub(in crate::clients) fn finish_pipeline(&mut self, now: u64, mut sent: Sent, answer: Option<Answer>) {
        let (mut received, mut parser) = (answer.as_ref().map_or(&[][..], |answer| &answer.body), Parser::default());
        let replies: Vec<_> = std::iter::from_fn(|| parser.next(&mut received).ok()?).collect();
        if !received.is_empty() {
            self.findings.push(format!("{:?} was answered {}", sent.items, received.escape_ascii()));
        }
        let items = std::mem::take(&mut sent.items);
        let mut judge = Judge {
            is_usable: answer.is_some() && sent.connection.pipelines_left > 0,
            clients: self,
            sent,
            now,
            generation: answer.as_ref().and_then(|answer| answer.generation),
            replies: replies.into_iter(),
            operations: Vec::new(),
        };
        items.iter().for_each(|item| judge.item(item));
        if let Some(surplus) = judge.replies.next() {
            judge.reject(&items, &surplus);
        }
        let Judge { sent, operations, is_usable, .. } = judge;
        self.history.push_pipeline(operations);
        self.redis.release(now, sent.client, is_usable.then_some(sent.connection));
    }
}

impl<'a> Judge<'a> {
    fn item(&mut self, item: &Item) {
        match item {
            Item::Handshake(script) => {
                self.is_usable &= self.expect("OK") & self.expect("OK");
                if let Some(Reply::Bytes(digest)) = self.replies.next() {
                    self.clients.redis.digests.insert(script, digest.escape_ascii().to_string());
                }
            }
            Item::Library(_) => self.is_usable &= self.expect("OK"),
            Item::Single(command) => {
                let reply = self.replies.next();
                self.command(command, reply.as_ref(), false);
            }
            Item::Transaction(commands) => match self.exec(commands.len()) {
                Some(Reply::Aggregate(replies)) if replies.len() == commands.len() => {
                    commands.iter().zip(&replies).for_each(|(command, reply)| self.command(command, Some(reply), true));
                }
                Some(Reply::Null) if matches!(commands[0].verb, Verb::SetWatched { .. }) => {
                    self.count("Redis transactions aborted by WATCH");
                }
                reply @ (None | Some(Reply::Error(_))) => {
                    commands.iter().for_each(|command| self.command(command, reply.as_ref(), true));
                }
                Some(reply) => self.reject(item, &reply),
            },
            Item::Watch(get) => {
                let (is_watching, reply) = (self.expect("OK"), self.replies.next());
                self.command(get, reply.as_ref(), false);
                let old = reply.as_ref().and_then(content).filter(|_| is_watching);
                self.sent.connection.watched = old.map(|old| (get.key.clone(), old));
                // Without the value, the client cannot tell what its next transaction is conditional on.
                self.is_usable &= old.is_some();
            }
            Item::WriteTwins(_) => drop(self.exec(2)),
            Item::ReadTwins => match self.replies.next() {
                Some(Reply::Aggregate(values)) if matches!(&values[..], [first, second] if first == second) => {}
                None | Some(Reply::Error(_)) => {}
                Some(reply) => self.reject(item, &reply),
            },
        }
    }

    /// Takes the next reply, which must be `status` or an error. Returns whether it is `status`.
    fn expect(&mut self, status: &str) -> bool {
        match self.replies.next() {
            Some(Reply::Bytes(bytes)) if bytes == status.as_bytes() => return true,
            None | Some(Reply::Error(_)) => {}
            Some(reply) => self.reject(&format_args!("a command that expects {status}"), &reply),
        }
        false
    }

    /// Takes the replies to a transaction of so many commands, and returns that of `EXEC`.
    fn exec(&mut self, commands: usize) -> Option<Reply<'a>> {
        self.expect("OK");
        for _ in 0..commands {
            self.expect("QUEUED");
        }
        self.replies.next()
    }

    fn command(&mut self, command: &Command, reply: Option<&Reply<'_>>, is_in_transaction: bool) {
        let reply = match reply {
            None => return self.record_unknown(command),
            Some(reply @ Reply::Error(error)) => return self.failed(command, reply, &String::from_utf8_lossy(error)),
            Some(reply) => reply,
        };
        let Some(operations) = command.answered(reply) else { return self.reject(command, reply) };
        let Sent { connection, called_ns, .. } = &self.sent;
        self.clients.check_not_deleted(connection.focus.tenant, *called_ns);
        let generation = (connection.focus.store == Store::Cache).then_some(self.clients.redis.newest_generation);
        if generation.is_some() && generation != self.generation {
            return self.record_unknown(command);
        }
        self.count_success(command, is_in_transaction);
        for (request, answer) in operations {
            self.record(command, request, Outcome::Known { returned_ns: self.now, answer, generation });
        }
    }

    fn failed(&mut self, command: &Command, reply: &Reply<'_>, error: &str) {
        if UNKNOWN.iter().any(|start| error.starts_with(start)) {
            self.record_unknown(command);
        } else if error.contains(NOTHING_DONE) || REFUSED.iter().any(|start| error.starts_with(start)) {
            self.count("Redis commands refused");
            self.record(command, command.request(), Outcome::Refused);
        } else {
            self.reject(command, reply);
        }
    }

    fn record_unknown(&mut self, command: &Command) {
        self.count("Redis commands with unknown outcome");
        self.record(command, command.request(), Outcome::Unknown);
    }

    fn record(&mut self, command: &Command, request: Request, outcome: Outcome) {
        let Sent { connection, called_ns, .. } = &self.sent;
        let key = format!("{}/{}", self.clients.tenants[connection.focus.tenant].name, command.key);
        let operation = Operation { store: connection.focus.store, key, request, called_ns: *called_ns, outcome };
        self.operations.extend(self.clients.note(self.now, connection.focus.tenant, operation, command.ttl_ms()));
    }

    /// Reports a reply that the commands must never get.
    fn reject(&mut self, commands: &impl std::fmt::Debug, reply: &Reply<'_>) {
        self.clients.findings.push(format!("{commands:?} was answered {}", describe(reply)));
    }

    fn count_success(&mut self, command: &Command, is_in_transaction: bool) {
        let (at_leaders, at_followers) = match command.verb {
            Verb::SetWatched { .. } => {
                ("Redis transactions after WATCH at leaders", "Redis transactions after WATCH at followers")
            }
            _ if is_in_transaction => {
                ("Redis commands in transactions at leaders", "Redis commands in transactions at followers")
            }
            _ if command.script().is_some() => ("Redis scripts at leaders", "Redis scripts at followers"),
            _ => ("Redis commands at leaders", "Redis commands at followers"),
        };
        let leads = self.clients.redis.leads.get(&(self.sent.connection.node, self.sent.connection.focus.store));
        self.count(if leads == Some(&true) { at_leaders } else { at_followers });
        if self.sent.waits && self.now - self.sent.called_ns > OUTLASTED_NS {
            self.count(match command.script() {
                _ if is_in_transaction => "Redis commands in transactions that outlasted an outage",
                Some(_) => "Redis scripts that outlasted an outage",
                None => "Redis commands that outlasted an outage",
            });
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.clients.counts.entry(what).or_default() += 1;
    }
}

fn describe(reply: &Reply<'_>) -> String {
    match reply {
        Reply::Error(bytes) | Reply::Bytes(bytes) => bytes.escape_ascii().to_string(),
        Reply::Null => "null".to_owned(),
        Reply::Integer(number) => number.to_string(),
        Reply::Aggregate(replies) => format!("[{}]", replies.iter().map(describe).collect::<Vec<_>>().join(", ")),
    }
}
