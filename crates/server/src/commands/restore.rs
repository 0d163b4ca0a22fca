//! `insid restore`: makes the first node of a new cluster from a backup, or from an archive at any moment.

use std::{
    fs::File,
    io::{Read, Write, stderr, stdin, stdout},
    path::Path,
    sync::Arc,
};

use anyhow::{Context, anyhow};
use archive::Remote;
use backup::{
    Identities,
    archive::{self as files, Archive, Choice, Files, Folder, Source},
};
use consensus::env::{Env, System};
use node::{
    data_dir::{DataDir, identity::is_recovered, restore_target::ReadDataDir},
    restore::{Earlier, Gap, Origin, Restored, restore as make},
};
use state::{
    apply::KeptRevocations,
    history::{Moment, Point},
};
use text::moment;
use tokio::runtime::Builder;

use crate::{
    backups,
    cli::RestoreArgs,
    commands::{Failure, for_owner, recover::instructions, run::effective, shell::quoted, unusable},
    config::{Config, Environment},
    owner::Owner,
    server::joiner_marker,
};

#[cfg(not(test))]
pub(super) mod check;

/// Restores into the data directory, and prints how to start the node.
pub(crate) fn restore(dir: &Path, arguments: &RestoreArgs, environment: &Environment) -> Result<(), Failure> {
    let dir = std::path::absolute(dir).context("cannot find the data directory")?;
    refuse_joiner(&dir)?;
    let (Restored { head, totals, identity, .. }, as_of, notes) = restore_into(&dir, arguments, environment)?;
    let next_steps = if is_recovered(&identity.cluster_id) {
        instructions(&dir, identity)
    } else {
        format!(
            "{} now belongs to the first node of cluster {id}.\n\
             Start all nodes that `insid init` has configured, in any order. The others copy the data from this one.\n\
             They do not need this line in their configuration, but it keeps them from joining another cluster:\n\n\
             cluster_id = \"{id}\"\n",
            dir.display(),
            id = identity.cluster_id
        )
    };
    let said = format!(
        "Restored {} keys, {} bytes and {} API keys of cluster {}, as of {as_of}.\n\n{next_steps}",
        totals.keys, totals.bytes, totals.entities, head.cluster_id,
    );
    stdout().write_all(said.as_bytes()).context("cannot write to standard output")?;
    notes.iter().for_each(|note| drop(writeln!(stderr(), "\n{note}")));
    if Owner::of(&dir).is_some_and(|owner| owner.is_root()) {
        let dir = quoted(&dir.to_string_lossy());
        drop(writeln!(stderr(), "\nThe files belong to root. If another user runs the node: chown -R USER: {dir}"));
    }
    Ok(())
}

/// What was restored, up to when, and what else the operator should know.
type Done = Result<(Restored, String, Vec<String>), Failure>;

fn restore_into(dir: &Path, arguments: &RestoreArgs, environment: &Environment) -> Done {
    let config = arguments.config.as_deref().map(|file| effective(file, environment, &[])).transpose()?;
    let identity_file =
        arguments.identity.as_deref().or(config.as_ref().and_then(|it| it.backup_identity_file.as_deref()));
    let identities = identity_file.map(archive::read_identities).transpose();
    let identities = identities.map_err(|error| Failure::Usage(format!("{error:#}")))?.unwrap_or_default();
    let done = match arguments.file.to_str().filter(|it| it.starts_with("s3://")) {
        Some(location) => from_bucket(location, config.as_ref(), &identities, arguments, dir),
        None if arguments.file.is_dir() => from_archive(&Folder(arguments.file.clone()), &identities, arguments, dir),
        None => from_file(&identities, arguments, dir),
    };
    done.map_err(|failure| match failure {
        Failure::Other(error) if is_encrypted(&error) => {
            anyhow!("{error:#}. Give --identity with a recipient's secret key").into()
        }
        failure => failure,
    })
}

fn is_encrypted(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(backup::Error::Encrypted { .. }))
        || matches!(error.downcast_ref(), Some(files::Error::File { error: backup::Error::Encrypted { .. }, .. }))
}

fn from_file(identities: &Identities, arguments: &RestoreArgs, dir: &Path) -> Done {
    if arguments.at.is_some() || arguments.cluster.is_some() || arguments.line.is_some() {
        return Err(Failure::Usage(
            "--at, --cluster and --line are for an archive: name its directory or bucket, not a file".to_owned(),
        ));
    }
    let source: Box<dyn Read> = if arguments.file == Path::new("-") {
        Box::new(stdin().lock())
    } else {
        let file = File::open(&arguments.file).with_context(|| format!("cannot read {}", arguments.file.display()));
        Box::new(file.map_err(unusable)?)
    };
    let restored = write(Origin::Backup(identities.open(source).context("the backup cannot be used")?), dir)?;
    let created = restored.head.created.clone();
    Ok((restored, created, Vec::new()))
}

