//! Stores the committed log at the destination, in pieces.
//!
//! 1. Every node looks for the oldest change after the index that the state says is archived (`backlog`).
//! 2. When that change is a few seconds old, the leader stores all entries from that index on as one piece, and then commits the new index.
//! 3. If the index stands still for longer, any follower that has the entries does so. That covers a leader that came by a snapshot
//!    or cannot reach the destination. Pieces may overlap then, and hold the same entries.
//! 4. If nobody does although the destination works, the entries are lost. The leader opens a new span, for which the schedule makes
//!    a backup.
//! 5. A *stranger* is a node whose destination lacks the newest piece. It leaves the work to the others for a while, and then goes on where it is.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use anyhow::Context;
use backup::{
    Origin,
    piece::{self, BYTES_MAX, Head},
};
use consensus::{Rest, env, log::LocalLog as _};
use state::{
    apply::Entry,
    history::{History, LineId, Piece, Step},
};
use tokio::time::{Instant, sleep};

use crate::{
    activity,
    backlog::{Backlog, Scan},
    cause,
    keeper::Keeper,
    line, mount,
    probe::Probe,
};

/// The age of a change at which it is archived.
const DELAY_MS: u64 = 3_000;
/// How long the index must stand still before a follower archives.
const FOLLOWER_WAIT: Duration = Duration::from_secs(10);
/// How long the leader leaves the followers to store entries that it lacks.
const GAP_WAIT: Duration = Duration::from_secs(30);
/// The pause after a failure, and between two proofs that the destination works.
const RETRY: Duration = Duration::from_secs(2);
/// So many entries are archived even if none is a change, because the log keeps them until then.
const QUIET_ENTRIES_MAX: u64 = 100_000;
/// The most pieces that are stored and wait for their note.
const UNNOTED_MAX: usize = 16;

pub(crate) async fn run(keeper: Arc<Keeper>) {
    let mut archiver = Archiver {
        keeper: &keeper,
        probe: Probe::default(),
        scan: Scan::default(),
        unnoted: VecDeque::new(),
        archived: 0,
        waiting_since: Instant::now(),
        works_since: None,
        has_sealed: false,
    };
    let mut timer = keeper.timer();
    loop {
        let result = archiver.step().await;
        let problem = result.as_ref().err().map(cause::describe);
        if let Some(reason) = &problem {
            archiver.works_since = None;
            if keeper.backups.health.lock().write_problem.is_none() {
                tracing::error!(reason, "cannot archive the log; trying again");
            }
        }
        keeper.backups.health.lock().write_problem = problem;
        match result {
            Ok(true) => tokio::task::yield_now().await,
            Ok(false) => {
                timer.wait(Rest::Second.only_if(archiver.scan.is_quiet() && archiver.unnoted.is_empty())).await
            }
            Err(_) => sleep(RETRY).await,
        }
    }
}

struct Archiver<'a> {
    keeper: &'a Keeper,
    probe: Probe,
    scan: Scan,
    /// Pieces whose note is not committed yet, as on a full disk.
    unnoted: VecDeque<(Piece, Step)>,
    /// The archived index, as far as other nodes' work has changed it.
    archived: u64,
    /// Since when a change has waited without such progress.
    waiting_since: Instant,
    /// Since when the destination has worked for a leader that cannot continue the span.
    works_since: Option<Instant>,
    /// Whether this node has logged a change since it became a stranger.
    has_sealed: bool,
}

