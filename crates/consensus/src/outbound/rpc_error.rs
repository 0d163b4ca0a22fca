//! Converts wire errors into openraft's error types.

use openraft::errors::{NetworkError, RPCError, Unreachable};

use crate::{transport::wire::WireError, types::TypeConfig};

/// Builds the error for a message that the peer may have received.
pub(super) fn broken(reason: impl ToString) -> NetworkError<TypeConfig> {
    NetworkError::from_string(reason)
}

/// Converts a wire error. openraft backs off after `Unreachable` before it retries.
pub(super) fn rpc_error(error: WireError) -> RPCError<TypeConfig> {
    match error {
        WireError::Unreachable(_) | WireError::Refused(_) => Unreachable::from_string(error.to_string()).into(),
        WireError::Broken(_) => broken(error.to_string()).into(),
    }
}