fn from_bucket(
    location: &str,
    config: Option<&Config>,
    identities: &Identities,
    arguments: &RestoreArgs,
    dir: &Path,
) -> Done {
    let needed = "a bucket needs --config, with the table [backup] of the lost cluster";
    let bucket = backups::bucket(config.ok_or_else(|| Failure::Usage(needed.to_owned()))?, location);
    let bucket = Arc::new(bucket.map_err(|error| Failure::Usage(format!("{error:#}")))?);
    let requests =
        Builder::new_multi_thread().worker_threads(1).enable_all().build().context("cannot start a runtime")?;
    from_archive(&Remote::new(bucket, Arc::new(System::new()), requests.handle().clone()), identities, arguments, dir)
}

fn from_archive(source: &dyn Source, identities: &Identities, arguments: &RestoreArgs, dir: &Path) -> Done {
    let clusters = files::clusters(source).with_context(|| format!("{}: cannot read it", arguments.file.display()))?;
    let cluster = files::choose(&clusters, arguments.cluster.as_deref());
    let cluster = cluster.map_err(|problem| Failure::Usage(format!("{} {problem}", arguments.file.display())))?;
    let open = || {
        Archive::open(Files::new(source, identities, cluster), Choice::Line(arguments.line))
            .context("the archive cannot be used")
    };
    let archive = open()?;
    let clock = archive.clock().context("the archive cannot be used")?;
    let at = arguments.at.map(|at| match at {
        moment::Moment::Position(index) => Moment::Index(index),
        moment::Moment::UnixMs(unix_ms) => Moment::Time(clock.time_ms(unix_ms)),
        moment::Moment::Ago(time) => {
            Moment::Time(clock.time_ms(System::new().unix_ms().saturating_sub(time.as_millis() as u64)))
        }
    });
    let name = |point: Point| format!("{}, position {}", moment::show(clock.unix_ms(point.time_ms)), point.index);
    let offset_ms = |point: Point| clock.unix_ms(point.time_ms).wrapping_sub(point.time_ms).cast_signed();
    let mut notes = Vec::from_iter(archive.forks.iter().map(|files::Tip { line, end, .. }| {
        format!(
            "The cluster was rolled back. Another of its histories ends at {}. To restore that one, give --line {line}",
            name(*end)
        )
    }));
    if archive.may_be_abandoned {
        notes
            .push("A rollback may have abandoned this history: a later one overlaps it, and cannot be read".to_owned());
    }
    let earlier = at
        .map(|at| open().map(|rest| Earlier { at, rest: rest.into(), accepts_gap: arguments.accept_gap }))
        .transpose()?;
    let restored = write(Origin::Archive(archive.into(), earlier, &offset_ms), dir).map_err(|failure| {
        let Failure::Other(error) = failure else { return failure };
        let gap = error.downcast_ref::<Gap>().map(|Gap(cause)| cause);
        let advice = match gap.or(error.downcast_ref::<files::Error>()) {
            Some(cause) if cause.may_pass() => "The archive may be whole: run the same command again".to_owned(),
            Some(_) if gap.is_some() => {
                "API keys that were revoked after that gap would work again. To restore all the same, add --accept-gap, and \
                 then revoke them again"
                    .to_owned()
            }
            Some(cause) if let Some(point) = cause.nearest() => {
                let flag = if matches!(cause, files::Error::Outside { .. }) { "" } else { " --accept-gap" };
                format!("To restore {}, give --at {}{flag}", name(point), point.index)
            }
            _ => return error.into(),
        };
        anyhow!("{error:#}. Nothing was restored. {}", [&[advice], &notes[..]].concat().join(". ")).into()
    })?;
    notes.extend(
        restored
            .passed
            .iter()
            .map(|error| format!("A file was passed over, which does not change the result: {error}")),
    );
    notes.extend(describe(&restored.kept));
    let as_of = name(restored.point);
    Ok((restored, as_of, notes))
}

fn describe(KeptRevocations { narrowed, returned, operators }: &KeptRevocations) -> impl Iterator<Item = String> {
    let notes = [
        ("These tenants keep the secrets, suspensions and narrower rights that they got after that moment", narrowed),
        ("These tenants were deleted or have moved away since. They are suspended until `insic keys resume`", returned),
        ("These operators were deleted since, and stay deleted", operators),
    ];
    notes.into_iter().filter(|(_, names)| !names.is_empty()).map(|(text, names)| format!("{text}: {names:?}"))
}

fn write(origin: Origin<'_>, dir: &Path) -> Result<Restored, Failure> {
    let runtime = Builder::new_current_thread().build().context("cannot start a runtime")?;
    let read_data_dir: ReadDataDir =
        |path| Ok(crate::config::file::read(path).map_err(|error| anyhow::anyhow!("{error}"))?.data_dir);
    for_owner(dir, &[], || Ok(runtime.block_on(make(origin, dir, read_data_dir))?))
}

fn refuse_joiner(dir: &Path) -> anyhow::Result<()> {
    let marker = joiner_marker(dir);
    if !marker.exists() || DataDir::exists(dir) {
        return Ok(());
    }
    Err(anyhow!(
        "{} belongs to a node that joins node1, which would found an empty cluster; nothing was changed. Restore into \
         node1/data. If node1 is lost, remove {} first",
        dir.display(),
        marker.display()
    ))
}
