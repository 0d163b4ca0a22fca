//! The question that precedes a change which cannot be undone.

use std::io::{self, IsTerminal};

use clap::Args;

use crate::output::Output;

/// The option that skips the question.
#[derive(Args)]
pub(crate) struct Confirmation {
    /// Do not ask for confirmation. Nothing is asked unless standard input is a terminal
    #[arg(long, short)]
    yes: bool,
}

impl Confirmation {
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
