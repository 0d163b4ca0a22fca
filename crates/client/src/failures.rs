//! Chooses the error that a call reports when several nodes have failed.
//!
//! 1. A node that refers the client to its tenant's new cluster has not failed. Once there is such a *referral*, only
//!    the failures of that cluster's nodes count.
//! 2. A node's response says more than another node's silence.
//! 3. If no node was reached, the error has the cause for each. One stopped node must not hide that the others'
//!    certificates are not trusted.

use crate::error::Error;

/// The failure of one try at one node.
#[derive(Clone)]
pub(crate) struct Failure {
    pub(crate) error: Error,
    /// The targets of a referral. They are not in [`Error`], which cannot gain a field without breaking programs.
    moved_to: Option<Vec<String>>,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { error, moved_to: None }
    }
}

/// The failure of a node whose tenant has moved to `targets`, which the client knows. The node is skipped like one that
/// is down.
pub(crate) fn referral(node: String, targets: &[String]) -> Failure {
    let reason = format!("the API key has moved to {}", targets.join(", "));
    Failure { error: Error::Unreachable { node, reason }, moved_to: Some(targets.to_vec()) }
}

/// The latest failure of each node during one call, oldest first.
#[derive(Default)]
pub(crate) struct Failures(Vec<(String, Failure)>);

impl Failures {
    /// Records the failure, and returns its error.
    pub(crate) fn record(&mut self, node: String, failure: Failure) -> Error {
        self.0.retain(|(earlier, _)| *earlier != node);
        self.0.push((node, failure.clone()));
        failure.error
    }

    /// The error to report for a call that gives up with `last`.
    pub(crate) fn explain(&self, last: Error) -> Error {
        let moved = self.0.iter().find_map(|(source, failure)| Some((source, failure.moved_to.as_ref()?)));
        if !last.is_retry_safe() || (moved.is_none() && !matches!(last, Error::Unreachable { .. })) {
            return last;
        }
        let counts = |node: &String| moved.is_none_or(|(_, targets)| targets.contains(node));
        let mut causes = Vec::new();
        for (_, Failure { error, .. }) in self.0.iter().rev().filter(|(node, _)| counts(node)) {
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
