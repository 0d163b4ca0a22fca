//! `insic backup --check DIRECTORY`: verifies an archive by replaying it.

use std::{path::Path, sync::Arc};

use ::backup::{
    Identities,
    archive::{Archive, Choice, Error, Files, Folder, Tip, choose, clusters},
};
use serde_json::json;
use state::{
    apply::StateMachine,
    history::{LineId, Point},
    ids::Store,
};
use storage::{
    disk::{DiskEngine, Options},
    fs::OsDisk,
};

use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::progress::Progress;

pub(super) fn check(
    dir: &Path,
    (cluster, line): (Option<&str>, Option<LineId>),
    identities: &Identities,
    out: &mut Output,
) -> Result<Exit, Failure> {
    let no_room = |error: &dyn std::fmt::Display| {
        Failure::usage(
            format!("cannot keep the replayed state: {error}"),
            "set TMPDIR to a directory with room for the store",
        )
    };
    let unusable = |error: Error| match error {
        Error::State(state::Fault::Storage(error)) => no_room(&error),
        Error::File { name, error: error @ ::backup::Error::Encrypted { .. }, .. } => {
            super::unusable(&dir.join(name), &error)
        }
        Error::Ambiguous { .. } => {
            Failure::new(error.to_string(), "a file's modification time shows when it was stored", Exit::Negative)
        }
        Error::NoBackup => Failure::new(
            format!("cannot read {}: {error}", dir.display()),
            "name a backup, or its directory",
            Exit::Negative,
        ),
        Error::NoSuchLine(_) => Failure::usage(error.to_string(), "give one of those, or no --line"),
        error => Failure::new(
            format!("{} is no good: {error}", dir.display()),
            "what follows a lost piece cannot be restored, up to the next backup. A lost backup needs an earlier one and the log since",
            Exit::Negative,
        ),
    };
    let source = Folder(dir.to_owned());
    let clusters = clusters(&source).map_err(unusable)?;
    let wrong =
        |problem| Failure::usage(format!("{} {problem}", dir.display()), "name the `directory` of the table [backup]");
    let cluster = choose(&clusters, cluster).map_err(wrong)?;
    let scratch = tempfile::tempdir().map_err(|error| no_room(&error))?;
    let engine = DiskEngine::open(Arc::new(OsDisk), &scratch.path().join("store"), Options::default());
    let mut machine = StateMachine::open(Arc::new(engine.map_err(|error| no_room(&error))?), Store::Values)
        .map_err(|error| no_room(&error))?;

    let archive = Archive::open(Files::new(&source, identities, cluster), Choice::Line(line)).map_err(unusable)?;
    let (clock, forks, progress) = (archive.clock().map_err(unusable)?, archive.forks.clone(), Progress::new(out.json));
    let watch = |point: Option<Point>| {
        progress.show_share(
            None,
            point.map_or_else(|| "reading a backup".to_owned(), |it| format!("position {}", it.index)),
        );
        Ok(())
    };
    let checked = archive.check(&mut machine, &watch).map_err(unusable)?;
    drop(progress);
    let time = |point: Point| text::moment::show(clock.unix_ms(point.time_ms));
    for Tip { line, end, .. } in forks {
        let end = time(end);
        out.notice(&format!(
            "the cluster was rolled back. Another of its histories ends at {end}; to check it, give --line {line}"
        ))?;
    }
    if out.json {
        let point = |point: Point| json!({ "position": point.index, "time": time(point) });
        let windows =
            Vec::from_iter(checked.windows.iter().map(|(from, to)| json!({ "from": point(*from), "to": point(*to) })));
        out.json(
            &json!({ "cluster_id": cluster, "backups": checked.backups, "pieces": checked.pieces, "windows": windows }),
        )?;
        return Ok(Exit::Done);
    }
    out.line(&format!(
        "{} is whole: the archive of cluster {cluster}; backups: {}, pieces of the log: {}",
        dir.display(),
        checked.backups,
        checked.pieces
    ))?;
    for (from, to) in checked.windows {
        out.line(&format!(
            "restorable from {} (position {}) to {} (position {})",
            time(from),
            from.index,
            time(to),
            to.index
        ))?;
    }
    Ok(Exit::Done)
}
