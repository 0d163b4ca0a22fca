//! Test members whose log and store are on simulated disks, so that they can crash, stall and restart.

#![allow(clippy::unwrap_used, dead_code, unreachable_pub, missing_docs)]

use std::{cell::Cell, collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use consensus::{
    Group, Options,
    env::System,
    log::disk::{DiskLog, Setup, segment_bytes},
    loopback::Hub,
    transport::wire::{GroupId, Wire},
    types::{MemberId, Peer},
};
use state::{apply::StateMachine, hash::StateHash, ids::Store};
use storage::{
    disk::DiskEngine,
    fs::{Disk, faulty::FaultyDisk},
    volume::{Purpose, Volume},
};

use crate::{
    logs::{self, session::Session},
    members::{self, eventually},
};

/// A member, from one start until its crash or shutdown.
pub struct Member {
    /// The member's access to its disk. Holding its syncs stalls only the log.
    pub session: Session,
    pub log: DiskLog,
    pub group: Group<DiskEngine>,
}

pub struct Durable {
    pub hub: Hub,
    pub layout: Layout,
    pub tail_bytes: u64,
    pub election_timeout: Duration,
    pub disks: BTreeMap<u64, FaultyDisk>,
    pub running: BTreeMap<u64, Member>,
}

/// Returns the options of a durable member.
pub fn options(id: u64) -> Options {
    Options { group: GroupId::Values, ..members::options(id) }
}

/// How a member's log and store share its disk.
#[derive(Clone, Copy)]
pub enum Layout {
    /// The log has small segments and syncs of its own. Nothing keeps it from taking the space of a checkpoint.
    Apart,
    /// As on a node: one ledger with its floors, and segments that hold four of the largest appends.
    Ledger,
}

/// Starts a member on `disk`, connected through `wire`.
pub async fn start(
    disk: &FaultyDisk,
    options: Options,
    (layout, tail_bytes): (Layout, u64),
    wire: impl Wire,
) -> Result<Member, String> {
    let session = Session::new(disk);
    let engine_options = storage::disk::Options { cache_bytes: 1 << 20 };
    disk.create_dir(Path::new("/data")).unwrap();
    let mut setup = Setup {
        segment_bytes: 1 << 20,
        cache_bytes_max: 1 << 20,
        tail_bytes,
        ..logs::setup(session.clone(), Path::new("/data/log"))
    };
    let volume = Volume::new(Arc::new(session.beside()), Path::new("/data"));
    if let Layout::Ledger = layout {
        let bytes = segment_bytes(0, 0);
        (setup.disk, setup.segment_bytes) = (volume.disk(Purpose::Log), volume.fit_segments(bytes..=bytes));
    }
    let engine = DiskEngine::open_on(volume, Path::new("/data/store"), engine_options);
    let engine = engine.map_err(|error| error.to_string())?;
    let machine = StateMachine::open(Arc::new(engine), Store::Values).map_err(|error| error.to_string())?;
    let log = DiskLog::open(setup).map_err(|error| error.to_string())?;
    let asked = log.clone();
    let options = Options { log_disk_full: Arc::new(move || asked.disk_full()), ..options };
    let group = Group::start_on_disk(options, log.clone(), wire, machine, Arc::new(System::new())).await?;
    Ok(Member { session, log, group })
}

impl Durable {
    /// Members 1 to `count`, founded together, with a leader.
    pub async fn start(count: u64, tail_bytes: u64) -> Self {
        Self::start_with(count, tail_bytes, options(1).election_timeout).await
    }

    pub fn without_members(tail_bytes: u64) -> Self {
        let election_timeout = options(1).election_timeout;
        let (hub, disks, running) = Default::default();
        Self { hub, layout: Layout::Apart, tail_bytes, election_timeout, disks, running }
    }

    /// Starts members with a long election timeout, for tests in which no incidental election may happen.
    pub async fn start_with(count: u64, tail_bytes: u64, election_timeout: Duration) -> Self {
        Self { election_timeout, ..Self::without_members(tail_bytes) }.found(count).await
    }

    /// Starts members 1 to `count`, and waits for their leader.
    pub async fn found(mut self, count: u64) -> Self {
        for id in 1..=count {
            self.restart(id).await;
        }
        let voters: BTreeMap<MemberId, Peer> = (1..=count).map(|id| (MemberId::from(id), Peer::default())).collect();
        for member in self.running.values() {
            member.group.found(voters.clone()).await.unwrap();
        }
        self.leader().await;
        self
    }

    pub fn group(&self, id: u64) -> &Group<DiskEngine> {
        &self.running[&id].group
    }

    /// Restarts a member from its disk.
    pub async fn restart(&mut self, id: u64) {
        let disk = self.disks.entry(id).or_default();
        let options = Options { election_timeout: self.election_timeout, ..options(id) };
        let member = start(disk, options, (self.layout, self.tail_bytes), self.hub.clone()).await;
        let member = member.unwrap_or_else(|reason| panic!("member {id} does not start: {reason}"));
        self.hub.join(&member.group);
        self.running.insert(id, member);
    }

    /// Simulates a power loss. Unsynced data is lost, or partly kept according to the seed `torn`.
    pub async fn crash(&mut self, id: u64, torn: Option<u64>) {
        self.hub.leave(MemberId::from(id));
        let member = self.running.remove(&id).unwrap();
        member.crash(torn).await;
    }

    /// Waits until a leader serves, and returns its id.
    pub async fn leader(&self) -> u64 {
        let serving = Cell::new(None);
        eventually("a member to serve as leader", || async {
            for (id, member) in &self.running {
                if member.group.status().is_leader && member.group.await_serving(Duration::from_secs(1)).await.is_ok() {
                    serving.set(Some(*id));
                }
            }
            serving.get().is_some()
        })
        .await;
        serving.get().unwrap()
    }

    pub fn others(&self, than: u64) -> Vec<u64> {
        self.running.keys().copied().filter(|id| *id != than).collect()
    }

    pub fn isolate(&self, id: u64) {
        let all: Vec<MemberId> = self.running.keys().map(|id| MemberId::from(*id)).collect();
        self.hub.isolate(MemberId::from(id), &all);
    }

    pub fn hash(&self, id: u64) -> StateHash {
        self.group(id).local().applied().unwrap().state_hash
    }

    /// Waits until all members have the same applied index, and asserts that their states are equal.
    pub async fn await_equal_states(&self) {
        eventually("all members to have applied the same", || async {
            let applied = self.running.values().map(|member| member.group.local().applied().unwrap());
            let states: Vec<_> = applied.map(|applied| (applied.position, applied.state_hash)).collect();
            let same_place = states.windows(2).all(|pair| pair[0].0 == pair[1].0);
            assert!(!same_place || states.windows(2).all(|pair| pair[0] == pair[1]), "{states:?}");
            // A member's status lags slightly behind its state.
            let place = states[0].0.map(|position| position.index);
            same_place && self.running.values().all(|member| Some(member.group.status().applied_index) == place)
        })
        .await;
    }

    pub async fn stop(self) {
        for member in self.running.into_values() {
            member.group.shutdown().await;
        }
    }
}

impl Member {
    /// Simulates a power loss on this member's machine.
    pub async fn crash(self, torn: Option<u64>) {
        self.session.crash(torn);
        self.group.shutdown().await;
        // `close` returns the error that the crash caused, which is expected.
        drop(self.log.close());
    }
}
