//! `insid restore`: makes the first node of a new cluster from a backup.

use std::{
    fs::File,
    io::{Read, Write, stderr, stdin, stdout},
    path::Path,
};

use anyhow::Context;
use node::{
    data_dir::restore_target::ReadDataDir,
    restore::{Restored, restore as make},
};

use crate::{
    cli::RestoreArgs,
    commands::{Failure, for_owner, recover::instructions, shell::quoted, unusable},
    owner::Owner,
};

/// Restores the backup into the data directory, and prints how to start the node.
pub(crate) fn restore(arguments: &RestoreArgs) -> Result<(), Failure> {
    let dir = std::path::absolute(&arguments.data_dir).context("cannot find the data directory")?;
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
    let said = format!(
        "Restored {} keys, {} bytes and {} API keys of cluster {}, as of {}.\n\n{}",
        totals.keys,
        totals.bytes,
        totals.entities,
        head.cluster_id,
        head.created,
        instructions(&dir, identity)
    );
    stdout().write_all(said.as_bytes()).context("cannot write to standard output")?;
    if Owner::of(&dir).is_some_and(|owner| owner.is_root()) {
        let dir = quoted(&dir.to_string_lossy());
        drop(writeln!(stderr(), "\nThe files belong to root. If another user runs the node: chown -R USER: {dir}"));
    }
    Ok(())
}
