//! The simulated clients. Each HTTP client sends one operation at a time, as one tenant, to any node, and records the
//! result. The [Redis clients](redis) use the same keys.

use std::collections::BTreeMap;

use api::{code::Code, path};
use axum::{
    body::Body,
    http::{Method, Request},
};
use insidb_oracle::{History, Operation, Outcome, Request as Asked, Store};
use insidb_testkit::{Random, Reply};
use serde_json::{Value, json};

use self::{again::Again, expiries::Expiring};
use crate::{
    network::{Answer, Net, Place},
    trace::Trace,
};

mod again;
pub(crate) mod careless;
mod expiries;
pub(crate) mod freeze;
pub(crate) mod queues;
mod redis;
mod rotation;

const MS_NS: u64 = 1_000_000;
/// A client's timeout. It exceeds a node's own, so it fires only if a message is lost or delayed, or the node is
/// paused.
const TIMEOUT_NS: u64 = 6_000 * MS_NS;
/// A change with unknown outcome is assumed to apply within this time or never. A partition can delay it, but nodes
/// eventually give up.
const LATE_CHANGE_NS: u64 = 20_000 * MS_NS;
/// The increments of counters, and the spacing of the numbers written to them. A sum then shows which increments took
/// effect. Without that, the oracle cannot decide some histories.
const AMOUNTS: [i64; 2] = [1, 1_000];
const COUNTER_STEP: i64 = 1_000_000;
/// Keys of each kind and store that a tenant uses.
const KEYS: u64 = 3;

/// A tenant, as its clients know it.
#[derive(Clone, Debug)]
pub(crate) struct Tenant {
    pub(crate) name: String,
    pub(crate) key: String,
    /// The highest quotas ever requested, for the Value Store and the Cache.
    pub(crate) quota_max: (u64, u64),
    /// The quotas, if they are known to be in force because their last change was acknowledged.
    pub(crate) quota: Option<(u64, u64)>,
    /// The number of quota changes requested so far.
    pub(crate) quota_epoch: u64,
    /// Changes under way.
    quota_changes: u32,
    /// Whether quota changes ran concurrently, so that it is unknown which was applied last.
    quota_changes_overlap: bool,
    /// Until when a quota change with unknown outcome may still be applied.
    quota_open_until_ns: u64,
    /// When its deletion was asked for, and when it was acknowledged.
    pub(crate) deletion_called_ns: Option<u64>,
    pub(crate) deletion_acknowledged_ns: Option<u64>,
    /// Whether its Cache evicts keys.
    pub(crate) evicts: bool,
}

impl Tenant {
    /// A tenant with these quotas in force.
    pub(crate) fn new(name: String, key: String, quota: (u64, u64), evicts: bool) -> Self {
        Self {
            name,
            key,
            quota_max: quota,
            quota: Some(quota),
            quota_epoch: 0,
            quota_changes: 0,
            quota_changes_overlap: false,
            quota_open_until_ns: 0,
            deletion_called_ns: None,
            deletion_acknowledged_ns: None,
            evicts,
        }
    }

    /// Handles the response to a quota change. The quotas are known again if the change succeeded, overlapped no other,
    /// and no change with unknown outcome can still be applied.
    fn quota_changed(&mut self, now: u64, quota: (u64, u64), answer: Option<&Answer>) {
        self.quota_changes -= 1;
        let is_alone = self.quota_changes == 0 && !self.quota_changes_overlap;
        self.quota_changes_overlap &= self.quota_changes > 0;
        match answer.map(|answer| answer.status) {
            Some(200) if is_alone && self.quota_open_until_ns < now => self.quota = Some(quota),
            Some(200) => {}
            _ => self.quota_open_until_ns = now + LATE_CHANGE_NS,
        }
    }
}

