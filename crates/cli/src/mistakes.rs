//! Hints for the mistakes that new users make on the command line.
//!
//! clap suggests a command that is spelled alike. This module adds what clap cannot know: the words that other tools use
//! for a command, a value that lacks its quotes, and a mistyped option that clap has accepted as data.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, Command};

/// Words from other tools, and the commands that do the same here. The first command that exists is suggested.
const SYNONYMS: &[(&[&str], &[&str])] = &[
    (&["put", "write", "store", "insert", "update", "setex"], &["set", "create"]),
    (&["add", "new", "make", "create", "join"], &["create", "add", "set"]),
    (&["rm", "del", "remove", "delete", "unset", "drop", "revoke"], &["delete", "remove"]),
    (&["read", "cat", "fetch", "get", "show", "describe", "exists"], &["get", "show", "status"]),
    (&["ls", "list", "scan", "iterate", "keys", "members", "nodes"], &["ls", "list", "status", "show"]),
    (&["incr", "incrby", "decr", "decrby", "increment"], &["bump"]),
    (&["expire", "persist"], &["touch", "expiry"]),
    (&["flush", "flushdb", "flushall", "purge"], &["clear"]),
    (&["mset", "multi", "txn"], &["batch"]),
    (&["tail", "follow", "subscribe", "monitor"], &["watch"]),
    (&["dump"], &["export"]),
    (&["load"], &["import"]),
    (&["whoami"], &["ping"]),
    (&["quota", "usage"], &["limits"]),
    (&["auth", "connect"], &["login"]),
];

/// An option is suggested if its Jaro similarity exceeds this. clap uses the same threshold.
const SIMILARITY_MIN: f64 = 0.7;

/// The innermost command of a command line.
struct Invoked<'a> {
    /// Its name with those of its parents, such as `insic cache set`.
    path: String,
    command: &'a Command,
    matches: &'a ArgMatches,
}

impl<'a> Invoked<'a> {
    fn find(root: &'a Command, matches: &'a ArgMatches) -> Self {
        let mut invoked = Self { path: root.get_name().to_owned(), command: root, matches };
        while let Some((name, matches)) = invoked.matches.subcommand()
            && let Some(command) = invoked.command.find_subcommand(name)
        {
            invoked = Self { path: format!("{} {name}", invoked.path), command, matches };
        }
        invoked
    }

    fn hint_for_command(&self, word: &str) -> Option<String> {
        let (path, word) = (self.path.as_str(), word.to_lowercase());
        let hint = match (path, word.as_str()) {
            (_, "help") => return Some(format!("try `{path} --help`")),
            ("insic", "version") => "try `insic --version`",
            ("insic", "status" | "health" | "info" | "stats") => {
                "`insic ping` checks the connection, `insic limits show` shows usage, and `insic cluster status` shows the nodes"
            }
            ("insic", "ttl") => "`insic ls --long KEY` shows the remaining time to live",
            ("insic", "restore") => "`insid restore` restores a backup, and `insic import` loads an export",
            ("insic cache", "bump" | "incr") => "only the Value Store has counters: use `insic bump`",
            ("insic keys", pattern) if pattern.contains(['*', '/', ':']) => {
                "`insic keys` manages API keys. To list stored keys, use `insic ls PREFIX`"
            }
            _ => {
                let synonyms = SYNONYMS.iter().filter(|(words, _)| words.contains(&word.as_str()));
                let mut names = std::iter::once(word.as_str()).chain(synonyms.flat_map(|(_, names)| *names).copied());
                let name = names.find(|name| self.command.find_subcommand(name).is_some())?;
                return Some(format!("did you mean `{path} {name}`?"));
            }
        };
        Some(hint.to_owned())
    }

