//! Replays the archive, for the whole state or for one tenant.
//!
//! Tenants share no transaction. So one tenant's past needs only its own rows and commands, and those of the API keys. Such a state
//! is for reading that tenant alone: its hash and its totals mean nothing.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use storage::{Engine, Read};

use super::{Applying, Payload, StateMachine, expire, moves};
use crate::{
    bounds::EXPIRE_KEYS_MAX,
    command::{Batch, Cleanup, Command, Expire},
    history::Point,
    ids::{Position, ScopeId, Slot, Store},
    layout::{self, EntityRow, row},
    moves::{Chunk, Move},
    outcome::{Done, Fault},
    rows::Abort,
    snapshot,
};

/// A committed log entry. The order of variants and fields is the format of the archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its position.
    pub position: Position,
    /// Its content.
    pub content: Content,
}

/// A [`Payload`] that owns its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// See [`Payload::Blank`].
    Blank,
    /// See [`Payload::Membership`].
    Membership(#[serde(with = "serde_bytes")] Vec<u8>),
    /// See [`Payload::Batch`].
    Batch(Arc<Batch>),
}

impl Entry {
    /// The index and the time of the state after it, if it is applied to the state at `before`.
    pub fn point_after(&self, before: Point) -> Point {
        let time_ms = self.batch().map_or(0, |batch| batch.time_unix_ms).max(before.time_ms);
        Point { index: self.position.index, time_ms }
    }

    /// Its commands and their time, if it has any.
    pub fn batch(&self) -> Option<&Batch> {
        if let Content::Batch(batch) = &self.content { Some(batch) } else { None }
    }
}

impl<E: Engine> StateMachine<E> {
    /// As [`StateMachine::install`], without the data of all scopes but one.
    pub fn install_only(
        &mut self,
        scope: ScopeId,
        pieces: impl Iterator<Item = std::io::Result<Vec<u8>>>,
    ) -> Result<(), snapshot::Error> {
        let installed = self.shared.install_if(pieces, |key| row::is_needed_for(scope, key))?;
        self.adopt(installed);
        Ok(())
    }

    /// Removes some of a scope's keys that have expired at `now_ms`, outside the log. Returns whether none is left.
    pub fn expire_past(&mut self, scope: ScopeId, now_ms: u64) -> Result<bool, Fault> {
        let (mut applying, step) = (self.begin(), Expire { scope, slot: Slot::FIRST, keys_max: EXPIRE_KEYS_MAX });
        let is_done = match expire::apply(&mut applying.rows, Store::Values, now_ms, step) {
            Ok(done) => !matches!(done, Done::Expired { done: false, .. }),
            Err(Abort::Refused(_)) => true,
            Err(Abort::Failed(fault)) => return Err(fault),
        };
        applying.commit().map(|_| is_done)
    }
}

impl<E: Engine> Applying<'_, E> {
    /// Applies an archived entry. With `only`, the commands on other scopes' data are skipped.
    pub fn replay(&mut self, Entry { position, content }: &Entry, only: Option<ScopeId>) -> Result<(), Fault> {
        let payload = match (content, only) {
            (Content::Blank, _) => Payload::Blank,
            (Content::Membership(bytes), _) => Payload::Membership(bytes),
            (Content::Batch(batch), None) => Payload::Batch(batch),
            (Content::Batch(batch), Some(scope)) => {
                self.apply(
                    *position,
                    Payload::Batch(&Batch { time_unix_ms: batch.time_unix_ms, commands: Vec::new() }),
                )?;
                // A skipped command ends a run of the scope's writes, as it does when it is applied.
                for run in batch.commands.split(|command| is_foreign(command, scope)).filter(|run| !run.is_empty()) {
                    self.replay_run(run, scope)?;
                }
                return Ok(());
            }
        };
        self.apply(*position, payload).map(drop)
    }

    fn replay_run(&mut self, run: &[Command], scope: ScopeId) -> Result<(), Fault> {
        for commands in run.chunk_by(|one, next| one.writes().is_some() && next.writes().is_some()) {
            match foreign_chunk(self.rows.read(), &commands[0], scope)? {
                Some(chunk) => moves::skip(&mut self.rows, chunk)?,
                None => drop(self.commands(commands)?),
            }
        }
        Ok(())
    }
}

/// Whether a command has no effect on the data and the API keys of `scope`.
fn is_foreign(command: &Command, scope: ScopeId) -> bool {
    let concerned = match command {
        Command::Writes(writes) => writes.scope,
        Command::Flush(flush) | Command::FlushLazily(flush) => flush.scope,
        Command::Expire(step) => step.scope,
        Command::Restore(step) => step.scope,
        Command::Cleanup(
            Cleanup::CloseScope(scope)
            | Cleanup::Finish(scope)
            | Cleanup::Purge { scope, .. }
            | Cleanup::Reap { scope, .. }
            | Cleanup::Rank { scope, .. }
            | Cleanup::CompleteSummaries { scope, .. }
            | Cleanup::ForgetScripts { scope, .. }
            | Cleanup::ForgetLoadedScripts { scope, .. }
            | Cleanup::IndexPending { scope, .. },
        ) => *scope,
        Command::Admin(_) | Command::AdminOnce(_) | Command::RaiseLevel(_) | Command::Move(_) => scope,
        Command::Registry(_)
        | Command::Fence(_)
        | Command::Accessed(_)
        | Command::Evict(_)
        | Command::Reclaim(_)
        | Command::EvictKeys(_)
        | Command::Declare(_)
        | Command::NoteBackup(_)
        | Command::History(_) => return true,
    };
    concerned.owner() != scope
}

/// The command's chunk, if it belongs to another tenant's move. Only the state knows a chunk's scope.
fn foreign_chunk<'a>(read: &impl Read, command: &'a Command, scope: ScopeId) -> Result<Option<&'a Chunk>, Fault> {
    let Command::Move(step) = command else { return Ok(None) };
    let Move::Receive(chunk) = &**step else { return Ok(None) };
    Ok(layout::load::<EntityRow>(read, &row::ENTITY.key(chunk.key))?
        .is_none_or(|it| it.scope != scope)
        .then_some(chunk))
}