/// The kind of a request in flight.
enum Pending {
    /// An operation on one key.
    Single {
        tenant: usize,
        client: Option<usize>,
        operation: Operation,
        ttl_ms: Option<u64>,
        again: Option<Box<Again>>,
    },
    /// Two keys that are only written together.
    Twins { tenant: usize, called_ns: u64 },
    /// A request whose answer is not checked.
    Ignored,
    /// Usage and limits of a tenant.
    Usage { tenant: usize, called_ns: u64 },
    /// A page of a tenant's keys.
    Page { tenant: usize, called_ns: u64 },
    /// A stale read of a node's local state. The only check is that it is not served after the tenant's deletion.
    Stale { tenant: usize, called_ns: u64 },
    /// A change of a tenant's quotas to these.
    Limits { tenant: usize, quota: (u64, u64) },
    /// A tenant's deletion.
    Deletion { tenant: usize },
    /// A step of a key's rotation.
    Rotation(rotation::Step),
    /// A step of a tenant's move to another cluster.
    Freeze(freeze::Step),
    /// A request whose response is collected with [`Clients::take_answer`].
    Waited,
    /// A pipeline of a Redis client.
    Redis(redis::Sent),
    /// A request to the collections.
    Queue(queues::Sent),
    /// A request of the careless tenant.
    Careless(careless::Act),
    /// Pushes over HTTP, with an idempotency key.
    Pushes(queues::once::Pushes),
}

impl Pending {
    fn timeout_ns(&self) -> u64 {
        match self {
            Self::Redis(redis::Sent { waits: false, .. }) | Self::Queue(queues::Sent { waits: false, .. }) => {
                redis::TIMEOUT_NS
            }
            _ => TIMEOUT_NS,
        }
    }
}

/// All clients.
pub(crate) struct Clients {
    net: Net,
    place: Place,
    nodes: usize,
    random: Random,
    /// A second random stream for features that were added later, so that they do not change the other choices of a
    /// seed.
    twins: Random,
    pub(crate) redis: redis::Clients,
    pub(crate) queues: queues::Queues,
    pub(crate) careless: careless::Careless,
    trace: Trace,
    root_key: String,
    /// The idempotency key of the requests of [`Clients::administer`] and [`Clients::ask`].
    pub(crate) once: Option<u64>,
    pub(crate) tenants: Vec<Tenant>,
    /// The time from which each client may send its next request.
    free_at: Vec<u64>,
    pending: BTreeMap<u64, (u64, Pending)>,
    waited: BTreeMap<u64, Option<Answer>>,
    next_value: i64,
    /// The factor by which value lengths and quotas are scaled.
    pub(crate) scale: u64,
    /// The patience of these clients' tenants.
    pub(crate) patience_ms: Option<u64>,
    pub(crate) history: History,
    /// The writes that had an expiry.
    expiring: Vec<Expiring>,
    /// Violations that a single answer showed.
    pub(crate) findings: Vec<String>,
    pub(crate) counts: BTreeMap<&'static str, u64>,
}

/// The scale factor in runs with long values. Most values then exceed a page of the store's file.
const LONG: u64 = 60;

/// Formats a number as a value. Its length depends on the number, up to 192 bytes times `scale`.
fn text(number: i64, is_counter: bool, scale: u64) -> String {
    if is_counter {
        number.to_string()
    } else {
        let width = (12 + number.unsigned_abs() * 7_919 % 180) * scale;
        format!("{number:0width$}", width = usize::try_from(width).expect("not so long"))
    }
}

fn is_counter(key: &str) -> bool {
    key.contains("count")
}

fn keys(store: Store) -> Vec<String> {
    let plain = (0..KEYS).map(|n| format!("key {n}"));
    match store {
        Store::Values => plain.chain((0..KEYS).map(|n| format!("key count {n}"))).collect(),
        Store::Cache => plain.collect(),
    }
}

/// Two keys that are only written together.
const TWINS: [&str; 2] = ["key twin a", "key twin b"];

/// All keys that a tenant may have.
pub(crate) fn all_keys(store: Store) -> Vec<String> {
    keys(store).into_iter().chain(TWINS.map(str::to_owned)).collect()
}

