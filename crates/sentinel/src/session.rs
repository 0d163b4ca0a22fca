//! Executes a client's commands, and keeps its protocol version, name and subscriptions.

use std::collections::BTreeSet;

use commands::{
    Args, Command, Error, Op,
    channels::Kind,
    connection::{Control, Hello, Local},
    glob,
};
use resp::{
    REDIS_VERSION,
    reply::{Version, Writer},
};
use state::ids::Keyspace;
use tokio::sync::broadcast;

use crate::{Sentinel, events::Messages};

/// The most subscriptions of a connection, and the longest channel or pattern. Lettuce and StackExchange.Redis use a few.
const SUBSCRIPTIONS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;

#[derive(Default)]
pub(crate) struct Session {
    id: u64,
    version: Version,
    name: String,
    /// The channels, and the patterns.
    subscriptions: [BTreeSet<Vec<u8>>; 2],
    /// Set while there is a subscription.
    pub(crate) events: Option<broadcast::Receiver<Messages>>,
    /// Replies and messages that are not sent yet.
    pub(crate) out: Vec<u8>,
    /// Whether the connection is closed after them.
    pub(crate) is_over: bool,
}

impl Session {
    pub(crate) fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    pub(crate) fn reply(&mut self) -> Writer<'_> {
        Writer::new(&mut self.out, self.version)
    }

    pub(crate) async fn execute(&mut self, sentinel: &Sentinel, args: Args<'_>) -> Result<(), Error> {
        let name = String::from_utf8_lossy(args[0]).to_lowercase();
        let is_restricted = self.events.is_some() && self.version == Version::Resp2;
        match name.as_str() {
            "subscribe" | "psubscribe" | "unsubscribe" | "punsubscribe" | "ping" | "quit" => {}
            _ if is_restricted => {
                let allowed =
                    "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
                return Err(Error::invalid(format!("Can't execute '{name:.128}': {allowed}")));
            }
            "sentinel" => return sentinel.answer(args, &mut self.reply()).await,
            "auth" | "hello" | "client" | "info" | "role" => {}
            _ => return Err(unknown(&name)),
        }
        match Command::parse(args)?.op {
            Op::Invalid(error) => return Err(error),
            Op::Ping(message) if is_restricted => self.push(&[b"pong", message.unwrap_or_default()], 0),
            Op::Ping(Some(message)) => self.reply().bytes(message),
            Op::Ping(None) => self.reply().simple("PONG"),
            Op::Info(sections) => sentinel.write_info(sections, &mut self.reply()),
            Op::Server(_) => sentinel.write_role(&mut self.reply()),
            // Lettuce tries another Sentinel only after a failed handshake, and redis-py only after a connection error.
            Op::Control(Control::Hello(_)) if !sentinel.service.is_in_touch(Keyspace::Values) => self.is_over = true,
            Op::Control(Control::Hello(hello)) => self.hello(hello?),
            Op::Control(Control::Subscribe(kind, names)) => self.subscribe(sentinel, kind, names)?,
            Op::Control(Control::Unsubscribe(kind, names)) => self.unsubscribe(kind, names),
            Op::Control(Control::Quit) => {
                self.is_over = true;
                self.reply().simple("OK");
            }
            // A password in a client's old settings does no harm.
            Op::Control(Control::Auth(key)) => key.map(|_| self.reply().simple("OK"))?,
            Op::Local(Local::SetLibraryName(_) | Local::SetLibraryVersion(_)) => self.reply().simple("OK"),
            Op::Local(Local::SetName(name)) => {
                name.clone_into(&mut self.name);
                self.reply().simple("OK");
            }
            Op::Local(Local::GetName) if self.name.is_empty() => self.reply().null(),
            Op::Local(Local::GetName) => Writer::new(&mut self.out, self.version).bytes(self.name.as_bytes()),
            Op::Local(Local::Id) => Writer::new(&mut self.out, self.version).integer(self.id.cast_signed()),
            _ => return Err(unknown(&format!("{name} {}", String::from_utf8_lossy(args[1])))),
        }
        Ok(())
    }

    fn hello(&mut self, Hello { version, name, .. }: Hello<'_>) {
        self.version = version.unwrap_or(self.version);
        name.into_iter().for_each(|name| name.clone_into(&mut self.name));
        let (protocol, id) = (if self.version == Version::Resp3 { 3 } else { 2 }, self.id.cast_signed());
        let mut reply = self.reply();
        reply.map(6);
        ["server", "redis", "version", REDIS_VERSION, "proto"].iter().for_each(|text| reply.bytes(text.as_bytes()));
        reply.integer(protocol);
        reply.bytes(b"id");
        reply.integer(id);
        ["mode", "sentinel", "modules"].iter().for_each(|text| reply.bytes(text.as_bytes()));
        reply.array(0);
    }

    fn subscribe(&mut self, sentinel: &Sentinel, kind: Kind, names: Args<'_>) -> Result<(), Error> {
        let new = names.iter().filter(|name| !self.subscriptions[kind as usize].contains(**name)).count();
        if self.count() + new > SUBSCRIPTIONS_MAX || names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            let bound = format!("{SUBSCRIPTIONS_MAX} subscriptions of up to {NAME_BYTES_MAX} bytes");
            return Err(Error::invalid(format!("a connection to a Sentinel may have {bound}")));
        }
        self.events.get_or_insert_with(|| sentinel.events.subscribe());
        for name in names {
            self.subscriptions[kind as usize].insert(name.to_vec());
            self.confirm(if kind == Kind::Channel { "subscribe" } else { "psubscribe" }, Some(name));
        }
        Ok(())
    }

    fn unsubscribe(&mut self, kind: Kind, names: Args<'_>) {
        let verb = if kind == Kind::Channel { "unsubscribe" } else { "punsubscribe" };
        let all = if names.is_empty() { self.subscriptions[kind as usize].clone() } else { BTreeSet::new() };
        if names.is_empty() && all.is_empty() {
            self.confirm(verb, None);
        }
        for name in names.iter().copied().chain(all.iter().map(Vec::as_slice)) {
            self.subscriptions[kind as usize].remove(name);
            self.confirm(verb, Some(name));
        }
        if self.count() == 0 {
            self.events = None;
        }
    }

    /// Writes the messages that the client has subscribed to.
    pub(crate) fn deliver(&mut self, messages: &[(&str, String)]) {
        let [channels, patterns] = self.subscriptions.clone();
        for (channel, text) in messages.iter().map(|(channel, text)| (channel.as_bytes(), text.as_bytes())) {
            if channels.contains(channel) {
                self.push(&[b"message", channel, text], 0);
            }
            for pattern in patterns.iter().filter(|pattern| glob::matches(pattern, channel)) {
                self.push(&[b"pmessage", pattern, channel, text], 0);
            }
        }
    }

    fn confirm(&mut self, verb: &str, name: Option<&[u8]>) {
        let count = self.count() as i64;
        self.push(&[verb.as_bytes()], 2);
        match name {
            Some(name) => self.reply().bytes(name),
            None => self.reply().null(),
        }
        self.reply().integer(count);
    }

    /// Begins a push message with these words, which `more` elements follow.
    fn push(&mut self, words: &[&[u8]], more: usize) {
        let mut reply = self.reply();
        reply.push(words.len() + more);
        words.iter().for_each(|word| reply.bytes(word));
    }

    fn count(&self) -> usize {
        self.subscriptions.iter().map(BTreeSet::len).sum()
    }
}

fn unknown(name: &str) -> Error {
    Error::invalid(format!(
        "unknown command '{name:.128}': this is a Sentinel. Connect in Sentinel mode, or ask SENTINEL MASTERS for the Redis port"
    ))
}
