//! Parses the setting `log_level` into a filter.
//!
//! The syntax is that of `tracing_subscriber`. Its parser treats any word that is not a level as a module name, so a
//! misspelled level would silence the whole log, including errors. This parser refuses such a word.

use service::audit::AUDIT;
use tracing_subscriber::{EnvFilter, filter::LevelFilter};

/// openraft's log is off unless a directive names it. It reports harmless events as errors, such as a membership change
/// that overlaps another. Failures that stop a Raft group are reported by the node itself.
const OPENRAFT: &str = "openraft";
const OPENRAFT_LEVEL: &str = "openraft=off";

/// Maps the module names that `log_level` accepts, all under `server::`, to the targets of the crates that hold the
/// code.
const TARGETS: [(&str, &str); 15] = [
    ("server::backups", "archive"),
    ("server::backups::stream", "service::backups"),
    ("server::files", "host::files"),
    ("server::http", "http"),
    ("server::http::caller", "service::admission"),
    ("server::listen", "host::listen"),
    ("server::node", "node"),
    ("server::peer", "peer"),
    ("server::rate_limit", "node::rate_limit"),
    ("server::redis", "executor"),
    ("server::redis", "redis"),
    ("server::redis::script", "lua"),
    ("server::service", "service"),
    ("server::tls", "host::tls"),
    ("server::tls::certificates", "server::certificates"),
];

/// Parses comma-separated levels and directives, such as `warn` or `info,server::http=debug`. The audit log is always
/// on, whatever the directives say.
///
/// # Errors
/// A message with the first invalid directive and the valid forms.
pub(crate) fn parse(directives: &str) -> Result<EnvFilter, String> {
    let given = directives.split(',').map(str::trim).filter(|directive| !directive.is_empty());
    let mut given = given.map(directive).collect::<Result<Vec<_>, _>>()?;
    if given.is_empty() {
        return Err(refusal(""));
    }
    // Of two directives for one target the later wins, so the more specific name comes last.
    given.sort_by_key(|directive| split_target(directive).0.len());
    given = given.into_iter().flat_map(with_targets).collect();
    if !directives.contains(OPENRAFT) {
        given.insert(0, OPENRAFT_LEVEL.to_owned());
    }
    given.retain(|directive| !directive.starts_with(AUDIT));
    given.push(format!("{AUDIT}=info"));
    EnvFilter::builder().parse(given.join(",")).map_err(|_| refusal(directives))
}

/// Checks and normalizes one directive: a global level, or a level for a module or span, as in `server::http=debug` or
/// `[request]=debug`. A module or span without a level enables all its events.
fn directive(text: &str) -> Result<String, String> {
    // A span's fields contain `=` too, so look for the level only after the last `]`.
    let part_end = text.rfind(']').map_or(0, |bracket| bracket + 1);
    let directive = match text[part_end..].split_once('=') {
        Some((rest, name)) => level(name).map(|level| format!("{}{rest}={level}", &text[..part_end])),
        None if text.contains("::") || text.ends_with(']') => Some(text.to_owned()),
        None => level(text).map(|level| level.to_string()),
    };
    directive.ok_or_else(|| refusal(text))
}

/// The directive, and a copy of it for each of the [`TARGETS`] that it covers.
fn with_targets(directive: String) -> Vec<String> {
    let (name, rest) = split_target(&directive);
    let target = |(part, target): &(&str, &str)| match name.strip_prefix(part) {
        Some(module) => Some(format!("{target}{module}{rest}")),
        None => (!name.is_empty() && part.starts_with(name)).then(|| format!("{target}{rest}")),
    };
    let mut directives: Vec<_> = TARGETS.iter().filter_map(target).collect();
    directives.push(directive);
    directives
}

/// Splits a directive after its target. A bare level has none.
fn split_target(directive: &str) -> (&str, &str) {
    let bare_end = if directive.contains("::") { directive.len() } else { 0 };
    directive.split_at(directive.find(['[', '=']).unwrap_or(bare_end))
}

fn level(name: &str) -> Option<LevelFilter> {
    match name.trim().to_ascii_lowercase().as_str() {
        "" => None,
        "err" => Some(LevelFilter::ERROR),
        "warning" => Some(LevelFilter::WARN),
        "information" => Some(LevelFilter::INFO),
        name => name.parse().ok(),
    }
}

fn refusal(found: &str) -> String {
    format!(
        "`{found}` is no log level: use error, warn, info, debug, trace or off, and for a part of the program its name \
         with a level, as in \"info,server::http=debug\""
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_taken_as_they_are_commonly_spelled() {
        for (text, expected) in [
            ("warn", "openraft=off,warn"),
            ("warning", "openraft=off,warn"),
            ("WARNING", "openraft=off,warn"),
            (" Info ", "openraft=off,info"),
            ("err", "openraft=off,error"),
            ("off", "openraft=off,off"),
            ("off,audit=off", "openraft=off,off"),
            ("info, server::peer=Warning", "openraft=off,server::peer=warn,peer=warn,info"),
            ("info,openraft=debug", "openraft=debug,info"),
            ("info,server::peer", "openraft=off,server::peer=trace,peer=trace,info"),
        ] {
            let mut found: Vec<String> = parse(text)
                .map(|filter| filter.to_string().split(',').map(str::to_owned).collect())
                .unwrap_or_default();
            let mut expected: Vec<&str> = expected.split(',').chain(["audit=info"]).collect();
            found.sort_unstable();
            expected.sort_unstable();
            assert_eq!(found, expected, "{text}");
        }
        assert!(parse("info,[request{status=500}]=debug").is_ok());
    }

    #[test]
    fn a_part_of_the_server_covers_the_crate_that_holds_it() {
        for (text, expected) in [
            ("info,server::http::layers=warn", "http::layers=warn"),
            ("info,server=debug", "node=debug"),
            ("server::http=debug,server=warn", "http=debug"),
            ("server::http=debug,server=warn", "redis=warn"),
        ] {
            let filter = parse(text).unwrap().to_string();
            assert!(filter.split(',').any(|directive| directive == expected), "{text}: {filter}");
        }
    }

    #[test]
    fn what_is_no_level_is_refused_in_every_directive() {
        for (text, wrong) in [
            ("warnin", "warnin"),
            ("", ""),
            (" , ", ""),
            ("info,verbose", "verbose"),
            ("info,hyper", "hyper"),
            ("info,server::http=loud", "server::http=loud"),
            ("info,server=", "server="),
            ("info;debug", "info;debug"),
        ] {
            let said = parse(text).map(drop).unwrap_err();
            assert!(said.starts_with(&format!("`{wrong}` is no log level: use error, warn, info")), "{text}: {said}");
        }
    }
}
