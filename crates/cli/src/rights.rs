//! Parses and formats the rights of API keys.

use std::io;

use clap::{Args, builder::NonEmptyStringValueParser};
use insidb_client::access::{AliasRights, KeyRights, Rights};

use crate::output::Output;

/// The options that restrict a key. An empty prefix would cover all keys, and is mostly a variable that was not set.
#[derive(Args)]
pub(crate) struct Restriction {
    /// Allow reading all keys, and writing only those of --write
    #[arg(long, conflicts_with = "read")]
    read_only: bool,
    /// Allow reading keys with this prefix; can be repeated
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    read: Vec<String>,
    /// Allow reading and writing keys with this prefix; can be repeated
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    write: Vec<String>,
}

impl Restriction {
    /// None when no option was given.
    pub(crate) fn rights(self, out: &mut Output) -> io::Result<Option<Rights>> {
        for prefix in self.read.iter().chain(&self.write).filter(|prefix| prefix.ends_with('*')) {
            out.notice(&format!("`{prefix}` is a prefix, not a pattern: its `*` matches only `*`"))?;
        }
        let mut rights = if self.read_only { Rights::read_only() } else { Rights::default() };
        rights.read.extend(self.read);
        rights.write = self.write;
        Ok((rights != Rights::default()).then_some(rights))
    }
}

pub(crate) fn print(key: &KeyRights, out: &mut Output) -> io::Result<()> {
    if out.json {
        return out.json(key);
    }
    let row = |who: &str, rights: &Rights| [who.to_owned(), show(&rights.read), show(&rights.write)];
    let mut rows = vec![row("the key itself", &key.rights)];
    rows.extend(key.aliases.iter().map(|alias| row(&label(alias), &alias.rights)));
    out.table(["WHO", "READ", "READ AND WRITE"], rows)
}

/// An alias's id, followed by its name if it has one.
pub(crate) fn label(alias: &AliasRights) -> String {
    alias.name.as_ref().map_or_else(|| alias.alias_uuid.clone(), |name| format!("{}  {name}", alias.alias_uuid))
}

fn show(prefixes: &[String]) -> String {
    match prefixes {
        [] => "-".to_owned(),
        _ if prefixes.iter().any(String::is_empty) => "all keys".to_owned(),
        _ => prefixes.iter().map(|prefix| format!("{prefix:?}")).collect::<Vec<_>>().join(" "),
    }
}
