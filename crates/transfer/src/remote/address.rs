//! The URL of a server, in every form that `redis-cli -u` takes. No message repeats the URL, which may hold a password.
//!
//! A parser for URLs would refuse some of those forms: redis-cli needs no host, and allows `/`, `?` and `#` in a password.

use percent_encoding::percent_decode_str;
use terminal::failure::Failure;
use url::Host;

use super::side::Side;

const DEFAULT_HOST: &str = "127.0.0.1";
const DEFAULT_PORT: u16 = 6379;

const URL_HINT: &str = "write it as redis://[[USER:]PASSWORD@]HOST[:PORT][/DATABASE], or with rediss:// for TLS. \
    Put a password with special characters into REDISCLI_AUTH";

#[derive(Clone)]
pub(crate) struct Address {
    pub(crate) has_tls: bool,
    /// The text before `@`, split at its first colon. A single part is a password, or a user.
    pub(crate) credentials: Vec<Vec<u8>>,
    pub(crate) host: Host,
    pub(crate) port: u16,
    pub(crate) database: Option<u32>,
    /// Whether the URL has a query or a fragment, which redis-cli ignores too.
    has_options: bool,
}

impl Address {
    pub(crate) fn warning(&self) -> Option<&'static str> {
        self.has_options.then_some("the options at the end of the URL are ignored, as in redis-cli")
    }

    pub(crate) fn parse(url: &str, side: Side) -> Result<Self, Failure> {
        let wrong = |cause: &str| Failure::usage(format!("the {side}'s URL {cause}"), URL_HINT);
        let (scheme, rest) = url.trim().split_once("://").unwrap_or_default();
        let has_tls = match &*scheme.to_ascii_lowercase() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err(wrong("is not one of Redis")),
        };
        let (credentials, rest) = split_credentials(rest);
        let (rest, options) = rest.split_once(['?', '#']).unwrap_or((rest, ""));
        // Some libraries take the database from there, so ignoring it would import the wrong one.
        if options.split('&').any(|option| option.starts_with("db=") || option.starts_with("database=")) {
            return Err(wrong("has the database in its query instead of its path"));
        }
        let (server, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = server.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).unwrap_or((server, ""));
        let host = Host::parse(if host.is_empty() { DEFAULT_HOST } else { host });
        let port = if port.is_empty() { Ok(DEFAULT_PORT) } else { port.parse() };
        let database = Some(path.trim_matches('/')).filter(|number| !number.is_empty()).map(str::parse);
        let parts = credentials.splitn(2, ':').filter(|_| !matches!(credentials, "" | ":"));
        Ok(Self {
            has_tls,
            credentials: parts.map(|part| percent_decode_str(part).collect()).collect(),
            host: host.map_err(|_| wrong("has an invalid host"))?,
            port: port.map_err(|_| wrong("has an invalid port"))?,
            database: database.transpose().map_err(|_| wrong("must end with the number of a database"))?,
            has_options: !options.is_empty(),
        })
    }
}

/// Splits at the `@` before the host. That is the first one, unless more follow before the path or the query.
fn split_credentials(text: &str) -> (&str, &str) {
    let Some(first) = text.find('@') else { return ("", text) };
    let end = text[first..].find(['/', '?', '#']).map_or(text.len(), |length| first + length);
    let last = text[..end].rfind('@').unwrap_or(first);
    (&text[..last], &text[last + 1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_parts_have_the_defaults_of_redis_cli() {
        for (url, expected) in [
            ("redis://", "127.0.0.1 6379 None []"),
            ("redis:///2", "127.0.0.1 6379 Some(2) []"),
            ("redis://secret@", "127.0.0.1 6379 None [\"secret\"]"),
            ("valkeys://[::1]", "[::1] 6379 None []"),
            ("redis://a:b:c@d@[::1]:7/0/?name=e@f", "[::1] 7 Some(0) [\"a\", \"b:c@d\"]"),
            ("redis://my_host:", "my_host 6379 None []"),
        ] {
            let Address { host, port, database, credentials, .. } = Address::parse(url, Side::Source).unwrap();
            let credentials = Vec::from_iter(credentials.iter().map(|part| String::from_utf8_lossy(part)));
            assert_eq!(format!("{host} {port} {database:?} {credentials:?}"), expected);
        }
    }
}
