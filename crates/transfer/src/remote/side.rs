//! The two sides of a copy, and the next step after each refusal by one.

use std::fmt;

use insidb_client::Reply;
use resp::cause::Cause;
use terminal::failure::Failure;

use crate::reply::{cause, complaint};

const PASSWORD_HINT: &str = "check the user in the URL, and the password in the URL or in REDISCLI_AUTH";

/// A server's part in a copy. It shows as the word in messages and options.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Side {
    #[default]
    Source,
    Target,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Source { "source" } else { "target" })
    }
}

impl Side {
    /// The failure for an error reply, or for a reply of the wrong form.
    pub(crate) fn refused(self, asked: &str, reply: &Reply) -> Failure {
        let cause = cause(reply);
        let hint = match (self, cause) {
            _ if asked == "AUTH" || cause == Some(Cause::NoAuth) => PASSWORD_HINT,
            (Self::Source, Some(Cause::NotPermitted)) => {
                "the user needs `~* +@read +select +info`, or a narrower pattern of keys together with --match"
            }
            (Self::Target, Some(Cause::NotPermitted)) => {
                "the user needs `~* +@read +@write +@transaction +select +info`"
            }
            (Self::Source, Some(Cause::WrongType)) => {
                "a key changed its type during the import. Stop the writers, and import again"
            }
            (Self::Source, Some(Cause::Redirected)) => "import again when the cluster no longer moves slots",
            (Self::Target, Some(Cause::Replica)) => "name the primary in the URL",
            (Self::Target, Some(Cause::MemoryFull | Cause::Quota | Cause::TooManyMembers)) => {
                "raise the target's maxmemory, and export again with --overwrite"
            }
            _ if asked == "SELECT" => {
                "check the number of the database in the URL, and the server's setting `databases`"
            }
            (Self::Source, _) => "the source must be a Redis or Valkey server of version 6 or later that is ready",
            (Self::Target, Some(Cause::ValueTooLarge)) => {
                "raise the target's proto-max-bulk-len, and export again with --overwrite"
            }
            (Self::Target, _) => "the target must be a server that is ready, and no node of a Redis Cluster",
        };
        let message = format!("the {self} refuses {asked}: {}", complaint(reply));
        match cause {
            Some(Cause::Loading | Cause::Busy) => Failure::NotReady(message, hint),
            _ => Failure::refused(message, hint),
        }
    }
}
