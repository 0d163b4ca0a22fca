//! Runs `insid` and `insic` from a shell, as the manual does.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use serde_json::Value;

use crate::{harness::wait_for, tour::programs};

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
        let (log, addresses) = (format!("{dir}.log"), self.path(dir).join("data/addresses.json"));
        drop(fs::remove_file(&addresses));
        let mut run = self.shell(&format!("exec insid run --config {dir}/insid.toml --public {host}:0"));
        self.nodes.push(run.stderr(File::create(self.path(&log)).unwrap()).spawn().unwrap());
        wait_for("the node to serve", || {
            assert_eq!(self.nodes.last_mut().unwrap().try_wait().unwrap(), None, "{}", self.text(&log));
            serde_json::from_slice(&fs::read(&addresses).ok()?).ok()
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
