//! `CLIENT TRACKING` and its relatives. rueidis and valkey-go turn tracking on in every connection, and give up at an error.
//!
//! A Sentinel has no keys, so it never sends an invalidation. It remembers only the options of the last `CLIENT TRACKING`.

use commands::{Args, Error};
use resp::reply::Writer;

/// The options without a value, in the order of `CLIENT TRACKINGINFO`.
const FLAGS: [&str; 4] = ["bcast", "optin", "optout", "noloop"];

/// A connection's tracking, while it is on.
#[derive(Default)]
pub(crate) struct Tracking {
    flags: [bool; FLAGS.len()],
    redirect: i64,
    prefixes: Vec<Vec<u8>>,
}

/// `CLIENT TRACKING`, with the arguments after the subcommand.
pub(crate) fn switch(tracking: &mut Option<Tracking>, args: Args<'_>) -> Result<(), Error> {
    let (mut new, mut options) = (Tracking::default(), args[1..].iter());
    while let Some(option) = options.next() {
        let option = option.to_ascii_lowercase();
        if let Some(at) = FLAGS.iter().position(|flag| flag.as_bytes() == option) {
            new.flags[at] = true;
            continue;
        }
        match (&option[..], options.next()) {
            (b"prefix", Some(prefix)) => new.prefixes.push(prefix.to_vec()),
            (b"redirect", Some(id)) => {
                new.redirect = String::from_utf8_lossy(id).parse().map_err(|_| Error::NOT_AN_INTEGER)?;
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    *tracking = if is_on(args[0])? { Some(new.checked(tracking.as_ref())?) } else { None };
    Ok(())
}

/// Parses `ON` or `OFF`.
pub(crate) fn is_on(word: &[u8]) -> Result<bool, Error> {
    match &word.to_ascii_lowercase()[..] {
        b"on" => Ok(true),
        b"off" => Ok(false),
        _ => Err(Error::SYNTAX),
    }
}

impl Tracking {
    /// Refuses options that contradict each other, or those that the connection has.
    fn checked(self, old: Option<&Self>) -> Result<Self, Error> {
        let [bcast, optin, optout, _] = self.flags;
        let [had_bcast, had_optin, had_optout, _] = old.map_or(self.flags, |old| old.flags);
        let switched = |mode: &str| {
            Error::invalid(format!(
                "You can't switch {mode} before disabling tracking for this client, and then re-enabling it with a different mode."
            ))
        };
        Err(match () {
            () if !bcast && !self.prefixes.is_empty() => Error::text("PREFIX option requires BCAST mode to be enabled"),
            () if bcast != had_bcast => switched("BCAST mode on/off"),
            () if bcast && (optin || optout) => Error::text("OPTIN and OPTOUT are not compatible with BCAST"),
            () if optin && optout => Error::text("You can't specify both OPTIN mode and OPTOUT mode"),
            () if (optin && had_optout) || (optout && had_optin) => switched("OPTIN/OPTOUT mode"),
            () => return Ok(self),
        })
    }
}

/// `CLIENT CACHING`. `None` is neither yes nor no.
pub(crate) fn check_caching(tracking: Option<&Tracking>, is_yes: Option<bool>) -> Result<(), Error> {
    Err(Error::text(match (tracking.map(|it| it.flags), is_yes) {
        (None, _) => {
            "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled"
        }
        (_, None) => return Err(Error::SYNTAX),
        (Some([_, false, _, _]), Some(true)) => {
            "CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."
        }
        (Some([_, _, false, _]), Some(false)) => {
            "CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."
        }
        (Some(_), Some(_)) => return Ok(()),
    }))
}

/// `CLIENT GETREDIR`
pub(crate) fn redirect(tracking: Option<&Tracking>) -> i64 {
    tracking.map_or(-1, |it| it.redirect)
}

/// `CLIENT TRACKINGINFO`
pub(crate) fn write_info(tracking: Option<&Tracking>, reply: &mut Writer<'_>) {
    let mut flags = vec![if tracking.is_some() { "on" } else { "off" }];
    flags.extend(
        tracking.iter().flat_map(|it| FLAGS.into_iter().zip(it.flags)).filter_map(|(flag, is)| is.then_some(flag)),
    );
    let prefixes = tracking.map_or(&[][..], |it| &it.prefixes);
    reply.map(3);
    reply.bytes(b"flags");
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.bytes(flag.as_bytes()));
    reply.bytes(b"redirect");
    reply.integer(redirect(tracking));
    reply.bytes(b"prefixes");
    reply.array(prefixes.len());
    prefixes.iter().for_each(|prefix| reply.bytes(prefix));
}
