//! Chooses the error that a call reports when several nodes have failed.
//!
//! 1. A node that refers the client to its tenant's new cluster has not failed. Once there is such a *referral*, only
//!    the failures of that cluster's nodes count.
//! 2. A node's response says more than another node's silence.
//! 3. If no node was reached, the error has the cause for each. One stopped node must not hide that the others'
//!    certificates are not trusted.

use crate::error::Error;

const MOVED_TO: &str = "the API key has moved to ";

/// The error of a node whose tenant has moved to `targets`, which the client knows. The node is skipped like one that is
/// down. The targets travel in the text, because [`Error`] cannot gain a field without breaking programs.
pub(crate) fn referral(node: String, targets: &[String]) -> Error {
    Error::Unreachable { node, reason: format!("{MOVED_TO}{}", targets.join(", ")) }
}

fn targets(error: &Error) -> Option<&str> {
    if let Error::Unreachable { reason, .. } = error { reason.strip_prefix(MOVED_TO) } else { None }
}

/// The latest failure of each node during one call, oldest first.
#[derive(Default)]
pub(crate) struct Failures(Vec<(String, Error)>);

impl Failures {
    pub(crate) fn record(&mut self, node: String, error: &Error) {
        self.0.retain(|(earlier, _)| *earlier != node);
        self.0.push((node, error.clone()));
    }

    /// The error to report for a call that gives up with `last`.
    pub(crate) fn explain(&self, last: Error) -> Error {
        let moved = self.0.iter().find_map(|(source, error)| Some((source, targets(error)?)));
        if !last.is_retry_safe() || (moved.is_none() && !matches!(last, Error::Unreachable { .. })) {
            return last;
        }
        let counts = |node: &str| moved.is_none_or(|(_, targets)| targets.split(", ").any(|target| target == node));
        let mut causes = Vec::new();
        for (_, error) in self.0.iter().rev().filter(|(node, _)| counts(node)) {
            let Error::Unreachable { node, reason } = error else { return error.clone() };
            causes.push((node, reason));
        }
        let Some(((node, reason), others)) = causes.split_first() else { return last };
        let mut reasons = vec![(*reason).clone()];
        reasons.extend(others.iter().map(|(node, reason)| format!("{node}: {reason}")));
        reasons.extend(moved.map(|(source, _)| format!("the API key has moved there from {source}")));
        Error::Unreachable { node: (*node).clone(), reason: reasons.join("; ") }
    }
}
