//! The failures for a file that cannot be read, and the findings in one that can.

use terminal::failure::Failure;

pub(super) const FORMAT_HINT: &str = "import JSON lines as `insic export` writes them, a CSV file whose header names the columns key and value, \
    or the output of `etcdctl get -w json` or `consul kv export`";

/// A part of a file that was skipped, or that may have been meant differently.
pub(crate) struct Finding {
    pub(crate) text: String,
    /// Whether data was left out.
    pub(crate) is_loss: bool,
}

pub(super) fn refused(line: u64, cause: impl std::fmt::Display, hint: &str) -> Failure {
    Failure::usage(format!("line {line}: {cause}"), hint)
}

pub(super) fn unreadable(error: std::io::Error) -> Failure {
    Failure::usage(format!("the file cannot be read: {error}"), "check the path, and that the file is whole")
}

/// A parser's message without its position, which counts from the start of one object.
pub(super) fn cause(error: &serde_json::Error) -> String {
    let message = error.to_string();
    message.rsplit_once(" at line ").map_or(&*message, |(cause, _)| cause).to_owned()
}
