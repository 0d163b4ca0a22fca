//! Runs `insid` and `insic` from a shell, as the manual does.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use serde_json::Value;

use crate::{harness::wait_for, tour::programs};

const ADDRESSES: &str = "data/addresses.json";

/// A working directory, and the nodes that run in it. They are killed on drop.
pub(crate) struct Site {
    home: tempfile::TempDir,
    pub(crate) nodes: Vec<Child>,
    pub(crate) variables: Vec<(&'static str, &'static str)>,
}

impl Site {
    pub(crate) fn new() -> Self {
        Self { home: tempfile::tempdir().unwrap(), nodes: Vec::new(), variables: Vec::new() }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub(crate) fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub(crate) fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(self.home.path()).stdin(Stdio::null()).env_clear();
        shell.env("PATH", format!("{}:{}", programs().display(), std::env::var("PATH").unwrap()));
        shell.env("HOME", self.home.path()).envs(self.variables.clone());
        shell
    }

    /// Runs a script, and returns its exit code and all that it printed.
    pub(crate) fn try_run(&self, script: &str) -> (Option<i32>, String) {
        let output = self.shell(script).output().unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    pub(crate) fn run(&self, script: &str) -> String {
        let (code, said) = self.try_run(script);
        assert_eq!(code, Some(0), "{script}: {said}");
        said
    }

    /// Starts the node in `dir` with its public listener on `host`, and returns its addresses once it serves.
    pub(crate) fn serve(&mut self, dir: &str, host: &str) -> Value {
        self.start(dir, host);
        self.await_addresses(dir, self.nodes.len() - 1)
    }

    /// Starts all nodes of a new cluster, which forms only then. Returns the addresses of the first.
    pub(crate) fn serve_cluster(&mut self, dir: &str, hosts: &[&str]) -> Value {
        let (first, dirs) = (self.nodes.len(), Vec::from_iter((1..=hosts.len()).map(|it| format!("{dir}/node{it}"))));
        dirs.iter().zip(hosts).for_each(|(dir, host)| self.start(dir, host));
        Vec::from_iter(dirs.iter().zip(first..).map(|(dir, node)| self.await_addresses(dir, node))).remove(0)
    }

    fn start(&mut self, dir: &str, host: &str) {
        drop(fs::remove_file(self.path(dir).join(ADDRESSES)));
        let mut run = self.shell(&format!("exec insid run --config {dir}/insid.toml --public {host}:0"));
        self.nodes.push(run.stderr(File::create(self.path(&format!("{dir}.log"))).unwrap()).spawn().unwrap());
    }

    fn await_addresses(&mut self, dir: &str, node: usize) -> Value {
        wait_for("the node to serve", || {
            assert_eq!(self.nodes[node].try_wait().unwrap(), None, "{}", self.text(&format!("{dir}.log")));
            serde_json::from_slice(&fs::read(self.path(dir).join(ADDRESSES)).ok()?).ok()
        })
    }

    pub(crate) fn kill_all(&mut self) {
        self.nodes.drain(..).for_each(|mut node| drop((node.kill(), node.wait())));
    }

    pub(crate) fn assert_settings(&self, dir: &str, lines: &[&str]) {
        let config = self.text(&format!("{dir}/insid.toml"));
        for line in lines {
            assert!(config.lines().any(|found| found == *line), "{line} in {config}");
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.kill_all();
    }
}
