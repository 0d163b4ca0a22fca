//! `insid restore`: makes the first node of a new cluster from a backup.

use std::{
    fs::File,
    io::{Read, Write, stderr, stdin, stdout},
    path::Path,
};

use anyhow::{Context, anyhow};
use node::{
    data_dir::{DataDir, identity::is_recovered, restore_target::ReadDataDir},
    restore::{Restored, restore as make},
};

use crate::{
    cli::RestoreArgs,
    commands::{Failure, for_owner, recover::instructions, shell::quoted, unusable},
    owner::Owner,
    server::joiner_marker,
};

/// Restores the backup into the data directory, and prints how to start the node.
pub(crate) fn restore(arguments: &RestoreArgs) -> Result<(), Failure> {
    let dir = std::path::absolute(&arguments.data_dir).context("cannot find the data directory")?;
    refuse_joiner(&dir)?;
    let source: Box<dyn Read> = if arguments.file == Path::new("-") {
        Box::new(stdin().lock())
    } else {
        let file = File::open(&arguments.file).with_context(|| format!("cannot read {}", arguments.file.display()));
        Box::new(file.map_err(unusable)?)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().build().context("cannot start a runtime")?;
    let read_data_dir: ReadDataDir =
        |path| Ok(crate::config::file::read(path).map_err(|error| anyhow::anyhow!("{error}"))?.data_dir);
    let Restored { head, totals, identity } =
        for_owner(&dir, &[], || Ok(runtime.block_on(make(source, &dir, read_data_dir))?))?;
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
        "Restored {} keys, {} bytes and {} API keys of cluster {}, as of {}.\n\n{next_steps}",
        totals.keys, totals.bytes, totals.entities, head.cluster_id, head.created,
    );
    stdout().write_all(said.as_bytes()).context("cannot write to standard output")?;
    if Owner::of(&dir).is_some_and(|owner| owner.is_root()) {
        let dir = quoted(&dir.to_string_lossy());
        drop(writeln!(stderr(), "\nThe files belong to root. If another user runs the node: chown -R USER: {dir}"));
    }
    Ok(())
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
