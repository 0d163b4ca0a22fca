//! Replays the `insic` and `insid` command lines in `commands.txt`, and checks that their output and exit codes are
//! unchanged.

use std::process::{Command, Stdio};

use serde_json::json;

use super::requests::fits;
use crate::{harness::Server, tour::programs};

/// A command line that begins with `$`, and its expected output.
struct Step<'a> {
    script: &'a str,
    printed: String,
    exit: i32,
}

fn steps(text: &str) -> Vec<Step<'_>> {
    let mut steps: Vec<Step<'_>> = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with("# ")) {
        if let Some(script) = line.strip_prefix("$ ") {
            steps.push(Step { script, printed: String::new(), exit: 0 });
            continue;
        }
        let step = steps.last_mut().unwrap();
        match line.strip_prefix("exit ") {
            Some(exit) => step.exit = exit.parse().unwrap(),
            None => step.printed = format!("{}{line}\n", step.printed),
        }
    }
    steps
}

/// Whether the output matches the recorded output. JSON may have additional fields.
fn is_same(expected: &str, found: &str) -> bool {
    match (serde_json::from_str(expected), serde_json::from_str(found)) {
        (Ok(expected), Ok(found)) => fits(&expected, &found),
        _ => expected.trim_end() == found.trim_end(),
    }
}

#[test]
fn commands_are_taken_and_answer_as_they_did() {
    for text in super::texts("commands.txt") {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::start(&dir.path().join("node"));
        let (key, uuid) = server.create_key_with_id("tenant");
        let limits = json!({"key_uuid": uuid, "limits": {"rate_per_second_data_limit": 100_000}});
        assert_eq!(server.admin("POST", "/admin/limits/set", &limits.to_string()).status, 200);
        let path = format!("{}:{}", programs().display(), std::env::var("PATH").unwrap());
        for step in steps(&text) {
            let mut shell = Command::new("sh");
            shell.args(["-c", step.script]).current_dir(dir.path()).stdin(Stdio::null());
            shell.env_clear().env("PATH", &path).env("XDG_CONFIG_HOME", dir.path());
            shell.env("INSIDB_URL", format!("http://{}", server.public));
            shell.env("INSIDB_ADMIN_URL", format!("http://{}", server.private));
            shell.env("INSIDB_API_KEY", &key).env("KEY_UUID", &uuid).env("ROOT_KEY", &server.root_key);
            let output = shell.output().unwrap();
            let [printed, said] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
            assert_eq!(output.status.code(), Some(step.exit), "{}\n{said}", step.script);
            assert!(is_same(&step.printed, &printed), "{}\n{}\n{printed}", step.script, step.printed);
        }
    }
}
