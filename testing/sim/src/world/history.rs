//! Restores tenants while the nodes and the destination fail.
//!
//! 1. Two tenants are written in atomic batches. Each depends on the revision before it and is repeated until it is stored, so the
//!    tenants' contents are always known.
//! 2. Between batches, moments are noted by position or by the true time of day, and aliases are created and revoked.
//! 3. Moments of the window are restored, in place or into a new tenant. The result must equal the contents of that moment.
//! 4. After the faults, the oldest moments are restored, one of the [`mishaps`] follows, and the whole archive is replayed.

use std::{collections::BTreeMap, sync::Arc};

use api::path;
use axum::http::Method;
use backup::{
    Identities,
    archive::{Archive, Choice, Files, clusters},
};
use serde_json::{Value, json};
use state::{apply::StateMachine, ids::Store};
use storage::MemoryEngine;

use super::{EPOCH_MS, MS_NS, Options, Report, World, simulate};
use crate::{
    destination::{FAILURE, Shelf, Trouble},
    invariants::{Invariant, Violation, holds},
    nemesis::{Fault, Nemesis},
};

mod mishaps;

const SETTINGS: &str =
    "backup_every = \"5s\"\nbackup_keep = 1\nbackup_history = \"20s\"\nbackup_directory = \"/unused\"\n";
/// The window, less a margin for the drift of the clocks.
const WINDOW_NS: u64 = 19_500 * MS_NS;
/// How long no tenant is written before and after a moment that is named by its time.
const QUIET_MS: u64 = 600;
/// How long a request or a restore may take while the faults go on.
const WAIT_MAX_NS: u64 = 180_000 * MS_NS;
/// The faults that never excuse a gap or a wrong time.
const FAULTS: [Fault; 14] = {
    use Fault::*;
    [
        Crash,
        CrashWhileWriting,
        Kill,
        CrashAll,
        Pause,
        Suspend,
        Isolate,
        CutOneWay,
        SlowNetwork,
        LossyNetwork,
        StallDisk,
        LoseDisk,
        Restart,
        Transfer,
    ]
};

type Contents = BTreeMap<String, String>;

/// Runs one simulation of restores. See [`run`](super::run).
///
/// # Errors
/// The first invariant that was violated.
pub fn run_history(options: Options) -> Result<Report, Violation> {
    simulate(options, |world, options| {
        let shelf = Shelf::new(world.random.fork("destination"));
        for host in &mut world.hosts {
            host.destination = Some(shelf.clone());
            host.settings += SETTINGS;
        }
        world.form_cluster(false)?;
        Operator { world, shelf, tenants: Vec::new(), moments: Vec::new(), revoked: Vec::new() }.play(options)
    })
}

struct Operator<'a> {
    world: &'a mut World,
    shelf: Arc<Shelf>,
    tenants: Vec<Tenant>,
    moments: Vec<Moment>,
    revoked: Vec<String>,
}

#[derive(Clone, Default)]
struct Tenant {
    secret: String,
    contents: Contents,
    /// The revision of its key `version`.
    revision: u64,
    alias: Option<String>,
}

#[derive(Clone)]
struct Moment {
    at: String,
    /// No later than the moment.
    since_ns: u64,
    tenants: Vec<Tenant>,
}

fn check(is: bool, detail: impl FnOnce() -> String) -> Result<(), Violation> {
    holds(is, Invariant::History, detail)
}

