//! Compares the destination's listing with the files that the state remembers, because a lifecycle rule or a person may have deleted some.
//!
//! Each node does so from time to time, and at once when it has a reason. The result stays on the node, so files that come back count again.

use std::{sync::Arc, time::Duration};

use backup::{archive::Files, names::Listed};
use consensus::{Rest, env};
use state::{
    history::{Base, History, Point},
    restore::{Job, Stage},
};
use tokio::time::Instant;

use crate::keeper::Keeper;

/// The pause between two listings grows with the archive, so that a bucket gets about one request in twenty seconds.
const INTERVAL: Duration = Duration::from_secs(20);
const INTERVAL_PER_PIECE: Duration = Duration::from_millis(20);

pub(crate) async fn run(keeper: Arc<Keeper>) {
    let (mut timer, mut seen, mut due_at) = (keeper.timer(), None, Instant::now());
    loop {
        timer.wait(Rest::Second).await;
        let Ok(reasons) = Reasons::of(&keeper) else { continue };
        if seen.replace(reasons) == Some(reasons) && Instant::now() < due_at {
            continue;
        }
        // A destination that cannot be listed has lost nothing for that. The archiver and the probe report it.
        let pieces = take(&keeper).await.unwrap_or(0);
        due_at = Instant::now() + INTERVAL + INTERVAL_PER_PIECE * pieces as u32;
    }
}

/// A change of any of these is a reason to list the destination.
#[derive(Clone, Copy, PartialEq)]
struct Reasons {
    is_stranger: bool,
    damaged_files: usize,
    failed_restore: Option<u64>,
}

impl Reasons {
    fn of(keeper: &Keeper) -> anyhow::Result<Self> {
        let state = keeper.values.local();
        Ok(Self {
            failed_restore: state.jobs()?.iter().filter(|job| matches!(job.stage, Stage::Failed(_))).map(Job::id).max(),
            damaged_files: keeper.damaged.lock().len(),
            is_stranger: keeper.backups.health.lock().is_stranger,
        })
    }
}

/// Renews the node's inventory. Returns the number of pieces at the destination.
pub(crate) async fn take(keeper: &Keeper) -> anyhow::Result<usize> {
    let Keeper { settings, names, values, backups, damaged, .. } = keeper;
    // The state is read before the listing, so each file that it knows was stored by then.
    let (history, bases, lineage) = {
        let state = values.local();
        (state.history()?, state.bases()?, state.lineage()?)
    };
    let (Some(history), Some(newest)) = (history, bases.last()) else { return Ok(0) };
    let stored = settings.destination.list(names.stem(), "").await?;
    let mut pieces = names.pieces(settings.destination.list(&names.log(), "").await?);
    // Meanwhile a line may have begun, and retention may have moved the window.
    let (now, oldest) =
        (values.local().lineage()?, values.local().bases()?.first().map_or(u64::MAX, |it| it.point.index));
    let (count, damaged, based_in) = (pieces.len(), damaged.lock().clone(), now.at(newest.point.index));
    let is_forked = pieces.iter().any(|piece| Some(piece.line) >= based_in && !now.includes(piece.line, piece.last));
    pieces.retain(|piece| lineage.uses_piece(piece.line, piece.last) && !damaged.contains(&piece.name));

    let (known, mut holes) = (backups.inventory.lock().clone(), Vec::new());
    for (after, last) in holes_in(&history, oldest, &pieces) {
        let before = match known.holes.iter().find(|(before, _)| before.index == after) {
            Some((before, _)) => *before,
            None => {
                tracing::error!(first = after + 1, last, "pieces of the archive are missing or damaged");
                let from = holes.last().map_or(0, |(_, last)| *last);
                point_at(keeper, after, bases.iter().rfind(|it| (from..=after).contains(&it.point.index)), &pieces)
                    .await
            }
        };
        holes.push((before, last));
    }
    let needed = bases.into_iter().filter(|base| base.point.index >= oldest).map(|base| base.name);
    let lost = Vec::from_iter(needed.filter(|name| !stored.contains(name) || damaged.contains(name)));
    for name in lost.iter().filter(|name| !known.lost_bases.contains(name)) {
        tracing::error!(name, "a backup of the archive is missing or damaged");
    }
    let mut inventory = backups.inventory.lock();
    (inventory.lost_bases, inventory.holes, inventory.is_forked) = (lost, holes, is_forked);
    Ok(count)
}

/// The archived ranges after `oldest` that no piece has. Each is the index before it, and its last index.
fn holes_in(history: &History, oldest: u64, pieces: &[Listed]) -> Vec<(u64, u64)> {
    let (mut ranges, mut holes) =
        (Vec::from_iter(pieces.iter().map(|piece| (piece.first - 1, piece.last))), Vec::new());
    ranges.sort_unstable();
    let (mut ranges, mut reached) = (ranges.into_iter().peekable(), oldest);
    for span in history.ended.iter().chain([&history.span]) {
        reached = reached.max(span.after);
        while reached < span.last.index {
            let (after, last) = ranges.next_if(|(after, _)| *after < span.last.index).unwrap_or((span.last.index, 0));
            holes.extend((after > reached).then_some((reached, after)));
            reached = reached.max(after).max(last);
        }
    }
    holes
}

/// The state at the end of the window that `base` opens. Its time is that of `base` if the last piece cannot be read.
async fn point_at(keeper: &Keeper, index: u64, base: Option<&Base>, pieces: &[Listed]) -> Point {
    let point = Point { index, time_ms: base.map_or(0, |base| base.point.time_ms) };
    let piece = base.and_then(|_| pieces.iter().find(|piece| piece.last == index)).cloned();
    let (Some(piece), Ok(identities)) = (piece, keeper.identities()) else { return point };
    let (source, cluster_id) = (keeper.source(), keeper.backups.cluster_id.to_string());
    let end = env::background(keeper.env(), move || Files::new(&source, &identities, &cluster_id).end_of(&piece)).await;
    end.ok().filter(|end| end.time_ms > point.time_ms).unwrap_or(point)
}

#[cfg(test)]
mod tests {
    use state::history::{Clock, Span};

    use super::*;

    #[test]
    fn a_hole_is_an_archived_range_of_the_window_without_a_piece() {
        let span = |after, index| Span { after, last: Point { index, time_ms: 0 } };
        let (span, ended) = (span(30, 50), vec![span(0, 20)]);
        let history = History { window_ms: 0, span, ended, piece: None, log_bytes: 0, clock: Clock::new(0) };
        let holes = |ranges: &[(u64, u64)]| {
            let listed =
                |&(first, last): &(u64, u64)| Listed { first, last, line: Default::default(), name: String::new() };
            holes_in(&history, 5, &Vec::from_iter(ranges.iter().map(listed)))
        };
        assert_eq!(holes(&[(4, 12), (10, 20), (31, 55)]), []);
        assert_eq!(holes(&[(8, 12), (31, 35), (41, 45)]), [(5, 7), (12, 20), (35, 40), (45, 50)]);
        assert_eq!(holes(&[]), [(5, 20), (30, 50)]);
    }
}
