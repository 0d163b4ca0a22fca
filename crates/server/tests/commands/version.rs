//! Holds every place that names the release's version to [`VERSION`].

use std::{fs, path::Path, process::Command};

use state::VERSION;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

fn read(file: &str) -> String {
    fs::read_to_string(Path::new(REPOSITORY).join(file)).unwrap()
}

fn printed(command: &mut Command) -> String {
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

#[test]
fn the_programs_and_the_packages_have_the_version() {
    for name in ["insid", "insic"] {
        let program = Path::new(env!("CARGO_BIN_EXE_insid")).with_file_name(name);
        assert_eq!(printed(Command::new(program).arg("--version")), format!("{name} {VERSION}\n"));
    }
    assert_eq!(printed(&mut Command::new(format!("{REPOSITORY}/deploy/version.sh"))), format!("{VERSION}\n"));
}

#[test]
fn the_files_that_repeat_the_version_are_current() {
    for (file, prefix) in [
        ("deploy/kubernetes.yaml", "/insidb:"),
        ("deploy/chart/Chart.yaml", "ersion: "),
        ("docs/install.md", "insidb-"),
        ("docs/install.md", "insidb_"),
        ("docs/install.md", "tag insidb:"),
        ("openapi.json", "\n    \"version\": \""),
    ] {
        let text = read(file);
        let after_prefix = text.split(prefix).skip(1);
        let numbers = after_prefix.filter_map(|rest| rest.split(|c: char| !c.is_ascii_digit() && c != '.').next());
        let versions: Vec<_> = numbers.filter(|number| number.matches('.').count() == 2).collect();
        assert!(!versions.is_empty() && versions.iter().all(|it| *it == VERSION), "{file} has {versions:?}");
    }
    assert!(read("docs/upgrades.md").contains(&format!("\n| {VERSION} |")), "the table of releases lacks {VERSION}");
}
