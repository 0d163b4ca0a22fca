//! Runs the workers of a patient tenant on a cluster whose disks and links are all slow. It must still commit.
//!
//! 1. The workers are on all nodes. They push and pop jobs that are too large for a receipt, and count on one key both with plain writes and
//!    with scripts.
//! 2. Meanwhile the followers stall again and again, or the leader is killed, or neither.
//! 3. No command may fail, each must take effect once, and no job may be lost. Only a kill excuses anything, and only for the commands
//!    that were under way.

use std::collections::BTreeSet;

use api::path;
use axum::http::Method;
use insidb_testkit::{Random, streams::Listener};
use resp::answer::{Answer as Reply, Parser};
use serde_json::json;

use super::{MS_NS, Options, Report, World, faults::End, simulate};
use crate::{
    host::USUAL,
    invariants::{Invariant, Violation, holds},
    network::{Place, Socket},
};

/// The machine of the workers.
const PLACE: Place = 1_003;
const WORKERS: usize = 9;
const PATIENCE_MS: u64 = 30_000;
const JOB_BYTES: usize = 300_000;
/// A job begins with its number, in so many digits.
const DIGITS: usize = 8;
const COUNT: &str = "return redis.call('INCR', KEYS[1])";

#[derive(Clone, Copy, Debug)]
enum Act {
    Login,
    Add,
    Push(u64),
    Pop,
}

struct Worker {
    node: Place,
    socket: Option<Socket>,
    received: Vec<u8>,
    /// The command that is under way, and whether a node was killed meanwhile.
    sent: Option<(Act, bool)>,
    free_at_ns: u64,
}

/// What the workers have been told.
#[derive(Default)]
struct Ledger {
    jobs: u64,
    /// The jobs that were acknowledged, and not delivered yet.
    queued: BTreeSet<u64>,
    delivered: BTreeSet<u64>,
    sums: BTreeSet<i64>,
    unknown_adds: usize,
    unknown_pops: usize,
}

struct Run<'a> {
    world: &'a mut World,
    key: String,
    random: Random,
    workers: Vec<Worker>,
    ledger: Ledger,
}

/// Runs a cluster of three nodes whose syncs take up to a second.
///
/// # Errors
/// The first invariant that was violated.
pub fn run_slow(options: Options) -> Result<Report, Violation> {
    simulate(Options { nodes: options.nodes.or(Some(3)), ..options }, |world, options| {
        world.hosts.iter_mut().for_each(|host| host.settings = USUAL.to_owned());
        world.form_cluster(false)?;
        let (key, nodes) = (world.make_api_key("slow", Some(PATIENCE_MS))?, world.hosts.len());
        let worker = |at| Worker { node: at % nodes, socket: None, received: Vec::new(), sent: None, free_at_ns: 0 };
        let (random, workers) = (world.random.fork("slow"), (0..WORKERS).map(worker).collect());
        Run { world, key, random, workers, ledger: Ledger::default() }.play(options.duration.as_nanos() as u64)
    })
}

