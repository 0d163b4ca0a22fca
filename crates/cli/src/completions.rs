//! `insic completions`.

use clap::Args;
use clap_complete::Shell;

use crate::failure::{Exit, Failure};
use crate::session::Session;

#[derive(Args)]
pub(crate) struct Command {
    /// The shell
    shell: Shell,
}

/// Prints the script that completes `root`, the whole command line.
pub(crate) fn run(command: Command, mut root: clap::Command, session: &mut Session) -> Result<Exit, Failure> {
    // Generate into a buffer, because `clap_complete` panics on a write error.
    let mut script = Vec::new();
    clap_complete::generate(command.shell, &mut root, "insic", &mut script);
    session.out.bytes(&script)?;
    Ok(Exit::Done)
}
