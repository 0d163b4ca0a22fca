//! Limits as people write and read them: options, values in the file of tenants, and output. All follow the [table](api::limits).

use std::time::Duration;

use api::{
    account::{DatabaseNumbers, LimitsPatch, MaxLimits},
    limits::{Limit, Spec, UNBOUNDED, Unit},
};
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Args, Command, FromArgMatches};
use text::duration;

use crate::{failure::Failure, size};

const FOR_HELP: &str = "Choose the limits for an application that was written for `redis` or `valkey`: 16 durable databases, values of 16MiB, and a patience of 5s. `redis-cluster` adds `--cluster true`";
const WHOLE_HELP: &str = "Give the tenant all that the others leave, as a password's tenant has it: `--auto-quotas both`, and no rate limit to speak of";

/// `--for`, `--whole-node`, and one option for each limit.
pub(crate) struct Options<const REQUIRED: bool>(LimitsPatch);

impl<const REQUIRED: bool> Args for Options<REQUIRED> {
    fn augment_args(command: Command) -> Command {
        let option = |&limit: &Limit| {
            let Spec { option, help, unit, .. } = limit.spec();
            let name = match unit {
                Unit::Count => "N",
                Unit::Bytes => "BYTES",
                Unit::Millis => "TIME",
                Unit::Databases => "N,N",
                _ => "WORD",
            };
            let arg = Arg::new(option).long(&*option.replace('_', "-").leak()).value_name(name);
            arg.help(format!("{help} Takes {}", expected(limit))).value_parser(move |text: &str| parse(limit, text))
        };
        let server = Arg::new("for").long("for").value_name("SERVER").help(FOR_HELP).value_parser(preset);
        let whole = Arg::new("whole").long("whole-node").action(ArgAction::SetTrue).help(WHOLE_HELP);
        let all = Limit::ALL.iter().map(option).chain([server, whole]).map(|arg| arg.group("given"));
        command.group(ArgGroup::new("given").multiple(true).required(REQUIRED)).args(all)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const REQUIRED: bool> FromArgMatches for Options<REQUIRED> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let preset: LimitsPatch = matches.get_one("for").copied().unwrap_or_default();
        let preset = if matches.get_flag("whole") { preset.with_whole_node() } else { preset };
        Ok(Self(patch(|limit| matches.get_one(limit.spec().option).copied().or(preset.get(limit)))))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

impl<const REQUIRED: bool> Options<REQUIRED> {
    pub(crate) fn patch(&self) -> Result<LimitsPatch, Failure> {
        match self.0.cache_databases.and_then(|numbers| numbers.iter().last()).zip(self.0.databases) {
            Some((number, count)) if i64::from(number) >= count => {
                Err(Failure::usage(format!("database {number} is not among {count} databases"), "raise --databases"))
            }
            Some(_) | None => Ok(self.0),
        }
    }
}

/// The change that gives each limit this number.
pub(crate) fn patch(number: impl Fn(Limit) -> Option<u64>) -> LimitsPatch {
    let mut patch = LimitsPatch::default();
    Limit::ALL.iter().for_each(|limit| patch.set(*limit, number(*limit)));
    patch
}

pub(crate) fn preset(text: &str) -> Result<LimitsPatch, &'static str> {
    let mut limits = LimitsPatch::for_redis();
    match text {
        "redis" | "valkey" => {}
        "redis-cluster" | "valkey-cluster" => limits.cluster = Some(true),
        _ => return Err("it must be \"redis\" or \"redis-cluster\""),
    }
    Ok(limits)
}

pub(crate) fn parse(limit: Limit, text: &str) -> Result<u64, String> {
    let add = |all: u64, word: &str| Some(all | 1_u64.checked_shl(word.trim().parse().ok()?)?);
    let number = match (limit.spec().unit, text) {
        (Unit::Millis, "0") | (Unit::Databases, "none") => Some(0),
        (Unit::Bytes, _) => Some(size::parse(text)?.cast_unsigned()),
        (Unit::Millis, _) => duration::parse(text).ok().and_then(|time| time.as_millis().try_into().ok()),
        (Unit::Databases, _) => text.split(',').try_fold(0, add),
        (Unit::Word(words), _) => words.iter().position(|word| *word == text).map(|at| at as u64),
        _ => text.parse().ok(),
    };
    number.filter(|it| limit.spec().range.contains(it)).ok_or_else(|| format!("it must be {}", expected(limit)))
}

/// The text of a number. [`parse`] reads it back, and the file of tenants does for a list of databases.
pub(crate) fn show(limit: Limit, number: u64) -> String {
    match limit.spec().unit {
        Unit::Bytes => size::show(number),
        Unit::Millis => duration::show(Duration::from_millis(number)),
        Unit::Databases => format!("{:?}", Vec::from_iter((0..16).filter(|bit| number >> bit & 1 == 1))),
        Unit::Word(words) => words[number as usize].to_owned(),
        _ => number.to_string(),
    }
}

fn expected(limit: Limit) -> String {
    let Spec { unit, range, .. } = limit.spec();
    let most = show(limit, *range.end());
    match unit {
        Unit::Bytes if range == UNBOUNDED => "a size, such as 1GiB or 10MB".to_owned(),
        Unit::Bytes => format!("at most {most}"),
        Unit::Millis => format!("0, or a time of up to {most} with its unit, such as 5s"),
        Unit::Databases => "`none`, or numbers from 0 to 15, such as 0,1".to_owned(),
        Unit::Word(words) => format!("\"{}\"", words.join("\" or \"")),
        _ if range == UNBOUNDED => "a whole number, 0 or more".to_owned(),
        _ => format!("{} to {most}", range.start()),
    }
}

/// The limits that an API key has beside its quotas and its rate, each with a heading.
pub(crate) fn optional(limits: &MaxLimits) -> impl Iterator<Item = (&'static str, String)> {
    Limit::ALL.iter().filter_map(|&limit| {
        let text = show(limit, limits.get(limit).filter(|number| *number > 0)?);
        Some(match (limit, listed(limits.layout().1)) {
            (Limit::CacheWhenFull, _) => ("when full", "the Cache evicts".to_owned()),
            (Limit::Connections, _) => ("connections", format!("{text} on each node")),
            (Limit::AutoQuotas, _) => ("automatic", if text == "both" { "disk, memory".to_owned() } else { text }),
            (Limit::MaxValueSize, _) => ("values", format!("up to {text}")),
            (Limit::Databases, None) => ("dbs", format!("{text}, all durable")),
            (Limit::Databases, Some(numbers)) => ("dbs", format!("{text}, in the Cache: {numbers}")),
            _ => (limit.spec().is_optional.then_some(limit.spec().option)?, text),
        })
    })
}

pub(crate) fn listed(numbers: DatabaseNumbers) -> Option<String> {
    numbers.iter().map(|number| number.to_string()).reduce(|all, number| format!("{all},{number}"))
}