fn string(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

impl Operator<'_> {
    fn play(&mut self, options: &Options) -> Result<(), Violation> {
        for number in 0..2 {
            let secret = self.world.make_api_key(&number.to_string(), None)?;
            self.call(Some(&secret), path::VS, json!({"key": "version", "value": ""}))?;
            let (contents, revision) = self.read(&secret)?;
            self.tenants.push(Tenant { secret, contents, revision, alias: None });
        }
        self.until("the first backup", |it| Ok(!it.windows()?.is_empty()))?;
        let now_ns = self.world.now_ns;
        let until = now_ns + u64::try_from(options.duration.as_nanos()).expect("not for centuries");
        let drawn = Vec::from_iter(FAULTS.into_iter().filter(|it| *it == Fault::Kill || self.world.random.chance(300)));
        let faults = if options.faults.is_empty() { &drawn } else { &options.faults };
        self.world.nemesis = Some(Nemesis::new(self.world.random.fork("nemesis"), faults, now_ns, until));
        while self.world.now_ns < until {
            self.step()?;
        }
        self.world.end_faults();
        self.shelf.state().trouble = Trouble::NONE;
        self.world.await_all_serving("the cluster to serve again")?;
        self.note_position()?;
        for tenant in 0..self.tenants.len() {
            self.write(tenant)?;
            let is_restored = self.restore(tenant, 0, true)?;
            check(is_restored, || "a restore fails after the faults".to_owned())?;
        }
        self.mishap()?;
        self.check_archive()
    }

    fn step(&mut self) -> Result<(), Violation> {
        let random = &mut self.world.random;
        let (tenant, age, is_in_place) = (random.below(2) as usize, random.below(8) as usize, random.chance(600));
        let trouble = Trouble {
            delay_ms_max: *random.pick(&[20, 20, 300, 1_500]),
            failures_per_mille: *random.pick(&[0, 0, 50, 300, 1_000]),
        };
        match random.below(20) {
            0..2 => self.shelf.state().trouble = trouble,
            2..6 => self.note_position()?,
            6 => self.note_time()?,
            7..9 => self.change_alias(tenant)?,
            9..11 => drop(self.restore(tenant, age, is_in_place)?),
            _ => self.write(tenant)?,
        }
        let pause = self.world.random.below(100);
        self.world.pass(pause)
    }

    /// Repeats a request at one node, with one idempotency key, until it has an outcome. `Null` stands for a `GET`.
    fn call(&mut self, key: Option<&str>, route: &str, body: Value) -> Result<(u16, Value), Violation> {
        let world = &mut *self.world;
        let (place, until) = (world.random.below(world.hosts.len() as u64) as usize, world.now_ns + WAIT_MAX_NS);
        let request = if body.is_null() { (Method::GET, route, None) } else { (Method::POST, route, Some(body)) };
        let once = [path::HISTORY_RESTORE, path::ALIAS_SET].contains(&route).then(|| world.random.next());
        loop {
            world.clients.once = once;
            let id = match key {
                Some(key) => world.clients.ask(world.now_ns, place, key, request.clone()),
                None => world.clients.administer(world.now_ns, place, request.clone()),
            };
            world.clients.once = None;
            match world.answer(id, until)? {
                Some(answer) if answer.status < 500 && answer.status != 429 => {
                    return Ok((answer.status, serde_json::from_slice(&answer.body).unwrap_or_default()));
                }
                last => holds(world.now_ns < until, Invariant::ServesAgain, || format!("{route} gets {last:?}"))?,
            }
            world.pass(50)?;
        }
    }

    fn until(&mut self, what: &str, mut is: impl FnMut(&mut Self) -> Result<bool, Violation>) -> Result<(), Violation> {
        let until = self.world.now_ns + WAIT_MAX_NS;
        while !is(self)? {
            check(self.world.now_ns < until, || format!("waited in vain for {what}"))?;
            self.world.pass(100)?;
        }
        Ok(())
    }

    fn count(&mut self, what: &'static str) {
        *self.world.clients.counts.entry(what).or_default() += 1;
    }

    /// A tenant's keys, and the revision of `version`.
    fn read(&mut self, secret: &str) -> Result<(Contents, u64), Violation> {
        let route = format!("{}{}?entries=true", path::VS, path::ITERATE);
        let (status, page) = self.call(Some(secret), &route, Value::Null)?;
        check(status == 200, || format!("a tenant cannot be read: {page}"))?;
        let entries = || page["entries"].as_array().into_iter().flatten();
        let revision = entries().find(|it| it["key"] == "version").and_then(|it| it["revision"].as_u64());
        Ok((entries().map(|it| (string(&it["key"]), string(&it["value"]))).collect(), revision.unwrap_or(0)))
    }

    fn write(&mut self, tenant: usize) -> Result<(), Violation> {
        let Tenant { secret, mut contents, revision, .. } = self.tenants[tenant].clone();
        let (version, random) = (self.world.now_ns.to_string(), &mut self.world.random);
        let mut writes = vec![json!({"op": "set", "key": "version", "value": version, "if_revision": revision})];
        for _ in 0..random.below(6) {
            let (key, value) = (random.below(30).to_string(), version.repeat(*random.pick(&[0, 1, 1, 1, 500])));
            if value.is_empty() {
                writes.push(json!({"op": "delete", "key": key}));
                contents.remove(&key);
            } else {
                writes.push(json!({"op": "set", "key": key, "value": value}));
                contents.insert(key, value);
            }
        }
        contents.insert("version".to_owned(), version);
        self.call(Some(&secret), &format!("{}{}", path::VS, path::BATCH), json!({"writes": writes}))?;
        self.expect(tenant, contents, "a write")
    }

    fn expect(&mut self, tenant: usize, expected: Contents, after: &str) -> Result<(), Violation> {
        let (contents, revision) = self.read(&self.tenants[tenant].secret.clone())?;
        compare(&contents, &expected, after)?;
        let tenant = &mut self.tenants[tenant];
        check(revision >= tenant.revision, || format!("a revision has fallen after {after}"))?;
        (tenant.contents, tenant.revision) = (contents, revision);
        Ok(())
    }

    fn change_alias(&mut self, tenant: usize) -> Result<(), Violation> {
        let secret = self.tenants[tenant].secret.clone();
        if let Some(alias) = self.tenants[tenant].alias.take() {
            self.call(Some(&secret), path::ALIAS_DELETE, json!({"alias": alias}))?;
            self.revoked.push(alias);
        } else {
            self.tenants[tenant].alias =
                Some(string(&self.call(Some(&secret), path::ALIAS_SET, json!({}))?.1["alias"]));
        }
        Ok(())
    }

    fn windows(&mut self) -> Result<Vec<Value>, Violation> {
        let (_, history) = self.call(None, path::HISTORY, json!({"key_uuid": "0"}))?;
        let windows = history["windows"].as_array().cloned().unwrap_or_default();
        check(windows.len() <= 1, || format!("the history has a gap: {windows:?}")).map(|()| windows)
    }

    fn note_position(&mut self) -> Result<(), Violation> {
        let (since_ns, window) = (self.world.now_ns, self.windows()?.pop());
        check(window.is_some(), || "nothing can be restored".to_owned())?;
        let at = window.unwrap_or_default()["to"]["position"].to_string();
        self.moments.push(Moment { at, since_ns, tenants: self.tenants.clone() });
        Ok(())
    }

    fn note_time(&mut self) -> Result<(), Violation> {
        let since_ns = self.world.now_ns;
        self.world.pass(2 * QUIET_MS)?;
        let at = text::moment::show(EPOCH_MS + since_ns / MS_NS + QUIET_MS);
        self.moments.push(Moment { at, since_ns, tenants: self.tenants.clone() });
        Ok(())
    }

    fn has_left(&self, moment: &Moment) -> bool {
        moment.since_ns + WINDOW_NS < self.world.now_ns
    }

    /// Restores the oldest moment of the window but `skipped`. Returns false if the destination has failed, or the moment has left.
    fn restore(&mut self, tenant: usize, skipped: usize, is_in_place: bool) -> Result<bool, Violation> {
        let soon_ns = self.world.now_ns + 2_000 * MS_NS;
        self.moments.retain(|moment| moment.since_ns + WINDOW_NS > soon_ns);
        let Some(moment) = self.moments.get(skipped).or(self.moments.last()).cloned() else { return Ok(true) };
        let mut request = json!({"key_uuid": tenant.to_string(), "at": moment.at});
        if !is_in_place {
            request["as"] = "copy".into();
        }
        let (newest, began_ns) = (self.newest_restore()?["id"].clone(), self.world.now_ns);
        let (status, begun) = self.call(None, path::HISTORY_RESTORE, request)?;
        let has_left = self.has_left(&moment);
        check(status == 200 || has_left, || format!("{} is refused: {begun}", moment.at))?;
        // An earlier attempt may have begun a restore that this one was refused.
        let restore = self.await_restore(1 - tenant)?;
        if restore.is_null() && began_ns + WINDOW_NS < self.world.now_ns {
            return self.check_forgotten(tenant, is_in_place.then_some(&moment)).map(|()| false);
        }
        let (is_new, failure) = (restore["id"] != newest, string(&restore["failure"]));
        let is_excused = has_left || failure.contains(FAILURE) || failure.contains("not archived yet");
        check(!is_new || restore["stage"] == "done" || is_excused, || format!("a restore has failed: {restore}"))?;
        let (is_done, then) = (is_new && restore["stage"] == "done", &moment.tenants[tenant].contents);
        let what = format!("a restore to {} ({})", moment.at, restore["stage"]);
        if let Some(secret) = begun["new_key"].as_str().filter(|_| is_done) {
            compare(&self.read(secret)?.0, then, &what)?;
        }
        let present = self.tenants[tenant].clone();
        if let Some(position) = restore["undo_position"].as_u64().filter(|_| is_done) {
            // The other tenant was written meanwhile, so only this one's contents are known.
            let undo = json!({"key_uuid": tenant.to_string(), "at": position.to_string(), "as": "undone"});
            self.expect(tenant, then.clone(), &what)?;
            self.check_undo(undo, tenant, &present.contents)?;
        } else {
            self.expect(tenant, present.contents, &what)?;
        }
        for alias in self.revoked.clone().iter().rev().take(4) {
            let (status, _) = self.call(Some(alias), path::LIMITS, Value::Null)?;
            check(status == 401, || format!("a revoked alias gets {status} after {what}"))?;
        }
        self.count(match (is_done, is_in_place) {
            (false, _) => "restores that failed",
            (true, false) => "tenants copied",
            (true, true) => "tenants restored",
        });
        Ok(is_done)
    }

    /// A restore that has outlasted the window is forgotten as soon as it ends. It must still have taken effect whole, or not at all.
    fn check_forgotten(&mut self, tenant: usize, in_place: Option<&Moment>) -> Result<(), Violation> {
        let present = self.tenants[tenant].clone();
        let (found, _) = self.read(&present.secret)?;
        let is_restored = in_place.is_some_and(|moment| moment.tenants[tenant].contents == found);
        self.count("restores that outlasted the window");
        self.expect(tenant, if is_restored { found } else { present.contents }, "a forgotten restore")
    }

    fn check_undo(&mut self, undo: Value, tenant: usize, before: &Contents) -> Result<(), Violation> {
        if self.world.random.chance(700) {
            return Ok(());
        }
        let (_, begun) = self.call(None, path::HISTORY_RESTORE, undo)?;
        let is_done = self.await_restore(1 - tenant)?["stage"] == "done";
        let Some(secret) = begun["new_key"].as_str().filter(|_| is_done) else { return Ok(()) };
        self.count("restores undone");
        compare(&self.read(secret)?.0, before, "undoing a restore")
    }

    fn newest_restore(&mut self) -> Result<Value, Violation> {
        Ok(self.call(None, path::HISTORY_RESTORES, Value::Null)?.1["restores"].get(0).cloned().unwrap_or_default())
    }

    /// Writes to `neighbour` until the newest restore has ended. The destination recovers meanwhile.
    fn await_restore(&mut self, neighbour: usize) -> Result<Value, Violation> {
        let mut restore = Value::Null;
        self.until("the end of a restore", |it| {
            if it.world.random.chance(50) {
                it.shelf.state().trouble = Trouble::NONE;
            }
            it.write(neighbour)?;
            restore = it.newest_restore()?;
            Ok(restore.is_null() || ["done", "failed"].contains(&&*string(&restore["stage"])))
        })?;
        Ok(restore)
    }

    fn check_archive(&mut self) -> Result<(), Violation> {
        let (shelf, identities) = (self.shelf.clone(), Identities::default());
        self.world.clients.counts.insert("replies of the destination lost", shelf.state().lost_replies);
        let (cluster, _) = clusters(&*shelf).ok().and_then(|mut all| all.pop_first()).unwrap_or_default();
        let mut machine = StateMachine::open(Arc::<MemoryEngine>::default(), Store::Values).expect("it is empty");
        let archive = Archive::open(Files::new(&*shelf, &identities, &cluster), Choice::Line(None));
        match archive.and_then(|archive| archive.check(&mut machine, &|_| Ok(()))) {
            Ok(_) => self.windows().map(drop),
            Err(error) => check(false, || format!("the archive is not whole: {error}")),
        }
    }
}

fn compare(found: &Contents, expected: &Contents, after: &str) -> Result<(), Violation> {
    let version = |contents: &Contents| format!("{:?} with {} keys", contents.get("version"), contents.len());
    check(found == expected, || {
        format!("after {after} a tenant has version {}, not {}", version(found), version(expected))
    })
}