impl Archiver<'_> {
    /// Returns whether it has stored a piece, after which another may be due at once.
    async fn step(&mut self) -> anyhow::Result<bool> {
        let keeper = self.keeper;
        self.note_pieces().await;
        let Some(history) = keeper.values.local().history()? else { return Ok(false) };
        let unnoted = self.unnoted.back().map_or(0, |(piece, _)| piece.last);
        keeper.unnoted.store(unnoted, Relaxed);
        let first = 1 + unnoted.max(history.archived());
        let backlog = self.scan.backlog(keeper, first).await?;
        if history.archived() > self.archived || matches!(backlog, Backlog::Quiet(_)) {
            (self.archived, self.waiting_since, self.works_since) = (history.archived(), Instant::now(), None);
        }
        let is_due = self.is_due(first, backlog);
        self.probe.look(keeper, history.piece, is_due).await;
        let is_stranger = keeper.backups.health.lock().is_stranger;
        // An idle cluster needs a change to replace a newest piece that is lost.
        self.has_sealed =
            is_stranger && (self.has_sealed || (keeper.is_leader() && keeper.note(Step::Seal).await.is_ok()));
        if !is_due {
            return Ok(false);
        }
        mount::check(keeper).await?;
        if backlog == Backlog::Purged {
            return self.open_span(&history, first).await;
        }
        if is_stranger && !self.goes_on_as_stranger() {
            sleep(RETRY).await;
            return Ok(false);
        }
        let stored = self.store(&history, first, false).await?;
        Ok(stored.map(|stored| self.unnoted.push_back(stored)).is_some())
    }

    fn is_due(&self, first: u64, backlog: Backlog) -> bool {
        let Keeper { values, awaited, settled, .. } = self.keeper;
        // The log keeps only so much for the archive.
        let is_long = || self.keeper.log.tail_start(self.keeper.volume.balance().kept_log() / 4) > first;
        let is_ripe = match backlog {
            Backlog::Quiet(index) => {
                settled.fetch_max(index, Relaxed);
                return self.keeper.is_leader() && index >= first + QUIET_ENTRIES_MAX;
            }
            Backlog::Change(time_ms) => {
                time_ms + DELAY_MS <= values.now_ms()
                    || awaited.load(Relaxed) >= first
                    || values.is_disk_full()
                    || is_long()
            }
            Backlog::Purged => true,
        };
        is_ripe
            && self.unnoted.len() < UNNOTED_MAX
            && (self.keeper.is_leader() || self.waiting_since.elapsed() > FOLLOWER_WAIT)
    }

    /// Whether this node stores pieces although its destination lacks the newest one. The leader does once no follower can be expected to.
    fn goes_on_as_stranger(&self) -> bool {
        let has_waited = self.waiting_since.elapsed() >= GAP_WAIT || self.keeper.values.members().members.len() == 1;
        self.keeper.is_leader() && has_waited
    }

    /// Goes on after a gap, once no follower can be expected to close it.
    async fn open_span(&mut self, history: &History, first: u64) -> anyhow::Result<bool> {
        let values = &self.keeper.values;
        if !self.keeper.is_leader() || !self.unnoted.is_empty() {
            return Ok(false);
        }
        let Some(stored) = self.store(history, first.max(values.status().applied_index), true).await? else {
            return Ok(false);
        };
        let has_waited = self.works_since.get_or_insert_with(Instant::now).elapsed() >= GAP_WAIT;
        if has_waited || values.members().members.len() == 1 {
            tracing::error!(
                after = history.archived(),
                before = stored.0.first,
                "the history has a gap, and goes on from a new backup"
            );
            self.unnoted.push_back(stored);
        } else {
            sleep(RETRY).await;
        }
        Ok(!self.unnoted.is_empty())
    }

    /// Stores the entries from `first` on. Returns the piece and its note, or `None` if the log has dropped them meanwhile, or this process has
    /// no line yet.
    async fn store(&self, history: &History, first: u64, opens_span: bool) -> anyhow::Result<Option<(Piece, Step)>> {
        let Keeper { settings, backups, values, names, .. } = self.keeper;
        let state = values.local();
        let (applied, line) = (state.applied()?, state.lineage()?.current());
        if !line::may_store(self.keeper, &applied) {
            return Ok(None);
        }
        let entries = self.entries(first, applied.point().index).await?;
        let Some(last) = entries.last().map(|entry| entry.position.index) else { return Ok(None) };
        let is_whole = last == applied.point().index;
        let times = entries.iter().filter_map(|entry| Some(entry.batch()?.time_unix_ms));
        let last_ms = if is_whole { applied.time_unix_ms } else { times.max().unwrap_or(0) };
        let mut head = Head {
            cluster_id: backups.cluster_id.to_string(),
            first,
            last,
            state_hash: is_whole
                .then_some(applied.state_hash)
                .or_else(|| values.hash_at(last))
                .map(|it| it.to_string()),
            opens_span: opens_span || history.piece.is_none(),
            clock: history.clock.clone(),
            origin: None,
        };
        let recipients = self.keeper.recipients()?;
        let is_encrypted = !recipients.is_empty();
        let encode = move || {
            head.origin = Origin::of(&state)?;
            let activity = activity::of(&entries, &head.clock, &state)?;
            drop(state);
            anyhow::Ok((piece::encode(&head, &entries, &recipients)?, activity))
        };
        let (file, activity) = env::blocking(self.keeper.env(), encode).await?;

        let piece = Piece { first, last, last_ms, bytes: file.len() as u64, opens_span, is_encrypted };
        settings.destination.put(&names.piece(line, (first, last), is_encrypted), file.into()).await?;
        let note = match line {
            LineId::NONE => Step::Archived(piece, activity),
            line => Step::ArchivedIn(line, mount::own(self.keeper), piece, activity),
        };
        Ok(Some((piece, note)))
    }

    async fn entries(&self, first: u64, last: u64) -> anyhow::Result<Vec<Entry>> {
        let (Keeper { values, log, .. }, mut entries, mut bytes) = (self.keeper, Vec::<Entry>::new(), 0);
        let mut next = first;
        while next <= last && bytes < BYTES_MAX.min(self.keeper.scratch.buffer_bytes) {
            let read = values.applied_entries(log, next..last + 1).await.context("cannot read the log")?;
            let Some(read) = read.filter(|read| !read.is_empty()) else { break };
            for entry in read {
                let commands = entry.batch().map_or(&[][..], |batch| &batch.commands);
                (next, bytes) =
                    (next + 1, bytes + size_of::<Entry>() + commands.iter().map(|it| it.weight_bytes()).sum::<usize>());
                entries.push(entry);
            }
        }
        Ok(entries)
    }

    /// Commits the notes of stored pieces. After a refusal, the next piece begins where the state says.
    async fn note_pieces(&mut self) {
        while let Some((piece, step)) = self.unnoted.front() {
            match self.keeper.note(step.clone()).await {
                Ok(Ok(_)) => self.archived = piece.last,
                Ok(Err(_)) => self.unnoted.clear(),
                Err(_) => return,
            }
            self.unnoted.pop_front();
            // A follower learns the outcome before it has applied the note.
            drop(self.keeper.values.read(self.keeper.deadline()).await);
        }
    }
}
