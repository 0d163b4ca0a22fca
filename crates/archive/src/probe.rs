//! Finds out whether this node shares the cluster's destination, and whether it can read the archive.

use std::{io::ErrorKind, time::Duration};

use state::history::Piece;
use tokio::time::Instant;

use crate::{cause, destination::kind_of, keeper::Keeper};

/// How long a result stands, unless the node is about to store a piece.
const INTERVAL: Duration = Duration::from_secs(10);
/// Credentials that may only write are not asked to read more often than this.
const DENIED_INTERVAL: Duration = Duration::from_secs(60);

const NO_IDENTITY: &str = "the archive is encrypted, and `backup_identity_file` is not set";
const OTHER_IDENTITY: &str = "`backup_identity_file` has the key of none of `backup_recipients`";

/// The last look at the newest piece.
#[derive(Default)]
pub(crate) struct Probe {
    at: Option<Instant>,
    /// The piece that it has found.
    found: Option<Piece>,
    /// The piece that it has not found.
    missed: Option<Piece>,
    is_denied: bool,
    may_list: bool,
}

impl Probe {
    /// Looks for the newest piece if that is due, and notes the result in the node's health.
    pub(crate) async fn look(&mut self, keeper: &Keeper, piece: Option<Piece>, is_storing: bool) {
        let interval = if self.is_denied { DENIED_INTERVAL } else { INTERVAL };
        let is_stale = self.at.is_none_or(|at| at.elapsed() >= interval) && self.found != piece;
        let is_stale = is_stale || self.missed.take_if(|missed| Some(*missed) != piece).is_some();
        let Some(piece) = piece.filter(|_| is_stale || (is_storing && !self.is_denied)) else { return };
        let read = self.read(keeper, piece).await;
        let kind = read.as_ref().err().map(kind_of);
        // An outage says nothing about this node. The archiver reports it, and a restore tries for itself.
        if kind == Some(ErrorKind::Other) {
            self.at = Some(Instant::now());
            return;
        }
        let problem = read.err().map(|error| cause::describe(&error)).or_else(|| identity_problem(keeper, piece));
        (self.at, self.found) = (Some(Instant::now()), problem.is_none().then_some(piece));
        self.missed = (kind == Some(ErrorKind::NotFound)).then_some(piece);
        self.is_denied = kind == Some(ErrorKind::PermissionDenied);
        let mut health = keeper.backups.health.lock();
        (health.is_stranger, health.read_problem) = (kind == Some(ErrorKind::NotFound), problem);
    }

    async fn read(&mut self, keeper: &Keeper, piece: Piece) -> anyhow::Result<()> {
        let (destination, names) = (&keeper.settings.destination, &keeper.names);
        let line = keeper.values.local().lineage()?.of_piece(piece.last);
        if let Some(line) = line {
            drop(destination.read(&names.piece(line, (piece.first, piece.last), piece.is_encrypted)).await?);
        }
        if !self.may_list {
            destination.list(&names.log(), &names.before_pieces_after(piece.last)).await?;
            self.may_list = true;
        }
        Ok(())
    }
}

fn identity_problem(keeper: &Keeper, piece: Piece) -> Option<String> {
    let recipients = &keeper.recipients().ok()?;
    match keeper.identities() {
        Err(error) => Some(cause::describe(&error)),
        Ok(_) if piece.is_encrypted && keeper.settings.identity_file.is_none() => Some(NO_IDENTITY.to_owned()),
        Ok(identities) => (piece.is_encrypted && !recipients.is_empty() && !identities.suits(recipients))
            .then(|| OTHER_IDENTITY.to_owned()),
    }
}
