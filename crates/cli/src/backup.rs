//! `insic backup`: the whole Value Store in a file.

mod archive;

use std::{
    fs::{self, File},
    io::{self, BufReader, IsTerminal, Read, Write, stdin, stdout},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use ::backup::Identities;
use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use insidb_client::{Backup, Code};
use serde::Serialize;
use transfer::{Extractor, Printer};

use crate::failure::{Exit, Failure};
use crate::progress::Progress;
use crate::session::Session;

const ABOUT: &str = "\
Save a consistent snapshot of the Value Store in a file: keys, values, API keys, limits and aliases

Needs the root key or an admin's key, and --admin-url. The node keeps serving meanwhile. The Cache is not included.
`insid restore` creates the first node of a new cluster from the file.";

const ONE_AT_A_TIME: &str =
    "a node makes one backup at a time, scheduled ones included: try again later, or name another node in --admin-url";

#[derive(Args)]
#[command(about = "Save the whole Value Store in a file", long_about = ABOUT)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct Command {
    #[command(subcommand)]
    part: Option<Part>,

    /// The file to write, which must not exist; `-` is standard output
    #[arg(required = true)]
    file: Option<PathBuf>,

    /// Verify an existing backup and describe its contents. Given the directory of an archive, replay all of it
    #[arg(long)]
    check: bool,

    /// With --check of a directory that holds several clusters: the id of one, or its start
    #[arg(long, value_name = "ID", requires = "check")]
    cluster: Option<String>,

    /// With --check of the archive of a cluster that was rolled back: the line of another history [default: the history that was written last]
    #[arg(long, value_name = "ID", requires = "check")]
    line: Option<state::history::LineId>,

    /// With --check: the file with the age secret key, if the backups are encrypted
    #[arg(long, value_name = "FILE", requires = "check")]
    identity: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Part {
    /// Print one API key's data from a backup, as JSON lines for `insic import`
    ///
    /// Select the API key with --key: its name, its UUID, or `root`. No node is contacted. It prints all durable
    /// databases, unless --database names one.
    Extract {
        /// The backup; `-` reads standard input
        file: PathBuf,
        /// Print only keys that begin with this text. With `insic import --only-missing`, this undoes a `clear`
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true, allow_hyphen_values = true)]
        prefix: String,
        /// The file with the age secret key, if the backup is encrypted
        #[arg(long, value_name = "FILE")]
        identity: Option<PathBuf>,
        #[command(flatten)]
        printer: Printer,
    },
}

impl Command {
    pub(crate) fn is_extract(&self) -> bool {
        self.part.is_some()
    }
}

pub(crate) async fn run(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    if let Some(Part::Extract { file, prefix, identity, printer }) = command.part {
        // `--key` normally gives the caller's API key. Extraction is offline, so here it selects the API key to
        // extract.
        let whose = session.settings.key_option().ok_or_else(|| {
            Failure::usage("--key is missing", "name the API key: insic backup extract FILE --key shop")
        })?;
        return extract((&file, &identities(identity)?), (&whose, &prefix), printer, session);
    }
    let file = command.file.expect("it is required");
    match (command.check, identities(command.identity)?) {
        (false, _) => take(&file, session).await,
        (true, identities) if file.is_dir() => {
            archive::check(&file, (command.cluster.as_deref(), command.line), &identities, &mut session.out)
        }
        (true, _) if command.line.is_some() => Err(Failure::usage("--line is for an archive", "name its directory")),
        (true, identities) => check(&file, &identities, session),
    }
}

fn identities(file: Option<PathBuf>) -> Result<Identities, Failure> {
    let Some(file) = file else { return Ok(Identities::default()) };
    let wrong = |problem: String| Failure::usage(problem, "--identity takes the file that `age-keygen` has written");
    let text = text::file::read(&file).map_err(|error| wrong(format!("{} {error}", file.display())))?;
    Identities::parse(&text).map_err(|error| wrong(format!("{}: {error}", file.display())))
}

async fn take(path: &Path, session: &mut Session) -> Result<Exit, Failure> {
    let is_piped = path == Path::new("-");
    if is_piped && stdout().is_terminal() {
        return Err(Failure::usage(
            "a backup is binary data, and is not written to a terminal",
            "name a file, or pipe it into a program",
        ));
    }
    if !is_piped && path.exists() {
        return Err(Failure::usage(
            format!("{} exists, and stays as it is", path.display()),
            "name another file: insic backup insidb-$(date +%F).zst",
        ));
    }
    let begun = session.settings.client(&mut session.stdin)?.admin().backup().await;
    let mut backup = begun.map_err(|error| match error.code() {
        Some(Code::Overloaded) => Failure::Unfinished(error, ONE_AT_A_TIME),
        _ => error.into(),
    })?;
    if is_piped {
        save(&mut backup, &mut stdout().lock(), true).await?;
        return Ok(Exit::Done);
    }
    let cannot_write = |error: io::Error| {
        Failure::usage(
            format!("cannot write {}: {error}", path.display()),
            "check the free disk space and the permissions",
        )
    };
    // Write to a temporary file, and rename it once it is complete.
    let partial = partial(path);
    let file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(&partial).map_err(cannot_write)?;
    let saved = match save(&mut backup, &mut Synced { file: &file, unsynced_bytes: 0 }, session.out.json).await {
        Ok(bytes) => publish(&file, &partial, path).map_err(cannot_write).map(|()| bytes),
        Err(Failure::Output(error)) => Err(cannot_write(error)),
        Err(failure) => Err(failure),
    };
    let bytes = saved.inspect_err(|_| drop(fs::remove_file(&partial)))?;
    let line = format!("{} holds the backup, {}", path.display(), HumanBytes(bytes));
    session.out.json_or_line(&serde_json::json!({ "bytes": bytes }), &line)?;
    Ok(Exit::Done)
}