impl Clients {
    pub(crate) fn new(
        net: Net,
        nodes: usize,
        clients: usize,
        root_key: &str,
        mut random: Random,
        trace: Trace,
    ) -> Self {
        let scale = if random.chance(250) { LONG } else { 1 };
        Self {
            net,
            place: nodes,
            nodes,
            twins: random.fork("twins"),
            redis: redis::Clients::new(random.fork("redis")),
            queues: queues::Queues::new(random.fork("queues")),
            careless: careless::Careless::new(random.fork("careless")),
            random,
            trace,
            root_key: root_key.to_owned(),
            once: None,
            tenants: Vec::new(),
            free_at: vec![0; clients],
            pending: BTreeMap::new(),
            waited: BTreeMap::new(),
            next_value: 0,
            scale,
            patience_ms: None,
            history: History::default(),
            expiring: Vec::new(),
            findings: Vec::new(),
            counts: BTreeMap::new(),
        }
    }

    fn send(&mut self, now: u64, to: Place, key: &str, call: (Method, &str, Option<Value>), pending: Pending) -> u64 {
        let (method, below, body) = call;
        let is_private = below.starts_with("/admin") || below.starts_with(path::READYZ);
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{below}", path::BASE))
            .header("authorization", format!("Bearer {key}"))
            .header("accept", "application/problem+json")
            .header("content-length", body.len());
        let request = match &pending {
            Pending::Single { again: Some(again), .. } => again.add_header(request),
            Pending::Pushes(pushes) => pushes.add_header(request),
            Pending::Waited if let Some(once) = self.once => request.header("idempotency-key", once),
            _ => request,
        };
        let request = request.body(Body::from(body)).expect("a well-formed request");
        let id = self.net.request(self.place, to, is_private, request);
        self.pending.insert(id, (now, pending));
        id
    }

    /// Sends an admin request. [`Clients::take_answer`] returns the response later.
    pub(crate) fn administer(&mut self, now: u64, to: Place, call: (Method, &str, Option<Value>)) -> u64 {
        let key = self.root_key.clone();
        self.send(now, to, &key, call, Pending::Waited)
    }

    /// Sends a tenant's request. [`Clients::take_answer`] returns the response later.
    pub(crate) fn ask(&mut self, now: u64, to: Place, key: &str, call: (Method, &str, Option<Value>)) -> u64 {
        self.send(now, to, key, call, Pending::Waited)
    }

    /// Takes the response to request `id`. `None` if it is still pending, and `Some(None)` if the connection broke or
    /// the request timed out.
    pub(crate) fn take_answer(&mut self, id: u64) -> Option<Option<Answer>> {
        self.waited.remove(&id)
    }

