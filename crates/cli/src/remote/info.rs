//! The reply to `INFO`, from a source or from InsiDB.

use insidb_client::Reply;

#[derive(Clone)]
pub(crate) struct Info(String);

impl Info {
    /// `None` if the server has refused the command.
    pub(crate) fn of(reply: &Reply) -> Option<Self> {
        let Reply::Bytes(text) = reply else { return None };
        Some(Self(String::from_utf8_lossy(text).into_owned()))
    }

    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.field(name)?.parse().ok()
    }

    /// The numbers of the databases that have keys.
    pub(crate) fn databases(&self) -> impl Iterator<Item = u32> {
        self.0.lines().filter_map(|line| line.strip_prefix("db")?.split_once(':')?.0.parse().ok())
    }

    /// Each command of `INFO commandstats` with its number of calls. A subcommand follows its command after `|`.
    pub(crate) fn calls(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.lines().filter_map(|line| {
            let (command, figures) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
            Some((command, figures.split(',').next()?.parse().ok()?))
        })
    }

    /// A figure of a database, such as `keys`. An absent one is 0.
    pub(crate) fn figure(&self, database: u32, name: &str) -> u64 {
        let mut figures = self.field(&format!("db{database}")).unwrap_or_default().split(',');
        figures.find_map(|figure| figure.strip_prefix(name)?.strip_prefix('=')?.parse().ok()).unwrap_or(0)
    }
}
