//! The question that precedes a change which cannot be undone.
//!
//! A command that has asked since its first release asks on any terminal, because scripts may rely on that safeguard. A
//! command that gained its question later asks only [if it was typed](Confirmation::if_typed).

use std::fs;
use std::io::{self, IsTerminal};

use clap::Args;
use terminal::environment;

use crate::output::Output;

/// The option that skips the question.
#[derive(Args)]
pub(crate) struct Confirmation {
    /// Do not ask for confirmation. Nothing is asked unless standard input is a terminal
    #[arg(long, short)]
    yes: bool,
}

impl Confirmation {
    /// Skips the question unless a person has typed the command itself, without `--json`. A terminal as standard input does
    /// not prove that, because a script inherits the terminal that it was started from.
    pub(crate) fn if_typed(&self, out: &Output) -> Self {
        Self { yes: self.yes || out.json || !was_typed() }
    }

    /// Whether the option was given.
    pub(crate) fn is_given(&self) -> bool {
        self.yes
    }

    /// Whether [`Confirmation::ask`] will ask the user.
    pub(crate) fn is_needed(&self) -> bool {
        !self.yes && io::stdin().is_terminal()
    }

    /// Asks `question` if that is needed, and returns whether the command may go on.
    pub(crate) fn ask(&self, question: &str, out: &mut Output) -> io::Result<bool> {
        if !self.is_needed() {
            return Ok(true);
        }
        out.notice(&format!("{question} Type yes to continue:"))?;
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        let is_confirmed = answer.trim().eq_ignore_ascii_case("yes");
        if !is_confirmed {
            out.notice("the answer was not `yes`; nothing was changed")?;
        }
        Ok(is_confirmed)
    }
}

/// Whether an interactive shell has started this program as a job. A script's commands share the script's process group.
fn was_typed() -> bool {
    platform::process::leads_group() && is_child_of_prompt().unwrap_or(false)
}

/// Whether the parent is an interactive shell that has started this very program. `None` means no.
fn is_child_of_prompt() -> Option<bool> {
    let shell = platform::interactive_shell(std::os::unix::process::parent_id())?;
    if !matches!(shell.as_str(), "bash" | "zsh") {
        return Some(true);
    }
    // A script that ends with `exec insic` hands over its job. These shells export the program that they started as `_`.
    Some(fs::canonicalize(environment("_")?).ok()? == std::env::current_exe().and_then(fs::canonicalize).ok()?)
}
