//! Running `insic`.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::scripted::Server;

/// An isolated user environment: a temporary home directory and no environment variables.
pub(crate) struct Insic {
    pub(crate) home: TempDir,
    environment: Vec<(&'static str, String)>,
}

/// The exit code and the output of a finished process.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Finished {
    pub(crate) exit: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Insic {
    /// Without URL and key.
    pub(crate) fn bare() -> Self {
        Self { home: TempDir::new().unwrap(), environment: Vec::new() }
    }

    /// With both listeners of `server` and the key `insi_env` in the environment.
    pub(crate) fn of(server: &Server) -> Self {
        Self::bare()
            .with("INSIDB_URL", server.url())
            .with("INSIDB_ADMIN_URL", server.url())
            .with("INSIDB_API_KEY", "insi_env")
    }

    pub(crate) fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.environment.push((name, value.into()));
        self
    }

    /// The program, ready to be started.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        self.program(env!("CARGO_BIN_EXE_insic"), arguments)
    }

    fn program(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("XDG_CONFIG_HOME", self.home.path()).envs(self.environment.iter().cloned());
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Finished {
        Finished::of(self.command(arguments).output().unwrap())
    }

    /// Runs with `input` piped in.
    pub(crate) fn pipe(&self, input: &[u8], arguments: &[&str]) -> Finished {
        Finished::with_input(self.command(arguments), input)
    }

    /// Types `insic` with these arguments at a prompt of bash, and then `typed`.
    pub(crate) fn on_terminal(&self, typed: &str, arguments: &str) -> Finished {
        self.at_prompt("bash --norc --noediting", &format!("\"$INSIC\" {arguments}"), typed)
    }

    /// Types a command line, and then `typed`, into an interactive shell on a pseudo-terminal from util-linux's `script`.
    /// `$INSIC` names the program. Everything that the command shows is returned as standard output.
    pub(crate) fn at_prompt(&self, shell: &str, line: &str, typed: &str) -> Finished {
        let mut script = self.program("script", &["-qec", &format!("exec {shell} -i"), "/dev/null"]);
        script.env("INSIC", env!("CARGO_BIN_EXE_insic")).env("HOME", self.home.path()).current_dir(self.home.path());
        let mut script = script.stdin(Stdio::piped()).spawn().unwrap();
        let (mut keyboard, mut screen) = (script.stdin.take().unwrap(), BufReader::new(script.stdout.take().unwrap()));
        // A shell may read ahead, so the answer is typed only once the command line has begun to run.
        writeln!(keyboard, "stty -echo; printf '\\1'; {line}; exit 2>/dev/null").unwrap();
        screen.skip_until(1).unwrap();
        // Ignore a broken pipe: a program that does not read its input may have exited.
        let _ = keyboard.write_all(typed.as_bytes());
        drop(keyboard);
        let mut stdout = Vec::new();
        screen.read_to_end(&mut stdout).unwrap();
        Finished::of(std::process::Output { stdout, ..script.wait_with_output().unwrap() })
    }

    pub(crate) fn profiles(&self) -> PathBuf {
        self.home.path().join("insidb/profiles.toml")
    }
}

impl Finished {
    fn with_input(mut command: Command, input: &[u8]) -> Self {
        let mut child = command.stdin(Stdio::piped()).spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        // Ignore a broken pipe: a program that does not read its input may have exited.
        let _ = child.stdin.take().unwrap().write_all(input);
        Self::of(child.wait_with_output().unwrap())
    }

    fn of(output: std::process::Output) -> Self {
        Self {
            exit: output.status.code().unwrap(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }

    /// Asserts exit code and standard output.
    #[track_caller]
    pub(crate) fn is(&self, exit: i32, stdout: &str) -> &Self {
        assert_eq!((self.exit, self.stdout.as_str()), (exit, stdout), "{self:?}");
        self
    }

    /// Asserts that standard error holds `text`.
    #[track_caller]
    pub(crate) fn says(&self, text: &str) -> &Self {
        assert!(self.stderr.contains(text), "{self:?}");
        self
    }
}
