//! The operator's requests: readiness of all nodes, creation of tenants, and the final contents.

use std::collections::BTreeMap;

use api::path;
use axum::http::Method;
use insidb_oracle::Store;
use serde_json::{Value, json};
use server::embed::Embedded;

use super::{MS_NS, QUOTA_BYTES_MAX, RECOVERY_MS, World};
use crate::{
    clients::{Tenant, all_keys, careless, queues::Queues},
    invariants::{Invariant, Violation, contents, contents::Shown, holds},
    network::{Answer, Place},
};

/// How long an operator waits for an answer before it asks again.
const ANSWER_WAIT_MS: u64 = 2_000;

/// How long the last keys may take to expire and stop counting as usage.
const EXPIRY_NS: u64 = 20_000 * MS_NS;
/// How long to wait before the contents are read again.
const LOOK_AGAIN_TICKS: u64 = 250;

impl World {
    /// Waits until each node has served since its start, and serves both stores now.
    pub(super) fn await_all_serving(&mut self, what: &str) -> Result<(), Violation> {
        let until = self.now_ns + RECOVERY_MS * MS_NS;
        for place in 0..self.hosts.len() {
            let mut last = None;
            loop {
                let is_up = self.hosts[place].has_served() && self.hosts[place].app().is_some();
                if is_up {
                    let answer = self.administer(place, (Method::GET, path::READYZ, None), until)?;
                    if answer.as_ref().is_some_and(|answer| answer.status == 200) {
                        break;
                    }
                    last = answer.or(last);
                }
                if self.now_ns >= until {
                    let all = self.tell_all()?;
                    let detail =
                        format!("waiting for {what}: node {place} answers {last:?} after {RECOVERY_MS} ms\n{all}");
                    return Err(Violation { invariant: Invariant::ServesAgain, detail });
                }
                self.tick(false)?;
            }
        }
        Ok(())
    }

    /// The cluster's status, as each node reports it.
    fn tell_all(&mut self) -> Result<String, Violation> {
        let mut all = String::new();
        for place in 0..self.hosts.len() {
            let until = self.now_ns + 2_000 * MS_NS;
            let answer = self.administer(place, (Method::GET, path::CLUSTER_STATUS, None), until)?;
            let said = answer.map(|answer| String::from_utf8_lossy(&answer.body).into_owned());
            let cache = self.hosts[place].look(Embedded::describe_cache).unwrap_or_default();
            let missing = self.hosts[place].missing();
            all += &format!("  node {place}: {}\n{cache}\n{missing}\n", said.unwrap_or_else(|| "no answer".to_owned()));
        }
        Ok(all)
    }

    /// Sends an admin request and waits for the response. `None` if the connection broke or the wait timed out.
    fn administer(
        &mut self,
        place: Place,
        call: (Method, &str, Option<Value>),
        until: u64,
    ) -> Result<Option<Answer>, Violation> {
        let now = self.now_ns;
        let id = self.clients.administer(now, place, call);
        self.answer(id, until)
    }

    /// Waits for a response, with a timeout like an HTTP client's, since the request or the response may have been
    /// lost.
    pub(super) fn answer(&mut self, id: u64, until: u64) -> Result<Option<Answer>, Violation> {
        let until = until.min(self.now_ns + ANSWER_WAIT_MS * MS_NS);
        loop {
            if let Some(answer) = self.clients.take_answer(id) {
                return Ok(answer);
            }
            if self.now_ns >= until {
                return Ok(None);
            }
            self.tick(false)?;
        }
    }

    /// Retries a request until it is answered with 200 or 404, and returns the body. Fails after `RECOVERY_MS`.
    pub(super) fn insist(
        &mut self,
        place: Place,
        key: Option<&str>,
        call: (Method, &str, Option<Value>),
    ) -> Result<Value, Violation> {
        let until = self.now_ns + RECOVERY_MS * MS_NS;
        let mut last = None;
        loop {
            let (now, again) = (self.now_ns, call.clone());
            let id = match key {
                Some(key) => self.clients.ask(now, place, key, again),
                None => self.clients.administer(now, place, again),
            };
            let answer = self.answer(id, until)?;
            if let Some(answer) = answer.as_ref().filter(|answer| [200, 404].contains(&answer.status)) {
                return Ok(serde_json::from_slice(&answer.body).unwrap_or_default());
            }
            last = answer.or(last);
            holds(self.now_ns < until, Invariant::ServesAgain, || {
                format!("node {place} does not answer {} with 200, but {last:?}", call.1)
            })?;
        }
    }

    pub(super) fn make_api_key(&mut self, name: &str, patience_ms: Option<u64>) -> Result<String, Violation> {
        let made = self.insist(0, None, (Method::POST, path::ADMIN_CREATE, Some(json!({"key_name": name}))))?;
        let key = made["key"].as_str().unwrap_or_default().to_owned();
        if let Some(patience_ms) = patience_ms {
            let limits = json!({"api_key": key, "limits": {"patience_ms": patience_ms}});
            self.insist(0, None, (Method::POST, path::ADMIN_LIMITS_SET, Some(limits)))?;
        }
        Ok(key)
    }