impl Run<'_> {
    fn play(mut self, time_ns: u64) -> Result<(), Violation> {
        let most_ms = *self.random.pick(&[150, 400, 1_000, 1_000]);
        self.world.set_sync_times((*self.random.pick(&[0, most_ms / 2, most_ms]), most_ms));
        self.world.net.limit_links(Some(100));
        let (until_ns, fault) = (self.world.now_ns + time_ns, self.random.below(3));
        let mut fault_at_ns = self.world.now_ns + time_ns / 4;
        while self.world.now_ns < until_ns || self.workers.iter().any(|worker| worker.sent.is_some()) {
            if let Some(leader) = self.world.leader().filter(|_| (fault_at_ns..until_ns).contains(&self.world.now_ns)) {
                fault_at_ns = match fault {
                    0 => self.stall_followers(leader),
                    1 => self.kill(leader),
                    _ => u64::MAX,
                };
            }
            self.world.tick(false)?;
            self.receive()?;
            if self.world.now_ns < until_ns {
                (0..WORKERS).for_each(|at| self.send(at));
            }
        }
        self.world.await_all_serving("a slow cluster to serve")?;
        self.world.end_faults();
        self.check()
    }

    /// Returns the time of the next stall.
    fn stall_followers(&mut self, leader: Place) -> u64 {
        for follower in (0..self.world.hosts.len()).filter(|place| *place != leader) {
            self.world.hosts[follower].is_paused = true;
            self.world.later(800, 1_500, End::Wake(follower));
        }
        *self.world.faults.entry("Pause".to_owned()).or_default() += 1;
        self.world.now_ns + self.random.between(8_000, 12_000) * MS_NS
    }

    fn kill(&mut self, leader: Place) -> u64 {
        self.world.end(End::Kill(leader));
        self.workers.iter_mut().flat_map(|worker| &mut worker.sent).for_each(|(_, is_excused)| *is_excused = true);
        *self.world.faults.entry("Kill".to_owned()).or_default() += 1;
        u64::MAX
    }

    fn send(&mut self, at: usize) {
        let (worker, host) = (&mut self.workers[at], &self.world.hosts);
        if worker.sent.is_some() || self.world.now_ns < worker.free_at_ns || !host[worker.node].has_served() {
            return;
        }
        let job;
        let (act, command): (_, &[&str]) = match self.random.below(4) {
            _ if worker.socket.is_none() => (Act::Login, &["AUTH", &self.key]),
            0 => (Act::Add, &["INCR", "n"]),
            1 => (Act::Add, &["EVAL", COUNT, "1", "n"]),
            2 => (Act::Pop, &["BRPOP", "jobs", "1"]),
            _ => {
                self.ledger.jobs += 1;
                job = format!("{:0DIGITS$}{}", self.ledger.jobs, "j".repeat(JOB_BYTES));
                (Act::Push(self.ledger.jobs), &["LPUSH", "jobs", &job])
            }
        };
        let mut bytes = Vec::new();
        resp::request::write(&mut bytes, command);
        worker.socket.get_or_insert_with(|| self.world.net.connect(PLACE, worker.node, Listener::Redis)).send(bytes);
        worker.sent = Some((act, false));
    }

    fn receive(&mut self) -> Result<(), Violation> {
        let (net, now_ns) = (self.world.net.clone(), self.world.now_ns);
        for (id, bytes) in net.segments(PLACE) {
            let is_its = |worker: &&mut Worker| worker.socket.as_ref().is_some_and(|socket| socket.id == id);
            self.workers.iter_mut().filter(is_its).for_each(|worker| worker.received.extend(bytes.iter().flatten()));
        }
        for worker in &mut self.workers {
            let is_lost = !self.world.hosts[worker.node].is_up();
            let reply = Parser::default().next(&mut &worker.received[..]).expect("a reply is well-formed");
            if let Some((act, is_excused)) = worker.sent.filter(|_| is_lost || reply.is_some()) {
                let noted = self.ledger.note(act, reply.as_ref(), is_excused);
                let broken = |detail| Violation {
                    invariant: Invariant::Live,
                    detail: format!("at node {}: {detail}", worker.node),
                };
                *self.world.clients.counts.entry(noted.map_err(broken)?).or_default() += 1;
                (worker.sent, worker.received) = (None, Vec::new());
                worker.free_at_ns = now_ns + self.random.between(1, 500) * MS_NS;
            }
            worker.socket.take_if(|_| is_lost);
        }
        Ok(())
    }

    fn check(self) -> Result<(), Violation> {
        let left = format!(
            "local all = redis.call('LRANGE', 'jobs', 0, -1) for at, job in ipairs(all) do all[at] = tonumber(job:sub(1, {DIGITS})) end return all"
        );
        let body = json!([["EVAL", left, 0], ["INCRBY", "n", 0]]);
        let route = format!("{}/0{}", path::REDIS, path::PIPELINE);
        let replies = self.world.insist(0, Some(&self.key), (Method::POST, &route, Some(body)))?;
        let (Some(left), Some(sum)) = (replies[0]["result"].as_array(), replies[1]["result"].as_u64()) else {
            return Err(Violation { invariant: Invariant::Answers, detail: format!("the data was read as {replies}") });
        };
        let Ledger { mut queued, mut delivered, sums, unknown_adds, unknown_pops, .. } = self.ledger;
        for job in left.iter().filter_map(serde_json::Value::as_u64) {
            holds(delivered.insert(job), Invariant::Collections, || format!("job {job} exists twice"))?;
        }
        queued.retain(|job| !delivered.contains(job));
        holds(queued.len() <= unknown_pops, Invariant::Collections, || format!("the jobs {queued:?} are lost"))?;
        let is_right = (sums.len()..=sums.len() + unknown_adds).contains(&(sum as usize));
        holds(is_right, Invariant::Linearizable, || format!("{} additions have the sum {sum}", sums.len()))
    }
}

impl Ledger {
    /// Returns what to count, or what is wrong with the reply. There is none if the worker's node was killed.
    fn note(&mut self, act: Act, reply: Option<&Reply<'_>>, is_excused: bool) -> Result<&'static str, String> {
        match (act, reply) {
            (Act::Login, Some(Reply::Bytes(_))) => Ok("logins"),
            (Act::Add, Some(Reply::Integer(sum))) if self.sums.insert(*sum) => Ok("additions"),
            (Act::Push(job), Some(Reply::Integer(_))) if self.queued.insert(job) => Ok("large jobs pushed"),
            (Act::Pop, Some(Reply::Null)) => Ok("pops that timed out"),
            (Act::Pop, Some(Reply::Aggregate(popped))) if let [_, Reply::Bytes(job)] = popped[..] => {
                let job = String::from_utf8_lossy(&job[..DIGITS]).parse().expect("a job begins with its number");
                self.delivered.insert(job).then_some("large jobs delivered").ok_or(format!("job {job} came twice"))
            }
            (_, None) | (Act::Pop, Some(Reply::Error(_))) if is_excused => {
                self.unknown_adds += usize::from(matches!(act, Act::Add));
                self.unknown_pops += usize::from(matches!(act, Act::Pop));
                Ok("replies lost by a kill")
            }
            (_, Some(Reply::Error(text))) => Err(format!("{act:?} has failed: {}", String::from_utf8_lossy(text))),
            (_, reply) => Err(format!("{act:?} was answered {reply:?}")),
        }
    }
}
