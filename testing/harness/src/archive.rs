//! An admin's requests about the history of a cluster. Each goes to a node that runs, and waits through outages.

use std::{
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
};

use serde_json::{Value, json};

use crate::{Answer, Client, books::until_served, cluster::Cluster, wait_for};

/// The settings of a history of one day, without a destination.
pub const HISTORY: &str = "backup_every = \"365d\"\nbackup_history = \"1d\"\n";

/// [`HISTORY`] in a directory.
pub fn in_directory(dir: &Path) -> String {
    format!("{HISTORY}backup_directory = {dir:?}\n")
}

impl Cluster {
    /// `Null` stands for a `GET`.
    pub fn ask_admin(&self, path: &str, body: &Value) -> Answer {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let node = self.nodes.iter().enumerate().find(|(number, _)| self.is_running(*number)).unwrap().1;
        let (method, body) = if body.is_null() { ("GET", String::new()) } else { ("POST", body.to_string()) };
        let once = format!("Idempotency-Key: {}\r\n", NEXT.fetch_add(1, Ordering::Relaxed));
        let headers = if path.ends_with("/restore") { &once } else { "" };
        until_served(|| {
            Client::connect(node.private).key(&self.root_key).request_with(method, path, headers, body.as_bytes())
        })
    }

    /// A tenant's history, once something can be restored.
    pub fn history(&self, tenant: &str) -> Value {
        let ask = || self.ask_admin("/admin/history", &json!({"key_uuid": tenant}));
        let has_begun = |answer: &Answer| answer.status != 409;
        wait_for("a window", || {
            Some(ask()).filter(has_begun).map(|it| it.json()).filter(|it| it["windows"][0].is_object())
        })
    }

    /// The position of the newest state.
    pub fn position(&self, tenant: &str) -> String {
        self.history(tenant)["windows"].as_array().unwrap().last().unwrap()["to"]["position"].to_string()
    }

    /// Begins a restore, which must be accepted.
    pub fn begin_restore(&self, request: &Value) -> Value {
        let answer = self.ask_admin("/admin/history/restore", request);
        assert_eq!(answer.status, 200, "{request}: {}", answer.text());
        answer.json()
    }

    /// The restore, once it has reached one of these stages or has ended.
    pub fn await_restore(&self, begun: &Value, stages: &[&str]) -> Value {
        let is_due = |stage: &str| stages.contains(&stage) || ["done", "failed", "cancelled"].contains(&stage);
        let mut restore = wait_for("a stage of a restore", || {
            let all = self.ask_admin("/admin/history/restores", &Value::Null).json();
            let restore = all["restores"].as_array()?.iter().find(|it| it["id"] == begun["id"])?;
            is_due(restore["stage"].as_str()?).then(|| restore.clone())
        });
        restore["new_key"] = begun["new_key"].clone();
        restore
    }

    /// Runs a restore, which must succeed.
    pub fn restore(&self, request: &Value) -> Value {
        let restore = self.await_restore(&self.begin_restore(request), &[]);
        assert_eq!(restore["stage"], "done", "{request}: {restore}");
        restore
    }

    /// Restores a tenant into a new one, and returns its secret.
    pub fn copy_of(&self, tenant: &str, at: &str) -> String {
        self.restore(&json!({"key_uuid": tenant, "at": at, "as": "copy"}))["new_key"].as_str().unwrap().to_owned()
    }

    /// Why a restore is refused or fails.
    pub fn restore_refusal(&self, request: &Value) -> String {
        let answer = self.ask_admin("/admin/history/restore", request);
        if answer.status != 200 {
            return answer.text().to_owned();
        }
        let restore = self.await_restore(&answer.json(), &[]);
        restore["failure"].as_str().unwrap_or_else(|| panic!("{request} has not failed: {restore}")).to_owned()
    }

    /// Waits until all writes so far are archived.
    pub fn await_archive(&self, tenant: &str) {
        self.restore(&json!({"key_uuid": tenant, "at": "now", "dry_run": true}));
    }

    /// Waits until the cluster's status lists a problem with this text.
    pub fn await_problem(&self, text: &str) {
        wait_for(text, || self.ask_admin("/admin/cluster/status", &Value::Null).text().contains(text).then_some(()));
    }
}
