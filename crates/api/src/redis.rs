//! The bodies of Redis commands over HTTP, in the form of Upstash's REST interface.

use serde::{Deserialize, Serialize};

/// The most commands of one request.
pub const COMMANDS_MAX: usize = 10_000;

/// The name of a command, or one of its arguments.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged, deny_unknown_fields)]
#[non_exhaustive]
pub enum Argument {
    /// Text.
    Text(String),
    /// A whole number, which the command gets in decimal.
    Integer(i64),
    /// A whole number above the range of `Integer`.
    Unsigned(u64),
    /// Any other number, which the command gets in decimal.
    Number(f64),
    /// `true` or `false`, which the command gets as that word.
    Truth(bool),
    /// Any bytes.
    Bytes {
        /// The bytes in base64 (RFC 4648, section 4).
        base64: String,
    },
}

/// A reply as Redis gives it in RESP2.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
#[non_exhaustive]
pub enum Reply {
    /// No value.
    Null,
    /// An integer.
    Integer(i64),
    /// A string. With `Upstash-Encoding: base64` it is in base64, unless the whole reply is `OK`.
    Text(String),
    /// A string that is not UTF-8, without `Upstash-Encoding: base64`.
    Bytes {
        /// The bytes in base64 (RFC 4648, section 4).
        base64: String,
    },
    /// An array.
    Array(Vec<Reply>),
    /// An error inside a script's reply.
    Error {
        /// The message, which begins with the error's code.
        error: String,
    },
}

/// The result of one command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Executed {
    /// The reply.
    Result(Reply),
    /// The message of an error, which begins with its code, such as `ERR` or `WRONGTYPE`.
    Error(String),
}
