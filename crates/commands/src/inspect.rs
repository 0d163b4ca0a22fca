//! Parses `SLOWLOG`, `CLIENT LIST` and `CLIENT KILL`. The connection executes them, because they ask all nodes.

use crate::{
    arguments::{Args, bounded, choice, integer, is, quoted},
    error::Error,
    options::Options,
};

/// A command on the tenant's slow log or connections.
#[derive(Clone, Copy)]
pub enum Inspect<'a> {
    /// `SLOWLOG GET`, with the most entries.
    SlowLog(usize),
    /// `SLOWLOG LEN`
    SlowLogLength,
    /// `SLOWLOG RESET`
    ClearSlowLog,
    /// `CLIENT LIST`, with the arguments of its [`Filter`].
    List(Args<'a>),
    /// `CLIENT KILL`, with the arguments of its [`Filter`].
    Kill(Args<'a>),
    /// The old form of `CLIENT KILL`, with an address.
    KillAt(&'a [u8]),
}

/// The types of connections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ClientType {
    /// A connection without subscriptions.
    Normal,
    /// A subscriber.
    PubSub,
    /// A primary or a replica, which no connection is.
    Replication,
}

/// Selects the connections that meet all its conditions.
#[derive(Default)]
pub struct Filter<'a> {
    /// `ID`, in ascending order. Without ids, any connection is selected.
    pub ids: Vec<u64>,
    /// `TYPE`
    pub kind: Option<ClientType>,
    /// `ADDR`
    pub address: Option<&'a [u8]>,
    /// `NAME`
    pub name: Option<&'a [u8]>,
    /// `LIB-NAME`
    pub library: Option<&'a [u8]>,
    /// `MAXAGE`, which is the least age in seconds.
    pub age_min_s: u64,
    /// `IDLE`
    pub idle_min_s: u64,
    /// `SKIPME`
    pub skips_caller: Option<bool>,
}

impl<'a> Filter<'a> {
    /// Parses what follows `CLIENT LIST` or `CLIENT KILL`: `[ID id [id ...]] [TYPE type] [ADDR address] [NAME name]
    /// [LIB-NAME name] [MAXAGE s] [IDLE s] [USER default] [SKIPME <YES | NO>]`
    ///
    /// # Errors
    /// If a condition is malformed or not supported.
    pub fn parse(args: Args<'a>) -> Result<Self, Error> {
        const UNKNOWN: &str =
            "syntax error. The filters are ID, TYPE, ADDR, NAME, LIB-NAME, MAXAGE, IDLE, USER and SKIPME";
        const ANSWERS: [(&str, bool); 2] = [("YES", true), ("NO", false)];
        let (mut filter, mut options) = (Self::default(), Options::new(args));
        let positive = |text, error| integer(text).and(bounded(text, 1..=i64::MAX, error)).map(i64::unsigned_abs);
        while options.advance() {
            let value = options.value()?;
            match options.name() {
                b"ID" => {
                    let more = options.rest.iter().take_while(|id| integer(id).is_ok()).count();
                    for id in [value].iter().chain(options.values(more)?) {
                        filter.ids.push(bounded(id, 1..=i64::MAX, "client-id should be greater than 0")? as u64);
                    }
                }
                b"TYPE" => filter.kind = Some(client_type(value)?),
                b"ADDR" => filter.address = Some(value),
                b"NAME" => filter.name = Some(value),
                b"LIB-NAME" => filter.library = Some(value),
                b"MAXAGE" => filter.age_min_s = positive(value, "maxage should be greater than 0")?,
                b"IDLE" => filter.idle_min_s = positive(value, "idle should be greater than 0")?,
                b"SKIPME" => filter.skips_caller = Some(choice(value, ANSWERS).ok_or(Error::SYNTAX)?),
                b"USER" if value == b"default" => {}
                b"USER" => return Err(Error::invalid(format!("No such user '{}'", quoted(value)))),
                _ => return Err(Error::text(UNKNOWN)),
            }
        }
        filter.ids.sort_unstable();
        Ok(filter)
    }
}

fn client_type(name: &[u8]) -> Result<ClientType, Error> {
    let is_replication = ["MASTER", "PRIMARY", "SLAVE", "REPLICA"].iter().any(|known| is(name, known));
    choice(name, [("NORMAL", ClientType::Normal), ("PUBSUB", ClientType::PubSub)])
        .or(is_replication.then_some(ClientType::Replication))
        .ok_or_else(|| Error::invalid(format!("Unknown client type '{}'", quoted(name))))
}

/// `SLOWLOG GET [count]`
pub(crate) fn slow_log(args: Args<'_>) -> Result<Inspect<'_>, Error> {
    let count = match args {
        [_, _] => 10,
        [_, _, count] => bounded(count, -1..=i64::MAX, "count should be greater than or equal to -1")?,
        _ => return Err(Error::subcommand(args)),
    };
    Ok(Inspect::SlowLog(count.try_into().unwrap_or(usize::MAX)))
}

/// `CLIENT KILL <address | filter [filter ...]>`
pub(crate) fn kill(args: Args<'_>) -> Inspect<'_> {
    if let [_, _, address] = args { Inspect::KillAt(address) } else { Inspect::Kill(&args[2..]) }
}