    /// Processes responses, times out slow requests, and sends new requests if `asks` is set.
    pub(crate) fn step(&mut self, now: u64, asks: bool) {
        for (id, answer) in self.net.responses(self.place) {
            if let Some((_, pending)) = self.pending.remove(&id) {
                self.answered(now, id, pending, answer);
            }
        }
        let late: Vec<u64> =
            self.pending.iter().filter(|(_, (at, it))| at + it.timeout_ns() <= now).map(|(id, _)| *id).collect();
        for id in late {
            let (_, pending) = self.pending.remove(&id).expect("it is there");
            self.answered(now, id, pending, None);
        }
        for client in 0..self.free_at.len() {
            if asks && self.free_at[client] <= now {
                self.free_at[client] = u64::MAX;
                self.begin(now, client);
            }
        }
        if asks {
            self.send_pipelines(now);
            self.use_queues(now);
            self.be_careless(now);
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    fn begin(&mut self, now: u64, client: usize) {
        let tenant = usize::try_from(self.random.below(self.tenants.len() as u64)).expect("an index");
        let store = if self.random.chance(600) { Store::Values } else { Store::Cache };
        let key = self.random.pick(&keys(store)).clone();
        self.next_value += 1;
        let value = self.next_value;
        let asked = match (self.random.below(10), is_counter(&key)) {
            (0..=3, _) => Asked::Get,
            (4, _) => Asked::Delete,
            (5, false) => Asked::SetNx(value),
            (5, true) => Asked::SetNx(value * COUNTER_STEP),
            (_, true) => Asked::Bump(*self.random.pick(&AMOUNTS)),
            // Expect a recently written value, so that the swap has a chance to succeed.
            (6 | 7, false) => {
                Asked::Cas { old: value - i64::try_from(self.random.between(1, 12)).expect("small"), new: value }
            }
            (_, false) => Asked::Set(value),
        };
        self.ask_single(now, Some(client), tenant, store, key, asked);
        if self.random.chance(30) {
            let (to, key) = (self.any_node(), self.tenants[tenant].key.clone());
            let pending = Pending::Usage { tenant, called_ns: now };
            self.send(now, to, &key, (Method::GET, path::LIMITS, None), pending);
        }
        if self.random.chance(30) {
            let (to, key) = (self.any_node(), self.tenants[tenant].key.clone());
            let body = json!({"prefix": "key", "offset": 0, "limit": 100});
            let below = format!("{}{}", path::VS, path::ITERATE);
            let pending = Pending::Page { tenant, called_ns: now };
            self.send(now, to, &key, (Method::POST, &below, Some(body)), pending);
        }
        if self.random.chance(100) {
            self.ask_stale(now, tenant);
        }
        if self.twins.chance(100) {
            self.ask_twins(now, tenant);
        }
    }

    fn ask_stale(&mut self, now: u64, tenant: usize) {
        let (to, key) = (self.any_node(), self.tenants[tenant].key.clone());
        let below = format!("{}?key=key%200&consistency=stale", path::VS);
        self.send(now, to, &key, (Method::GET, &below, None), Pending::Stale { tenant, called_ns: now });
    }

    pub(crate) fn any_node(&mut self) -> Place {
        usize::try_from(self.random.below(self.nodes as u64)).expect("a place")
    }

    fn ask_single(&mut self, now: u64, client: Option<usize>, tenant: usize, store: Store, key: String, asked: Asked) {
        let to = self.any_node();
        let text = |number| text(number, is_counter(&key), self.scale);
        // A bump would keep the expiry of another value.
        let may_expire = !is_counter(&key) && matches!(asked, Asked::Set(_) | Asked::SetNx(_) | Asked::Cas { .. });
        let ttl_ms = may_expire.then(|| self.random.chance(300).then(|| self.random.between(1, 3_000))).flatten();
        let root = if store == Store::Values { path::VS } else { path::CACHE };
        let legacy = if store == Store::Values { "" } else { path::CACHE };
        let (below, body) = match asked {
            Asked::Get => (format!("{root}{}", path::GET), json!({"key": key})),
            Asked::Set(value) => (root.to_owned(), json!({"key": key, "value": text(value)})),
            Asked::SetNx(value) => (format!("{root}{}", path::SETNX), json!({"key": key, "value": text(value)})),
            Asked::Cas { old, new } => {
                (format!("{root}{}", path::CAS), json!({"key": key, "old_value": text(old), "new_value": text(new)}))
            }
            Asked::Delete => (format!("{legacy}/delete"), json!({"key": key})),
            Asked::Expire(_) => unreachable!("no client asks for it"),
            Asked::Bump(by) => (format!("{root}{}", path::BUMP), json!({"key": key, "value": by.to_string()})),
        };
        let mut body = body;
        if let Some(ttl_ms) = ttl_ms {
            body["ttl_ms"] = json!(ttl_ms);
        }
        let name = format!("{}/{key}", self.tenants[tenant].name);
        let operation = Operation { store, key: name, request: asked, called_ns: now, outcome: Outcome::Unknown };
        let token = self.tenants[tenant].key.clone();
        let is_named = store == Store::Values && asked != Asked::Get && self.twins.chance(500);
        let again = is_named.then(|| {
            self.next_value += 1;
            Box::new(Again::new(self.next_value, below.clone(), body.clone()))
        });
        let pending = Pending::Single { tenant, client, operation, ttl_ms, again };
        self.send(now, to, &token, (Method::POST, &below, Some(body)), pending);
    }

    /// Deletes the tenant through a random node.
    pub(crate) fn delete_tenant(&mut self, now: u64, tenant: usize) {
        let (to, root) = (self.any_node(), self.root_key.clone());
        self.tenants[tenant].deletion_called_ns.get_or_insert(now);
        let body = json!({"key": self.tenants[tenant].key});
        self.send(now, to, &root, (Method::POST, path::ADMIN_DELETE, Some(body)), Pending::Deletion { tenant });
    }

    /// Changes a tenant's quotas, at any node.
    pub(crate) fn change_limits(&mut self, now: u64, tenant: usize, disk: u64, memory: u64) {
        let (to, root) = (self.any_node(), self.root_key.clone());
        let of_tenant = &mut self.tenants[tenant];
        let max = &mut of_tenant.quota_max;
        *max = (max.0.max(disk), max.1.max(memory));
        of_tenant.quota = None;
        of_tenant.quota_epoch += 1;
        of_tenant.quota_changes_overlap |= of_tenant.quota_changes > 0;
        of_tenant.quota_changes += 1;
        let body = json!({
            "api_key": self.tenants[tenant].key,
            "limits": {"bytes_on_disk": disk, "bytes_in_memory": memory},
        });
        let pending = Pending::Limits { tenant, quota: (disk, memory) };
        self.send(now, to, &root, (Method::POST, path::ADMIN_LIMITS_SET, Some(body)), pending);
    }

    fn answered(&mut self, now: u64, id: u64, pending: Pending, answer: Option<Answer>) {
        let Some((pending, answer)) = self.send_again(now, pending, answer) else { return };
        match pending {
            Pending::Single { tenant, client, operation, ttl_ms, .. } => {
                if let Some(client) = client {
                    self.free_at[client] = now + self.random.between(1, 40) * MS_NS;
                }
                self.finish_single(now, tenant, operation, ttl_ms, answer);
            }
            Pending::Usage { tenant, called_ns } => {
                if let Some(usage) = self.served(tenant, called_ns, &answer) {
                    self.check_quota(tenant, &usage);
                }
            }
            Pending::Page { tenant, called_ns } => {
                if let Some(page) = self.served(tenant, called_ns, &answer) {
                    self.check_page(tenant, &page);
                }
            }
            Pending::Stale { tenant, called_ns } => drop(self.served(tenant, called_ns, &answer)),
            Pending::Twins { tenant, called_ns } => {
                if let Some(found) = self.served(tenant, called_ns, &answer) {
                    self.check_twins(tenant, &found);
                }
            }
            Pending::Careless(act) => self.check_careless(now, act, answer),
            Pending::Freeze(step) => self.continue_freeze(now, step, answer),
            Pending::Rotation(step) => self.continue_rotation(now, step, answer),
            Pending::Redis(sent) => self.finish_pipeline(now, sent, answer),
            Pending::Queue(sent) => self.finish_queue_request(now, sent, answer),
            Pending::Pushes(pushes) => self.finish_pushes(now, pushes, answer),
            Pending::Ignored => {}
            Pending::Limits { tenant, quota } => self.tenants[tenant].quota_changed(now, quota, answer.as_ref()),
            Pending::Deletion { tenant } => {
                let done = answer.is_some_and(|answer| [200, 404].contains(&answer.status));
                let tenant = &mut self.tenants[tenant];
                if done {
                    tenant.deletion_acknowledged_ns.get_or_insert(now);
                }
            }
            Pending::Waited => {
                self.waited.insert(id, answer);
            }
        }
    }

    /// Returns the body of a 200 response. Records a violation if the tenant's deletion was acknowledged before the
    /// request.
    fn served(&mut self, tenant: usize, called_ns: u64, answer: &Option<Answer>) -> Option<Value> {
        let answer = answer.as_ref().filter(|answer| answer.status == 200)?;
        self.check_not_deleted(tenant, called_ns);
        serde_json::from_slice(&answer.body).ok()
    }

    fn check_not_deleted(&mut self, tenant: usize, called_ns: u64) {
        let Tenant { name, deletion_acknowledged_ns, .. } = &self.tenants[tenant];
        if deletion_acknowledged_ns.is_some_and(|at| at < called_ns) {
            self.findings
                .push(format!("tenant {name} was served {called_ns} ns, after its deletion had been acknowledged"));
        }
    }

    fn check_quota(&mut self, tenant: usize, usage: &Value) {
        let Tenant { name, quota_max, .. } = &self.tenants[tenant];
        for (field, max) in [("bytes_on_disk", quota_max.0), ("bytes_in_memory", quota_max.1)] {
            let used = usage["usage"][field].as_u64().unwrap_or(u64::MAX);
            if used > max {
                self.findings.push(format!("tenant {name} uses {used} {field}, and never had more than {max}"));
            }
        }
    }

    fn check_page(&mut self, tenant: usize, page: &Value) {
        let found: Vec<&str> = page.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let known = all_keys(Store::Values);
        let is_sorted = found.windows(2).all(|pair| pair[0] < pair[1]);
        if !is_sorted || found.iter().any(|key| !known.iter().any(|known| known == key)) {
            self.findings.push(format!("tenant {} was shown the keys {found:?}", self.tenants[tenant].name));
        }
    }

    fn finish_single(
        &mut self,
        now: u64,
        tenant: usize,
        mut operation: Operation,
        ttl_ms: Option<u64>,
        answer: Option<Answer>,
    ) {
        let called_ns = operation.called_ns;
        let body = self.served(tenant, called_ns, &answer);
        operation.outcome = match answer {
            None => Outcome::Unknown,
            Some(answer) => self.outcome(now, &operation, body.as_ref(), &answer),
        };
        let outcome = match operation.outcome {
            Outcome::Known { .. } => "answered",
            Outcome::Unknown => "unknown",
            Outcome::Refused => "refused",
        };
        *self.counts.entry(outcome).or_default() += 1;
        let operation = self.note(now, tenant, operation, ttl_ms);
        self.history.push_pipeline(operation);
    }

    /// Notes a finished operation in the trace, and its expiry. Returns the operation as the oracle must see it, if at all.
    fn note(&mut self, now: u64, tenant: usize, operation: Operation, ttl_ms: Option<u64>) -> Option<Operation> {
        if !self.is_judged(tenant, &operation) {
            return None;
        }
        if let Some(ttl_ms) = ttl_ms {
            self.expiring.push(Expiring { write: operation.clone(), ttl_ms });
        }
        let Operation { key, request, called_ns, outcome, .. } = &operation;
        self.trace.note(now, &format!("{key} {request:?} ttl {ttl_ms:?} from {called_ns} {outcome:?}"));
        // Nothing is promised for requests during the tenant's deletion.
        match self.tenants[tenant].deletion_called_ns {
            Some(at) if at <= *called_ns => None,
            Some(at) if at <= now => Some(Operation { outcome: Outcome::Unknown, ..operation }),
            Some(_) | None => Some(operation),
        }
    }

    fn outcome(&mut self, now: u64, operation: &Operation, body: Option<&Value>, answer: &Answer) -> Outcome {
        let request = operation.request;
        let reply = if answer.status == 200 {
            Reply::from_success(request, || number(body))
        } else {
            let problem: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
            if problem["code"] == Code::UpgradeUnfinished.as_str() {
                // The cluster refuses this until every node has reported its feature level.
                return Outcome::Refused;
            }
            match serde_json::from_value(problem["code"].clone()).ok() {
                // A disk failure or a bug: the outcome is unknown, and the node stops.
                Some(Code::Internal) => Some(Reply::Unknown),
                code => code.and_then(|code| Reply::from_code(request, code)),
            }
        };
        if let Some(Reply::Refused(code)) = reply {
            *self.counts.entry(code.as_str()).or_default() += 1;
        }
        let Some(reply) = reply else {
            let text = String::from_utf8_lossy(&answer.body);
            self.findings.push(format!("{request:?} was answered {} {text}", answer.status));
            return Outcome::Unknown;
        };
        reply.outcome(now, answer.generation)
    }
}

fn number(body: Option<&Value>) -> Option<i64> {
    body?["data"].as_str()?.parse().ok()
}
