//! Begins and ends faults.

use api::path;
use axum::http::Method;
use insidb_oracle::Store;
use insidb_testkit::Random;
use serde_json::json;

use super::{FINE, MS_NS, QUOTA_BYTES_MAX, World};
use crate::{
    host::Host,
    nemesis::Fault,
    network::{Place, Weather},
};

/// A scheduled action. Most end a fault, and the others begin a trial or a later phase of a fault.
#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    Start(Place),
    CutPower(Place),
    Wake(Place),
    Heal,
    Calm,
    QuickDisks,
    QuickLinks,
    RunDisk(Place),
    EmptyDisk(Place),
    SetClock(Place),
    Begin(Trial),
    StartCopy(usize),
    RemoveCopies,
    ReleaseTransferVotes,
    Cut(Place, Place),
    ReleaseAcks(Place, Place),
    Kill(Place),
    Reboot { right: Place },
    CorrectClocks,
}

/// A fault that begins only while all nodes serve, and no other fault stops one or cuts it off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trial {
    /// Copies of the nodes' directories run.
    Copies,
    /// Names do not resolve.
    Names,
    /// A cut lasts until the liveness checks have passed.
    Lasting(Fault),
    /// All machines reboot, most with wrong clocks.
    Reboot,
}

/// Whether this fault leaves all nodes running and connected.
fn spares_nodes(fault: Fault) -> bool {
    matches!(
        fault,
        Fault::SetWallClock | Fault::Transfer | Fault::ChangeLimits | Fault::DeleteTenant | Fault::RotateKey
    )
}

impl World {
    /// Starts a node's process.
    pub(super) fn start(&mut self, place: Place) {
        let join = self.addresses();
        self.hosts[place].start(&self.net, &join);
    }