/// Syncs a file in small increments. One large sync would stall the writes of a node on the same disk.
struct Synced<'a> {
    file: &'a File,
    unsynced_bytes: usize,
}

impl Write for Synced<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        const STEP_BYTES: usize = 256 * 1024;
        if self.unsynced_bytes >= STEP_BYTES {
            self.flush()?;
        }
        self.file.write(bytes).inspect(|written| self.unsynced_bytes += written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.unsynced_bytes = 0;
        self.file.sync_data()
    }
}

/// Syncs the completed file and durably renames it to `path`.
fn publish(file: &File, partial: &Path, path: &Path) -> io::Result<()> {
    file.sync_all()?;
    fs::rename(partial, path)?;
    let path = std::path::absolute(path)?;
    File::open(path.parent().unwrap_or(&path))?.sync_all()
}

fn partial(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".part");
    name.into()
}

/// Writes the backup stream to `to`, and returns its size in bytes.
async fn save(backup: &mut Backup, to: &mut impl Write, is_quiet: bool) -> Result<u64, Failure> {
    let progress = Progress::new(is_quiet);
    let mut bytes = 0;
    while let Some(piece) = backup.piece().await? {
        to.write_all(&piece)?;
        bytes += piece.len() as u64;
        progress.show_share(None, format!("{} saved", HumanBytes(bytes)));
    }
    to.flush()?;
    Ok(bytes)
}

/// A summary of a backup's contents.
#[derive(Serialize)]
struct Contents {
    created: String,
    cluster_id: String,
    version: String,
    keys: u64,
    bytes: u64,
    api_keys: u64,
    expiring_keys: u64,
    /// A hash of the keys that never expire.
    data_hash: String,
}

fn open(file: &Path, identities: &Identities) -> Result<Box<dyn Read>, Failure> {
    if file == Path::new("-") {
        return identities.open(stdin().lock()).map_err(|error| unusable(file, &error));
    }
    let opened = File::open(file);
    let cannot_read = |error| Failure::usage(format!("cannot read {}: {error}", file.display()), "check the path");
    identities.open(BufReader::new(opened.map_err(cannot_read)?)).map_err(|error| unusable(file, &error))
}

fn unusable(file: &Path, error: &::backup::Error) -> Failure {
    let (message, hint) = if let ::backup::Error::Source(error) = error {
        (format!("cannot read {}: {error}", file.display()), "check the path, and the disk that holds the file")
    } else if let ::backup::Error::Encrypted { .. } = error {
        return Failure::usage(
            format!("cannot open {}: {error}", file.display()),
            "give --identity with a recipient's secret key",
        );
    } else {
        (format!("{} is no good: {error}", file.display()), "take another backup")
    };
    Failure::new(message, hint, Exit::Negative)
}

fn extract(
    (file, identities): (&Path, &Identities),
    (whose, prefix): (&str, &str),
    printer: Printer,
    session: &mut Session,
) -> Result<Exit, Failure> {
    let (out, database) = (&mut session.out, session.settings.database);
    let (mut extractor, mut is_empty, mut has_output_failed) =
        (Extractor::new(printer, database.is_none()), true, false);
    let found = ::backup::visit_entries(open(file, identities)?, whose, |entry, unix_offset_ms| {
        if !entry.key.starts_with(prefix.as_bytes()) || database.is_some_and(|number| number != entry.database) {
            return Ok(());
        }
        is_empty = false;
        extractor.add(entry, unix_offset_ms, out).inspect_err(|_| has_output_failed = true)
    });
    let found = found.map_err(|error| match error {
        ::backup::Error::Source(error) if has_output_failed => Failure::Output(error),
        error => unusable(file, &error),
    })?;
    if database.is_some() && is_empty && found.len() == 1 {
        out.warn("the backup has no such keys in this database. It has none of a database in the Cache")?;
    }
    let list = "`insic keys list` shows names and public ids";
    match &found[..] {
        [_] => extractor.finish(out),
        [] => Err(Failure::usage(format!("no API key in the backup is called {whose}"), list)),
        several => {
            Err(Failure::usage(format!("{whose} is the name of several API keys: {}", several.join(", ")), list))
        }
    }
}

fn check(file: &Path, identities: &Identities, session: &mut Session) -> Result<Exit, Failure> {
    let (head, found) = ::backup::check(open(file, identities)?).map_err(|error| unusable(file, &error))?;
    let contents = Contents {
        created: head.created,
        cluster_id: head.cluster_id,
        version: head.version,
        keys: found.totals.keys,
        bytes: found.totals.bytes,
        api_keys: found.totals.entities,
        expiring_keys: found.expiring_keys,
        data_hash: found.data_hash.to_string(),
    };
    if session.out.json {
        session.out.json(&contents)?;
        return Ok(Exit::Done);
    }
    let Contents { created, cluster_id, version, keys, bytes, api_keys, .. } = &contents;
    session.out.line(&format!("{} is whole: {keys} keys, {bytes} bytes, {api_keys} API keys", file.display()))?;
    session.out.line(&format!("made at {created} from cluster {cluster_id} by version {version}"))?;
    Ok(Exit::Done)
}
