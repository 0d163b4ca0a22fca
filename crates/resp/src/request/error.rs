//! The protocol errors that close a connection. Their texts are those of Redis, because clients and their tests match
//! on them.

/// The client violated the protocol, or exceeded a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The number of arguments is not an integer, or exceeds the limit.
    #[error("Protocol error: invalid multibulk length")]
    InvalidArgCount,
    /// The length of an argument is not an integer, is negative, or exceeds the limit.
    #[error("Protocol error: invalid bulk length")]
    InvalidArgLength,
    /// An argument begins with another byte than `$`.
    #[error("Protocol error: expected '$', got '{}'", char::from(*.0))]
    ExpectedArg(u8),
    /// Too many arguments for a client that has not authenticated.
    #[error("Protocol error: unauthenticated multibulk length")]
    UnauthenticatedArgCount,
    /// Too long an argument for a client that has not authenticated.
    #[error("Protocol error: unauthenticated bulk length")]
    UnauthenticatedArgLength,
    /// The line with the number of arguments is too long.
    #[error("Protocol error: too big mbulk count string")]
    ArgCountTooLong,
    /// The line with an argument's length is too long.
    #[error("Protocol error: too big bulk count string")]
    ArgLengthTooLong,
    /// An inline command is too long.
    #[error("Protocol error: too big inline request")]
    InlineTooLong,
    /// An inline command has an unclosed quote, or a closing quote that is followed by something other than whitespace.
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
}