    /// The nodes' present addresses.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.hosts.iter().map(|host| host.address().to_owned()).collect()
    }

    pub(super) fn later(&mut self, least_ms: u64, most_ms: u64, end: End) {
        let at = self.now_ns + self.random.between(least_ms, most_ms) * MS_NS;
        let order = self.ends.range((at, 0)..=(at, u64::MAX)).next_back().map_or(0, |((_, last), _)| last + 1);
        self.ends.insert((at, order), end);
    }

    pub(super) fn begin(&mut self, fault: Fault, random: &mut Random) {
        let spoils_reboot = self.trial == Some(Trial::Reboot) && fault == Fault::SetWallClock;
        if (self.trial.is_some() && !spares_nodes(fault)) || spoils_reboot {
            return;
        }
        let nodes = self.hosts.len();
        let place = usize::try_from(random.below(nodes as u64)).expect("a place");
        let others: Vec<Place> = (0..nodes).filter(|other| *other != place).collect();
        let is_up = self.hosts[place].is_up();
        let may_lose = nodes > 1 && self.all_serve() && !self.has_lost_disk && self.may_end.iter().all(|may| !may);
        match fault {
            Fault::Crash if is_up => {
                self.hosts[place].end(&self.net, Some(random.next()));
                self.later(20, 2_000, End::Start(place));
            }
            Fault::CrashWhileWriting if is_up => self.hosts[place].crash_after(random.below(60), random.next()),
            Fault::Kill if is_up => {
                self.hosts[place].end(&self.net, None);
                self.later(20, 2_000, End::Start(place));
            }
            Fault::CrashAll => {
                for place in 0..nodes {
                    if self.hosts[place].is_up() {
                        self.hosts[place].end(&self.net, Some(random.next()));
                        self.later(20, 1_000, End::Start(place));
                    }
                }
            }
            Fault::Pause if is_up && !self.hosts[place].is_paused => {
                self.hosts[place].is_paused = true;
                self.later(50, 5_000, End::Wake(place));
            }
            Fault::Suspend => {
                // Prefer the leader, because a suspension makes more of its state stale.
                let place = self.leader().filter(|_| random.chance(500)).unwrap_or(place);
                self.hosts[place].is_suspended = self.hosts[place].is_up() && !self.hosts[place].is_paused;
                self.later(50, 5_000, End::Wake(place));
            }
            Fault::Isolate if nodes > 1 => {
                for other in others {
                    self.net.cut(place, other);
                    self.net.cut(other, place);
                }
                self.later(100, 4_000, End::Heal);
            }
            Fault::CutOneWay if nodes > 1 => {
                self.net.cut(place, *random.pick(&others));
                self.later(100, 4_000, End::Heal);
            }
            Fault::SlowNetwork => {
                self.net.set_weather(Weather { delay_us: (1_000, 1_000 * random.between(5, 120)), ..FINE });
                self.later(200, 3_000, End::Calm);
            }
            Fault::LossyNetwork => {
                let (loss_per_mille, doubled_per_mille) = (random.between(10, 150), random.between(0, 300));
                self.net.set_weather(Weather { delay_us: (50, 5_000), loss_per_mille, doubled_per_mille });
                self.later(200, 3_000, End::Calm);
            }
            Fault::SlowDisks => {
                let most_ms = random.between(20, 1_000);
                self.set_sync_times((random.below(most_ms), most_ms));
                self.later(500, 6_000, End::QuickDisks);
            }
            Fault::SlowLinks => {
                self.net.limit_links(Some(random.between(2, 20)));
                self.later(500, 4_000, End::QuickLinks);
            }
            Fault::StallDisk if is_up => {
                self.hosts[place].is_disk_stalled = true;
                self.later(100, 4_000, End::RunDisk(place));
            }
            Fault::FillDisk => {
                self.hosts[place].limit_disk(Some(random.below(2 << 20)));
                self.later(200, 3_000, End::EmptyDisk(place));
            }
            Fault::FailDisk if is_up => {
                self.may_end[place] = true;
                self.hosts[place].fail_after(random.below(40));
            }
            Fault::FailSync if is_up => {
                self.may_end[place] = true;
                self.hosts[place].fail_sync_after(random.below(10));
                self.later(1_000, 5_000, End::CutPower(place));
            }
            Fault::RotDisk if may_lose => {
                self.hosts[place].end(&self.net, Some(random.next()));
                if let Some(path) = self.hosts[place].rot() {
                    self.trace.note(self.now_ns, &format!("rot in {}", path.file_name().unwrap_or_default().display()));
                    self.has_lost_disk = true;
                    self.rotten = Some(place);
                }
                self.later(20, 500, End::Start(place));
            }
            Fault::LoseDisk if may_lose => {
                self.has_lost_disk = true;
                self.hosts[place].end(&self.net, None);
                self.hosts[place].wipe();
                self.later(20, 500, End::Start(place));
            }
            Fault::RemoveNode if nodes > 2 && may_lose && self.removed.is_none() => {
                // Only two of three nodes remain, so no disk may be lost after this.
                self.has_lost_disk = true;
                (self.removed, self.is_removal_pending) = (Some(place), true);
                let (now, node) = (self.now_ns, json!({ "node": format!("{:016x}", self.hosts[place].node()) }));
                let asked = usize::try_from(random.below(nodes as u64)).expect("a place");
                self.clients.administer(now, asked, (Method::POST, path::CLUSTER_REMOVE, Some(node)));
            }
            Fault::Newcomer => self.trouble_newcomer(random),
            Fault::SetWallClock => {
                let offset = i64::try_from(random.below(7_200_000)).expect("small") - 3_600_000;
                self.hosts[place].set_wall_clock(offset);
                self.later(500, 5_000, End::SetClock(place));
            }
            Fault::Restart if is_up => self.hosts[place].stop(),
            Fault::Transfer => {
                let now = self.now_ns;
                self.clients.administer(now, place, (Method::POST, path::CLUSTER_TRANSFER, Some(json!({}))));
            }
            Fault::DelayTransferVotes if nodes > 1 => {
                self.net.delay_transfer_votes(*random.pick(&[Store::Values, Store::Cache]));
                self.clients.administer(self.now_ns, place, (Method::POST, path::CLUSTER_TRANSFER, Some(json!({}))));
                self.later(100, 2_000, End::ReleaseTransferVotes);
            }
            Fault::DelayAcks if nodes > 1 => self.delay_acks(self.leader().unwrap_or(place), random),
            Fault::ChangeLimits => {
                let scale = self.clients.scale;
                let mut quota = || random.between(0, QUOTA_BYTES_MAX) * scale;
                let (disk, memory) = (quota(), quota());
                let tenant = usize::try_from(random.below(self.clients.tenants.len() as u64)).expect("an index");
                self.clients.change_limits(self.now_ns, tenant, disk, memory);
            }
            Fault::DeleteTenant => self.clients.delete_tenant(self.now_ns, 0),
            Fault::RotateKey => {
                self.clients.rotate_key(self.now_ns);
                self.clients.freeze_key(self.now_ns);
            }
            Fault::CopyNodes if self.copies.hosts.is_empty() => self.copy_nodes(random),
            Fault::MoveNodes => self.move_nodes(random),
            Fault::LoseNames if nodes > 1 => self.later(0, 0, End::Begin(Trial::Names)),
            Fault::ClosePort | Fault::CutLink | Fault::CutLinkAndRestart if nodes > 2 && !self.has_had_lasting => {
                self.has_had_lasting = true;
                self.later(0, 0, End::Begin(Trial::Lasting(fault)));
            }
            Fault::RebootWithWrongClocks if nodes > 2 => self.later(0, 0, End::Begin(Trial::Reboot)),
            _ => return,
        }
        self.trace.note(self.now_ns, &format!("fault {fault:?} at {place}"));
        *self.faults.entry(format!("{fault:?}")).or_default() += 1;
    }

    /// Sets the least and the most milliseconds that a sync takes on each node.
    pub(super) fn set_sync_times(&self, range_ms: (u64, u64)) {
        self.hosts.iter().for_each(|host| host.sync_time.set(range_ms));
    }

    /// Cuts the links to the leader, and a moment later the links from it. Shortly before the leader gives up its
    /// streams, the acknowledgements that were under way arrive, from one follower after another.
    fn delay_acks(&mut self, leader: Place, random: &mut Random) {
        let (cut_ms, release_ms) = (random.between(10, 100), random.between(700, 950));
        for follower in (0..self.hosts.len()).filter(|place| *place != leader) {
            self.net.cut(follower, leader);
            self.later(cut_ms, cut_ms, End::Cut(leader, follower));
            self.later(release_ms, release_ms + 40, End::ReleaseAcks(follower, leader));
        }
        self.later(1_300, 2_000, End::Heal);
    }

    /// Restarts some or all nodes at new addresses. Nodes that start later are configured with the new addresses.
    fn move_nodes(&mut self, random: &mut Random) {
        let (all, keep_names) = (random.chance(600), random.chance(300));
        if self.hosts.len() == 1 && !keep_names {
            // A copy that was made of a single-node cluster has no peer from which to learn the node's new address.
            self.remove_copies();
        }
        for place in 0..self.hosts.len() {
            if all || random.chance(500) {
                let torn = random.chance(500).then(|| random.next());
                self.hosts[place].end(&self.net, torn);
                self.hosts[place].change_address(&self.net, keep_names);
                self.later(20, 1_000, End::Start(place));
            } else if self.hosts[place].is_joining() {
                // Like the newcomer, it may have no membership yet, and so needs a new `join` list.
                self.hosts[place].end(&self.net, None);
                self.later(20, 1_000, End::Start(place));
            }
        }
        self.reconfigure_newcomer();
    }

    /// Begins a trial as soon as possible. Until then, no new fault is injected that would delay it.
    fn begin_trial(&mut self, trial: Trial) {
        let is_next = self.trial.is_none_or(|other| other == trial);
        if is_next {
            self.trial = Some(trial);
            self.hosts.iter().for_each(Host::disarm);
        }
        let is_calm = self.ends.values().all(|end| matches!(end, End::Begin(_)));
        match trial {
            _ if !is_next || !is_calm || !self.all_serve() => self.later(20, 20, End::Begin(trial)),
            Trial::Copies => self.start_copies(),
            _ if !self.all_follow() => self.later(20, 20, End::Begin(trial)),
            Trial::Names => self.lose_names(),
            _ if !self.all_vote() || self.is_removal_pending => self.later(20, 20, End::Begin(trial)),
            Trial::Lasting(fault) => self.prepare_lasting(fault),
            Trial::Reboot => self.crash_leader_first(),
        }
    }

    /// Whether a trial has begun that must not be cut short by the end of the run.
    pub(super) fn is_in_lasting_trial(&self) -> bool {
        let is_rebooting = |end: &End| matches!(end, End::Reboot { .. });
        self.lasting.is_some() || self.ends.values().any(is_rebooting)
    }

    /// Whether all nodes are up and have served since their last start.
    pub(super) fn all_serve(&self) -> bool {
        self.hosts.iter().all(|host| host.is_up() && host.has_served() && host.ended().is_none())
    }

    pub(super) fn end(&mut self, end: End) {
        match end {
            End::Start(place) => {
                if !self.hosts[place].is_up() {
                    self.start(place);
                }
            }
            End::CutPower(place) => {
                let torn = self.random.next();
                self.hosts[place].end(&self.net, Some(torn));
                self.may_end[place] = false;
                self.later(20, 1_000, End::Start(place));
            }
            End::Wake(place) => {
                let host = &mut self.hosts[place];
                if host.is_suspended {
                    self.net.resume(place);
                }
                (host.is_paused, host.is_suspended) = (false, false);
            }
            End::Heal => self.net.heal(),
            End::Calm => self.net.set_weather(FINE),
            End::QuickDisks => self.set_sync_times((0, 0)),
            End::QuickLinks => self.net.limit_links(None),
            End::RunDisk(place) => self.hosts[place].is_disk_stalled = false,
            End::EmptyDisk(place) => self.hosts[place].limit_disk(None),
            End::SetClock(place) => self.hosts[place].set_wall_clock(0),
            End::Begin(trial) => self.begin_trial(trial),
            End::StartCopy(copy) => self.start_copy(copy),
            End::RemoveCopies => self.remove_copies(),
            End::ReleaseTransferVotes => {
                let late = self.net.release_transfer_votes() as u64;
                *self.clients.counts.entry("delayed votes of transfers").or_default() += late;
            }
            End::Kill(place) => {
                self.hosts[place].end(&self.net, None);
                self.later(20, 1_000, End::Start(place));
            }
            End::Reboot { right } => self.reboot(right),
            End::CorrectClocks => self.correct_clocks(),
            End::Cut(from, to) => self.net.cut(from, to),
            End::ReleaseAcks(from, to) => self.net.release_acks(from, to),
        }
        self.trace.note(self.now_ns, &format!("end {end:?}"));
    }

    pub(super) fn end_faults(&mut self) {
        // A node that died between two reads of its contents would show two generations of the Cache.
        self.hosts.iter().for_each(Host::disarm);
        self.restore_names();
        for end in std::mem::take(&mut self.ends).into_values() {
            // Skip trials that have not begun: they assume that nodes are up which are still down.
            if !matches!(end, End::Begin(_)) {
                self.end(end);
            }
        }
        for place in 0..self.hosts.len() {
            for end in [End::Wake(place), End::RunDisk(place), End::EmptyDisk(place), End::Start(place)] {
                self.end(end);
            }
        }
        [End::Heal, End::Calm, End::QuickDisks, End::QuickLinks].into_iter().for_each(|end| self.end(end));
    }
}
