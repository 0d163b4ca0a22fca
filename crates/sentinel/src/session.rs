//! Executes a client's commands, and keeps its protocol version, name and subscriptions.
//!
//! A node that is out of touch closes the connection in place of a handshake or an answer about the master. Clients disagree on which
//! reply sends them to the next Sentinel, but all go on after a connection error. Lettuce and fred do so only in the handshake.

use std::{collections::BTreeSet, net::SocketAddr};

use commands::{
    Args, Command, Error, Op,
    channels::Kind,
    client_library::ClientLibrary,
    connection::{Control, Hello, Local},
    glob,
    tracking::{self, Tracking},
};
use resp::{
    REDIS_VERSION,
    reply::{Version, Writer},
};
use state::ids::Store;
use tokio::sync::broadcast;

use crate::{
    Sentinel,
    events::Messages,
    table::{self, Action, Query},
};

/// The most subscriptions of a connection, and the longest channel or pattern. Lettuce and StackExchange.Redis use a few.
const SUBSCRIPTIONS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;

#[derive(Default)]
pub(crate) struct Session {
    id: u64,
    peer: String,
    version: Version,
    name: String,
    library: ClientLibrary,
    tracking: Option<Tracking>,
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
    pub(crate) fn new(id: u64, peer: SocketAddr) -> Self {
        Self { id, peer: peer.to_string(), ..Self::default() }
    }

    pub(crate) fn reply(&mut self) -> Writer<'_> {
        Writer::new(&mut self.out, self.version)
    }

    pub(crate) async fn execute(&mut self, sentinel: &Sentinel, args: Args<'_>) -> Result<(), Error> {
        let (name, _, action) = table::find(args)?;
        if self.is_restricted() && !name.ends_with("subscribe") && !matches!(name, "ping" | "quit") {
            let allowed = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
            return Err(Error::invalid(format!("Can't execute '{name}': {allowed}")));
        }
        if self.needs_touch(name, action) && !sentinel.service.is_in_touch(Store::Values) {
            self.is_over = true;
            return Ok(());
        }
        let reply = &mut Writer::new(&mut self.out, self.version);
        match action {
            Action::Shared => self.execute_shared(sentinel, args)?,
            Action::Container => return Err(Error::arity(name)),
            Action::Help => table::write_help(name, reply),
            Action::CommandCount => table::write_count(reply),
            Action::CommandInfo => table::write_info(args.get(2..).unwrap_or_default(), reply),
            Action::CommandList if args.len() > 2 => return Err(Error::SYNTAX),
            Action::CommandList => table::write_list(reply),
            // A Sentinel evicts no client.
            Action::NoEvict if matches!(&args[2].to_ascii_lowercase()[..], b"on" | b"off") => reply.simple("OK"),
            Action::NoEvict => return Err(Error::SYNTAX),
            Action::Cluster(query) => sentinel.answer(query, args, reply).await?,
        }
        Ok(())
    }

    /// Whether the client can only subscribe and ping, because it could not tell a reply from a message.
    fn is_restricted(&self) -> bool {
        self.events.is_some() && self.version == Version::Resp2
    }

    /// Whether only a node that is in touch answers this command.
    fn needs_touch(&self, name: &str, action: Action) -> bool {
        match action {
            Action::Cluster(Query::Masters) => !self.library.habits().retries_closed_sentinels,
            Action::Cluster(Query::Address | Query::Master) => true,
            _ => matches!(name, "hello" | "auth"),
        }
    }

    fn execute_shared(&mut self, sentinel: &Sentinel, args: Args<'_>) -> Result<(), Error> {
        let (tracking, is_restricted) = (self.tracking.as_ref(), self.is_restricted());
        let reply = &mut Writer::new(&mut self.out, self.version);
        match Command::parse(args)?.op {
            Op::Invalid(error) => return Err(error),
            Op::Ping(message) if is_restricted => self.push(&[b"pong", message.unwrap_or_default()], 0),
            Op::Ping(Some(message)) => self.reply().bytes(message),
            Op::Ping(None) => self.reply().simple("PONG"),
            Op::Info(sections) => sentinel.write_info(sections, &mut self.reply()),
            Op::Server(_) => sentinel.write_role(&mut self.reply()),
            Op::Control(Control::Hello(hello)) => self.hello(hello?),
            Op::Control(Control::Subscribe(kind, names)) => self.subscribe(sentinel, kind, names)?,
            Op::Control(Control::Unsubscribe(kind, names)) => self.unsubscribe(kind, names),
            Op::Control(Control::Quit) => {
                self.is_over = true;
                self.reply().simple("OK");
            }
            // A password in a client's old settings does no harm.
            Op::Control(Control::Auth(key)) => key.map(|_| self.reply().simple("OK"))?,
            Op::Control(Control::Caching(is_yes)) => {
                tracking::check_caching(tracking, is_yes).map(|()| reply.simple("OK"))?
            }
            Op::Control(Control::Track(options)) => self.track(options.map(|it| *it))?,
            Op::Local(Local::TrackingInfo) => {
                tracking::describe(tracking, false, false, reply).for_each(|it| reply.bytes(it))
            }
            Op::Local(Local::GetRedirect) => reply.integer(tracking::redirect(tracking)),
            Op::Local(Local::SetLibraryName(name)) => {
                self.library.set_name(name);
                self.reply().simple("OK");
            }
            Op::Local(Local::SetLibraryVersion(version)) => self.set(|it| &mut it.library.version, version),
            Op::Local(Local::SetName(name)) => self.set(|it| &mut it.name, name),
            Op::Local(Local::Info) => self.describe(),
            Op::Local(Local::GetName) if self.name.is_empty() => self.reply().null(),
            Op::Local(Local::GetName) => reply.bytes(self.name.as_bytes()),
            Op::Local(Local::Id) => reply.integer(self.id.cast_signed()),
            _ => return Err(table::unknown(args[0])),
        }
        Ok(())
    }

    /// `CLIENT TRACKING`, which rueidis and valkey-go need in every connection. A Sentinel has no keys, so it never sends an
    /// invalidation. It forgets the prefixes of earlier commands, which bounds a connection's memory.
    fn track(&mut self, mut options: Option<Tracking>) -> Result<(), Error> {
        let earlier = self.tracking.as_ref().map(|it| Tracking { mode: it.mode, ..Tracking::default() });
        options.iter_mut().try_for_each(|it| it.follow(earlier.as_ref()))?;
        self.tracking = options;
        self.reply().simple("OK");
        Ok(())
    }

    fn set(&mut self, field: fn(&mut Self) -> &mut String, text: &str) {
        text.clone_into(field(self));
        self.reply().simple("OK");
    }

    /// `CLIENT INFO`
    fn describe(&mut self) {
        let Self { id, peer, name, library, .. } = &*self;
        let (library, library_version) = (library.name(), &library.version);
        let ([channels, patterns], protocol) = (self.subscriptions.each_ref().map(BTreeSet::len), self.protocol());
        let line = format!(
            "id={id} addr={peer} name={name} db=0 sub={channels} psub={patterns} resp={protocol} lib-name={library} \
             lib-ver={library_version}\n"
        );
        self.reply().verbatim(&line);
    }

    fn protocol(&self) -> i64 {
        if self.version == Version::Resp3 { 3 } else { 2 }
    }

    fn hello(&mut self, Hello { version, name, .. }: Hello<'_>) {
        self.version = version.unwrap_or(self.version);
        name.into_iter().for_each(|name| name.clone_into(&mut self.name));
        let (protocol, id) = (self.protocol(), self.id.cast_signed());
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
