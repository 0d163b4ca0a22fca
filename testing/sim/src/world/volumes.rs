//! Fills small volumes of different sizes under faults. Deleting everything must then let writes in again, unaided.
//!
//! 1. A tenant writes random keys, of which more exist than any volume holds. Its quota follows the volumes, or is far too large.
//! 2. The faults end. Other programs take the rest of some volumes, and keep it.
//! 3. The tenant deletes all keys, by a flush or by their names. Writes must work again, all nodes must serve, and every ledger must be right.

use api::path;
use axum::http::Method;
use insidb_testkit::Random;
use serde_json::{Value, json};
use server::embed::Embedded;

use super::{MS_NS, Options, RECOVERY_MS, Report, World, simulate};
use crate::{
    invariants::{Invariant, Violation, holds},
    nemesis::{Fault, Nemesis},
};

const SETTINGS: &str = "log_segment_bytes = 1048576\nmax_value_size = 65536\nrequest_timeout_ms = 3000\n";
const MIB: u64 = 1 << 20;
const VOLUMES_MIB: [u64; 3] = [16, 20, 28];
/// The size of all keys that the tenant may write.
const KEY_SPACE_BYTES: u64 = 24 * MIB;
const COMMAND_BYTES: u64 = 128 << 10;
/// A node whose files are smaller than this cannot make space for its log by deleting.
const FILES_BYTES_MIN: u64 = 12 * MIB;
const FAULTS: [Fault; 11] = [
    Fault::Crash,
    Fault::CrashWhileWriting,
    Fault::Kill,
    Fault::CrashAll,
    Fault::Pause,
    Fault::Isolate,
    Fault::StallDisk,
    Fault::SlowDisks,
    Fault::FillDisk,
    Fault::Restart,
    Fault::Transfer,
];

struct Run<'a> {
    world: &'a mut World,
    key: String,
    random: Random,
    value_bytes: u64,
}

/// Runs a cluster on volumes of a few MiB.
///
/// # Errors
/// The first invariant that was violated.
pub fn run_volumes(options: Options) -> Result<Report, Violation> {
    simulate(options, |world, options| {
        let mut random = world.random.fork("volumes");
        for host in &mut world.hosts {
            SETTINGS.clone_into(&mut host.settings);
            host.set_volume(random.pick(&VOLUMES_MIB) * MIB);
        }
        world.form_cluster(false)?;
        let key = world.make_api_key("filler", None)?;
        if random.chance(500) {
            let limits = json!({"api_key": key, "limits": {"auto_quotas": "disk"}});
            world.insist(0, None, (Method::POST, path::ADMIN_LIMITS_SET, Some(limits)))?;
        }
        let value_bytes = *random.pick(&[2_000, 16_000]);
        let mut run = Run { world, key, random, value_bytes };
        run.fill(options)?;
        run.delete_all()?;
        run.check()
    })
}

impl Run<'_> {
    fn fill(&mut self, options: &Options) -> Result<(), Violation> {
        let (now_ns, faults) =
            (self.world.now_ns, if options.faults.is_empty() { &FAULTS[..] } else { &options.faults });
        let until_ns = now_ns + options.duration.as_nanos() as u64;
        self.world.nemesis = Some(Nemesis::new(self.random.fork("nemesis"), faults, now_ns, until_ns));
        while self.world.now_ns < until_ns {
            let command = self.write();
            let outcome = match self.ask(command, 200)? {
                Ok(()) => "writes",
                Err(error) if error.contains("OOM") || error.contains("disk") => "writes refused for space",
                Err(_) => "writes failed",
            };
            self.count(outcome);
        }
        self.world.nemesis = None;
        self.world.end_faults();
        for place in 0..self.world.hosts.len() {
            if self.random.chance(500) && self.world.hosts[place].disk.used_bytes() >= FILES_BYTES_MIN {
                self.world.hosts[place].limit_disk(Some(0));
                self.count("volumes filled for good");
            }
        }
        Ok(())
    }

    fn delete_all(&mut self) -> Result<(), Violation> {
        if self.random.chance(500) {
            return self.insist(&json!(["FLUSHDB"]));
        }
        let names = Vec::from_iter((0..KEY_SPACE_BYTES / self.value_bytes).map(|number| number.to_string()));
        names.chunks(500).try_for_each(|names| self.insist(&json!([&["DEL".to_owned()], names].concat())))
    }

    fn check(mut self) -> Result<(), Violation> {
        for _ in 0..MIB / COMMAND_BYTES {
            let command = self.write();
            self.insist(&command)?;
        }
        self.world.await_all_serving("all nodes to serve after the deletes")?;
        // A ledger is behind while a file is being written.
        let until_ns = self.world.now_ns + 2_000 * MS_NS;
        while let Some(host) = self.world.hosts.iter().find(|host| !host.is_ledger_right()) {
            holds(self.world.now_ns < until_ns, Invariant::Volume, || {
                format!("the ledger of node {} misses a file: {:?}", host.place, host.look(Embedded::volume))
            })?;
            self.world.tick(false)?;
        }
        Ok(())
    }

    fn write(&mut self) -> Value {
        let value = "x".repeat(self.value_bytes as usize);
        let pair = |_| [self.random.below(KEY_SPACE_BYTES / self.value_bytes).to_string(), value.clone()];
        ["MSET".to_owned()].into_iter().chain((0..COMMAND_BYTES / self.value_bytes).flat_map(pair)).collect()
    }

    /// Repeats a command until it succeeds.
    fn insist(&mut self, command: &Value) -> Result<(), Violation> {
        let until_ns = self.world.now_ns + 2 * RECOVERY_MS * MS_NS;
        while let Err(error) = self.ask(command.clone(), 4_000)? {
            holds(self.world.now_ns < until_ns, Invariant::Volume, || {
                let ledgers = Vec::from_iter(self.world.hosts.iter().map(|host| host.look(Embedded::volume)));
                format!("{} still gets {error}. The leader is {:?} of {ledgers:?}", command[0], self.world.leader())
            })?;
        }
        Ok(())
    }

    /// Sends a command to any node, and pauses after an error.
    fn ask(&mut self, command: Value, wait_ms: u64) -> Result<Result<(), String>, Violation> {
        let (now_ns, place) = (self.world.now_ns, self.random.below(self.world.hosts.len() as u64) as usize);
        let route = format!("{}/0", path::REDIS);
        let id = self.world.clients.ask(now_ns, place, &self.key, (Method::POST, &route, Some(command)));
        let error = match self.world.answer(id, now_ns + wait_ms * MS_NS)? {
            Some(answer) if answer.status == 200 => return Ok(Ok(())),
            Some(answer) => String::from_utf8_lossy(&answer.body).into_owned(),
            None => "no answer".to_owned(),
        };
        self.world.pass(50).map(|()| Err(error))
    }

    fn count(&mut self, what: &'static str) {
        *self.world.clients.counts.entry(what).or_default() += 1;
    }
}
