//! Rights, as they are typed and shown.

use std::io;

use clap::{Args, builder::NonEmptyStringValueParser};
use insidb_client::access::{KeyRights, Rights};

use crate::output::Output;

/// The options that restrict a key. An empty prefix would cover all keys, and is mostly a variable that was not set.
#[derive(Args)]
pub(crate) struct Restriction {
    /// It may read all keys, and write none but those of --write
    #[arg(long, conflicts_with = "read")]
    read_only: bool,
    /// It may read the keys with this prefix; give it again for more
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    read: Vec<String>,
    /// It may read and write the keys with this prefix; give it again for more
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    write: Vec<String>,
}

impl Restriction {
    /// None when no option was given.
    pub(crate) fn rights(self, out: &mut Output) -> io::Result<Option<Rights>> {
        for prefix in self.read.iter().chain(&self.write).filter(|prefix| prefix.ends_with('*')) {
            out.notice(&format!("`{prefix}` is a prefix and no pattern: its `*` stands for itself"))?;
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
    rows.extend(key.aliases.iter().map(|alias| row(&alias.alias_uuid, &alias.rights)));
    out.table(["WHO", "READ", "READ AND WRITE"], rows)
}

fn show(prefixes: &[String]) -> String {
    match prefixes {
        [] => "-".to_owned(),
        _ if prefixes.iter().any(String::is_empty) => "all keys".to_owned(),
        _ => prefixes.iter().map(|prefix| format!("{prefix:?}")).collect::<Vec<_>>().join(" "),
    }
}