    pub(super) fn make_tenant(&mut self) -> Result<(), Violation> {
        let name = format!("tenant {}", self.clients.tenants.len());
        let key = self.make_api_key(&name, self.clients.patience_ms)?;
        let scale = self.clients.scale;
        let mut quota = || self.random.between(150, QUOTA_BYTES_MAX) * scale;
        let quota = (quota(), quota());
        let evicts = self.clients.tenants.len() % 3 == 1;
        let limits = json!({
            "api_key": key,
            "limits": {
                "bytes_on_disk": quota.0,
                "bytes_in_memory": quota.1,
                "rate_per_second_data_limit": 1_000_000,
                "cache_when_full": if evicts { "evict" } else { "refuse" },
            },
        });
        self.insist(0, None, (Method::POST, path::ADMIN_LIMITS_SET, Some(limits)))?;
        self.clients.tenants.push(Tenant::new(name, key, quota, evicts));
        Ok(())
    }

    pub(super) fn check_contents(&mut self) -> Result<(), Violation> {
        for tenant in 0..self.clients.tenants.len() {
            if self.clients.tenants[tenant].deletion_called_ns.is_some() {
                continue;
            }
            for (store, root, usage) in
                [(Store::Values, path::VS, "bytes_on_disk"), (Store::Cache, path::CACHE, "bytes_in_memory")]
            {
                let until = self.now_ns + EXPIRY_NS;
                loop {
                    let mut shown = Vec::new();
                    for place in 0..self.hosts.len() {
                        shown.push((place, self.shown(place, tenant, store, root, usage)?));
                    }
                    match contents::check(&self.clients.tenants[tenant].name, store, &shown) {
                        Ok(()) => break,
                        Err(violation) if self.now_ns >= until => return Err(violation),
                        // Retry: keys may expire between two requests, and they count as usage until they are removed.
                        Err(_) => self.pass(LOOK_AGAIN_TICKS)?,
                    }
                }
            }
        }
        Ok(())
    }

    pub(super) fn make_further_tenants(&mut self) -> Result<(), Violation> {
        self.clients.queues.key = Some(self.make_api_key("queues", self.clients.patience_ms)?);
        let key = self.make_api_key("careless", self.clients.patience_ms)?;
        let limits = json!({"api_key": key, "limits": {"databases": careless::DATABASES, "cache_databases": careless::IN_CACHE}});
        self.insist(0, None, (Method::POST, path::ADMIN_LIMITS_SET, Some(limits)))?;
        self.clients.careless.key = Some(key);
        Ok(())
    }

    /// Checks the collections as each node shows them. A request of unknown outcome may still change them between the
    /// reads of contents and usage, so a node gets several tries.
    pub(super) fn check_queues(&mut self) -> Result<(), Violation> {
        let (key, route) = (self.clients.queues.key.clone(), format!("{}/0{}", path::REDIS, path::MULTI_EXEC));
        for place in 0..self.hosts.len() {
            for tries_left in (0..4).rev() {
                let replies = self.insist(place, key.as_deref(), (Method::POST, &route, Some(Queues::final_read())))?;
                let limits = self.insist(place, key.as_deref(), (Method::GET, path::LIMITS, None))?;
                match self.clients.queues.check(&replies, limits["usage"]["bytes_on_disk"].as_u64()) {
                    Ok(()) => break,
                    Err(detail) if tries_left == 0 => {
                        return Err(Violation { invariant: Invariant::Collections, detail });
                    }
                    Err(_) => self.pass(LOOK_AGAIN_TICKS)?,
                }
            }
        }
        Ok(())
    }

    pub(super) fn pass(&mut self, ticks: u64) -> Result<(), Violation> {
        (0..ticks).try_for_each(|_| self.tick(false))
    }

    fn shown(
        &mut self,
        place: Place,
        tenant: usize,
        store: Store,
        root: &str,
        usage: &str,
    ) -> Result<Shown, Violation> {
        let (mut values, api_key) = (BTreeMap::new(), self.clients.tenants[tenant].key.clone());
        for key in all_keys(store) {
            let below = format!("{root}{}", path::GET);
            let got = self.insist(place, Some(&api_key), (Method::POST, &below, Some(json!({"key": key}))))?;
            if let Some(value) = got["data"].as_str() {
                values.insert(key, value.to_owned());
            }
        }
        let below = format!("{root}{}", path::ITERATE);
        let body = json!({"prefix": "key", "offset": 0, "limit": 100});
        let page = self.insist(place, Some(&api_key), (Method::POST, &below, Some(body)))?;
        let page = page.as_array().into_iter().flatten().filter_map(|key| key.as_str().map(str::to_owned)).collect();
        let limits = self.insist(place, Some(&api_key), (Method::GET, path::LIMITS, None))?;
        let usage_bytes = limits["usage"][usage].as_u64().unwrap_or(u64::MAX);
        Ok(Shown { values, page, usage_bytes })
    }
}