    fn hint_for_extra_argument(&self, word: &str) -> Option<String> {
        let path = &self.path;
        let names: Vec<_> = self.command.get_positionals().map(value_name).collect();
        Some(match self.command.get_name() {
            "lock" => "put `--` before the command: insic lock NAME -- COMMAND".to_owned(),
            "watch" => format!("put `--` before the command: {path} PREFIX -- COMMAND"),
            "set" if ["EX", "PX"].iter().any(|option| word.eq_ignore_ascii_case(option)) => {
                format!("give the time to live with --ttl: {path} KEY VALUE --ttl 90s")
            }
            "set" | "setnx" => format!("quote a value that contains spaces: {path} greeting 'hello world'"),
            "get" => "quote a key that contains spaces, or use `mget` to read several keys".to_owned(),
            _ if names.is_empty() => return None,
            _ => format!("`{path}` takes only {}. Quote an argument that contains spaces or `*`", names.join(" ")),
        })
    }

    fn advice(&self, root: &Command, argument: &Arg, option: &str) -> String {
        let (path, name) = (&self.path, value_name(argument));
        let known = self.command.get_arguments().chain(root.get_arguments()).filter_map(Arg::get_long);
        let typed = option.trim_start_matches('-');
        let nearest = known.map(|long| (strsim::jaro(typed, long), long)).max_by(|a, b| a.0.total_cmp(&b.0));
        let advice = match nearest {
            // After the first value of a list, clap takes every word for a value.
            Some((_, long)) if option.strip_prefix("--") == Some(long) => {
                "Put options before the arguments.".to_owned()
            }
            Some((similarity, long)) if similarity > SIMILARITY_MIN => format!("Did you mean `--{long}`?"),
            Some(_) | None => format!("`{path} --help` lists the options."),
        };
        format!("`{option}` is not an option here. {advice} If it is the argument {name}, put `--` before it.")
    }
}

/// The next step after an unknown command or an extra argument. `None` if clap's own message says enough.
pub(crate) fn hint(root: &Command, error: &clap::Error, words: &[String]) -> Option<String> {
    let matches = root.clone().ignore_errors(true).try_get_matches().ok()?;
    let invoked = Invoked::find(root, &matches);
    let word = |kind| if let Some(ContextValue::String(word)) = error.get(kind) { Some(word.as_str()) } else { None };
    match error.kind() {
        ErrorKind::InvalidSubcommand => invoked.hint_for_command(word(ContextKind::InvalidSubcommand)?),
        ErrorKind::UnknownArgument => {
            let extra = word(ContextKind::InvalidArg).filter(|word| !word.starts_with('-'))?;
            // A mistyped option that was taken as an argument pushes the last argument out.
            unknown_option(root, &matches, words).or_else(|| invoked.hint_for_extra_argument(extra))
        }
        _ => None,
    }
}

/// The advice for the first key, value or name that looks like an option, unless it follows `--`.
///
/// Other data may begin with a dash, as negative numbers do.
pub(crate) fn unknown_option(root: &Command, matches: &ArgMatches, words: &[String]) -> Option<String> {
    let invoked = Invoked::find(root, matches);
    let is_unescaped = |value: &&str| words.iter().take_while(|word| *word != "--").any(|word| word == value);
    invoked.command.get_positionals().filter(|argument| argument.is_allow_hyphen_values_set()).find_map(|argument| {
        let values = invoked.matches.get_raw(argument.get_id().as_str()).into_iter().flatten();
        let option = values.filter_map(|value| value.to_str()).filter(is_unescaped).find_map(as_option)?;
        Some(invoked.advice(root, argument, option))
    })
}

/// The `-x` or `--name` that a word looks like. The text after `=` is left out, because it may be a secret.
fn as_option(word: &str) -> Option<&str> {
    let option = word.split_once('=').map_or(word, |(option, _)| option);
    let name = option.strip_prefix("--").or_else(|| option.strip_prefix('-'))?;
    let is_name = name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphabetic() || matches!(byte, b'-' | b'_'));
    is_name.then_some(option)
}

fn value_name(argument: &Arg) -> &str {
    argument.get_value_names().and_then(<[_]>::first).map_or("argument", |name| name.as_str())
}
