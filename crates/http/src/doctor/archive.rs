//! Says in sentences what is wrong with the archive.

use api::{findings::Finding, history::HistoryStatus, operating::Attention};
use service::history::{Health, Timeline};
use state::{Fault, ids::NodeId, query::Reader};
use storage::{View, volume::Balance};

/// The threshold of the alert in `deploy/monitoring`.
const LAG_MS_MAX: u64 = 60_000;

/// `history` is as the answering node sees it, and `clock_ahead_ms` how far the history's time of day is ahead of that node's.
pub(super) fn problems(
    history: Option<&HistoryStatus>,
    clock_ahead_ms: u64,
    nodes: &[(NodeId, Health)],
) -> Vec<Attention> {
    let mut problems = Vec::new();
    let mut add = |finding: Finding, message| problems.push(finding.saying(message));
    if let Some(history) = history {
        if history.lag_ms > LAG_MS_MAX {
            add(
                Finding::ArchiveFailing,
                format!(
                    "The writes of the last {} s are not archived. A lost site would lose them.",
                    history.lag_ms / 1_000
                ),
            );
        }
        for pair in history.windows.windows(2) {
            add(
                Finding::ArchiveIncomplete,
                format!("The history has a gap from {} to {}.", pair[0].to.time, pair[1].from.time),
            );
        }
        if clock_ahead_ms > LAG_MS_MAX {
            let seconds = clock_ahead_ms / 1_000;
            add(
                Finding::ClockWrong,
                format!(
                    "A clock was set back, and the history's time stands still for {seconds} s. Restore by position or with \"ago\"."
                ),
            );
        }
    }
    let is_any_on = nodes.iter().any(|(_, health)| health.is_on);
    for (node, health) in nodes {
        let (finding, predicate) = match health {
            Health { is_on: false, .. } if is_any_on => {
                (Finding::SettingsDiffer, "keeps no history. Give it the table [backup] of the others.".to_owned())
            }
            Health { write_problem: Some(problem), .. } => {
                (Finding::ArchiveFailing, format!("cannot archive the log: {problem}"))
            }
            Health { is_stranger: true, .. } => (
                Finding::ArchiveFailing,
                "does not find the archive at its destination. All nodes must share one directory or bucket."
                    .to_owned(),
            ),
            Health { read_problem: Some(problem), .. } => {
                (Finding::RestoreImpossible, format!("cannot restore a tenant: {problem}"))
            }
            Health { .. } => continue,
        };
        problems.push(finding.saying(format!("Node {node} {predicate}")).at(node));
    }
    problems
}

/// Reports a history in the node's own volume, beside which that has no space to restore the largest tenant.
pub(super) fn no_space_to_undo(state: &Reader<impl View>, volume: &Balance) -> Result<Option<Attention>, Fault> {
    let bytes_max = volume.restorable();
    if volume.history == 0 || volume.stored <= bytes_max || state.newest_base()?.is_none() {
        return Ok(None);
    }
    let sizes = state.entities(0, u32::MAX)?.into_iter().map(|tenant| Ok(state.usage(tenant.scope)?.bytes));
    let largest = sizes.collect::<Result<Vec<_>, Fault>>()?.into_iter().max().filter(|bytes| *bytes > bytes_max);
    Ok(largest.map(|bytes| {
        let (mib, mib_max) = (bytes >> 20, bytes_max >> 20);
        Finding::NoUndo.saying(format!(
            "A flush cannot be undone: a tenant has {mib} MiB, and the volume has space to restore {mib_max} MiB."
        ))
    }))
}

/// For a node that keeps a history: reports that it has no window because the answering node's backup has failed.
pub(super) fn no_undo(history: Option<&HistoryStatus>, failure: Option<&str>) -> Option<Attention> {
    let failure = failure.filter(|_| history.is_none_or(|history| history.windows.is_empty()))?;
    Some(Finding::NoUndo.saying(format!("There is no undo, because the history has no backup: {failure}.")))
}

/// Reports the files that the answering node has found to be lost.
pub(super) fn losses(node: NodeId, timeline: Option<&Timeline>) -> Option<Attention> {
    let (is_error, consequence) = match timeline.filter(|timeline| timeline.has_losses)?.windows.last() {
        Some(newest) if newest.to.is_none() => (false, "The history shows what can still be restored"),
        _ => (true, "The present cannot be restored until a new backup is stored"),
    };
    let message =
        format!("Node {node} finds files of the archive missing or damaged; its log names them. {consequence}.");
    Some(Finding::ArchiveIncomplete.saying(message).at(&node).error_if(is_error))
}
