//! The state that all command groups share.

use crate::input::Stdin;
use crate::output::Output;
use crate::settings::Settings;

/// The settings, input and output of a command.
pub(crate) struct Session {
    pub(crate) settings: Settings,
    pub(crate) stdin: Stdin,
    pub(crate) out: Output,
}
