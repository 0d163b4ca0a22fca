//! `insic import` from real servers and from files, exports to servers and as CSV, and the undoing of a clear.
//!
//! `INSIDB_TEST_REDIS` names another program for `redis-server`, such as `valkey-server`.

mod cuts;
mod databases;
mod ending;
mod fields;
mod files;
mod follow;
mod libraries;
mod limits;
mod losses;
mod out;
mod relay;
mod replace;
mod scriptless;
mod servers;
mod shards;
mod sources;
mod spreadsheet;

use std::{
    io::Write,
    process::{Child, Command, Stdio},
};

use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use crate::{harness::Server, tour::programs};

/// A node with one tenant.
struct Tenant {
    server: Server,
    key: String,
    dir: TempDir,
}

/// The exit code of `insic`, and what it has printed.
#[derive(Debug)]
pub(crate) struct Ran(i32, pub(crate) String, pub(crate) String);

impl Ran {
    pub(crate) fn of(child: Child) -> Self {
        let (output, text) = (child.wait_with_output().unwrap(), |bytes| String::from_utf8(bytes).unwrap());
        Self(output.status.code().unwrap(), text(output.stdout), text(output.stderr))
    }

    #[track_caller]
    pub(crate) fn is(&self, exit: i32, words: &str) -> &Self {
        assert!(self.0 == exit && (self.1.contains(words) || self.2.contains(words)), "{self:.1000?}");
        self
    }

    /// Checks for success without a warning.
    #[track_caller]
    fn is_quiet(&self, words: &str) {
        assert_eq!(self.is(0, words).2, "");
    }

    /// The count in the error of an import that broke off.
    fn imported_before(&self) -> u64 {
        self.2.split(" keys were imported before").next().unwrap().rsplit(' ').next().unwrap().parse().unwrap()
    }
}

impl Tenant {
    fn start() -> Self {
        Self::start_with(&[])
    }

    fn start_with(env: &[(&str, &str)]) -> Self {
        let dir = tempdir().unwrap();
        let server = Server::start_with(&dir.path().join("node"), &[], env);
        let key = server.create_key("shop");
        Self { server, key, dir }
    }

    /// Kills the node, and starts it at the same addresses.
    fn restart(self) -> Self {
        let server = self.server;
        let (dir, addresses) = (server.dir.clone(), [server.public, server.private, server.resp.unwrap()]);
        server.kill();
        Self { server: Server::start_at(&dir, addresses), ..self }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(programs().join("insic"));
        command
            .args(["--url", &format!("http://{}", self.server.public)])
            .args(arguments)
            .env("INSIDB_API_KEY", &self.key);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn run(&self, arguments: &[&str]) -> Ran {
        Ran::of(self.command(arguments).spawn().unwrap())
    }

    fn import(&self, file: impl AsRef<[u8]>, options: &[&str]) -> Ran {
        let mut child = self.command(&[&["import", "-"], options].concat()).spawn().unwrap();
        // The command may end before it has read everything.
        drop(child.stdin.take().unwrap().write_all(file.as_ref()));
        Ran::of(child)
    }

    fn ask(&self, command: Value) -> Value {
        let answer = self.server.client(&self.key).post("/redis/0", command);
        assert_eq!(answer.status, 200, "{}", answer.text());
        answer.json()["result"].take()
    }

    /// The export, with `true` in place of each expiry.
    fn contents(&self) -> Vec<Value> {
        let line = |line: &str| {
            let mut record: Value = serde_json::from_str(line).unwrap();
            record.get_mut("expires_at_ms").into_iter().for_each(|expiry| *expiry = true.into());
            record
        };
        self.run(&["export"]).is(0, "").1.lines().map(line).collect()
    }

    fn limit(&self, limits: Value) {
        let body = json!({"api_key": self.key, "limits": limits});
        assert_eq!(self.server.admin("POST", "/admin/limits/set", &body.to_string()).status, 200);
    }

    /// Gives the tenant sixteen durable databases, and a rate limit that no test meets.
    fn for_redis() -> Self {
        let tenant = Self::start();
        tenant.limit(json!(api::account::LimitsPatch::for_redis()));
        tenant.limit(json!({"rate_per_second_data_limit": 1_000_000}));
        tenant
    }

    fn url(&self) -> String {
        format!("redis://:{}@{}", self.key, self.server.resp.unwrap())
    }

    fn usage(&self) -> u64 {
        self.server.client(&self.key).get("/limits").json()["usage"]["bytes_on_disk"].as_u64().unwrap()
    }
}
