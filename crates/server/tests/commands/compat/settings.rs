//! Checks that every setting in `settings.toml` is still accepted, in a file and in the environment.

use std::{
    path::Path,
    process::{Command, Output},
};

/// Former settings, which are only accepted.
const RETIRED: [&str; 2] = ["resp_strict_select", "safeguards"];

fn insid(arguments: &[&str], environment: &[(String, String)]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_insid"));
    command.args(arguments).env_remove("RUST_LOG").envs(environment.iter().cloned());
    let Output { status, stdout, stderr } = command.output().unwrap();
    assert!(status.success(), "{}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).unwrap()
}

/// `name = value` of each setting, without comments.
fn settings(toml: &str) -> Vec<(&str, &str)> {
    toml.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(" = ")).collect()
}

#[test]
fn settings_are_taken_from_a_file_and_from_the_environment() {
    let dir = tempfile::tempdir().unwrap();
    let parent = dir.path().to_str().unwrap();
    // Makes the certificates that the settings name.
    insid(&["init", "--data-dir", parent, "--nodes", "3", "--peer-tls", "--certificate-for", "localhost"], &[]);
    let node = dir.path().join("node1");
    let check =
        |file: &Path, environment: &[(String, String)]| insid(&["check-config", file.to_str().unwrap()], environment);
    for text in super::texts("settings.toml") {
        // A hold below level 10 is the one value that is refused.
        let text =
            text.replace("DIR", node.to_str().unwrap()).replace("feature_level_max = 9", "feature_level_max = 10");
        // The budget must lower none of the sizes, on any machine.
        let text = if text.contains("\nmemory =") { text } else { format!("memory = \"65536MiB\"\n{text}") };
        let file = node.join("stored.toml");
        std::fs::write(&file, &text).unwrap();
        let shown = check(&file, &[]);
        let is_taken = |setting: &(&str, &str)| RETIRED.contains(&setting.0) || settings(&shown).contains(setting);
        assert!(settings(&text).iter().all(is_taken), "{text}\n{shown}");

        let unquoted = |value: &str| value.trim_matches('"').to_owned();
        let variable = |(name, value): &(&str, &str)| (format!("INSIDB_{}", name.to_uppercase()), unquoted(value));
        let environment: Vec<_> = settings(&text).iter().map(variable).collect();
        std::fs::write(&file, "").unwrap();
        assert_eq!(settings(&check(&file, &environment)), settings(&shown));
    }
}
