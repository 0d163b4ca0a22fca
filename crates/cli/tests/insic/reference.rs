//! Generates `docs/cli.md` from `--help`, and fails if the page is stale. `INSIDB_UPDATE_DOCS=1` rewrites it.

use std::{fmt::Write as _, fs, path::Path};

use crate::binary::Insic;

const INTRODUCTION: &str = "\
# insic reference

`insic` is the command-line client. [recipes.md](recipes.md) has examples.

Each setting comes from the first of these that has it: an option, the profile named by `--profile`, the environment, and the
profile `default`. `insic login` saves profiles in `$XDG_CONFIG_HOME/insidb/profiles.toml`, by default under `~/.config`.

Results go to standard output. Errors, warnings and questions go to standard error. Every command takes the global options,
and the commands of `insic cache` take the same arguments as those of the Value Store.

This page is generated from `--help`. To update it, run `INSIDB_UPDATE_DOCS=1 cargo test -p insidb-cli --test insic reference`.
";

#[test]
fn the_reference_matches_the_help() {
    let mut page = INTRODUCTION.to_owned();
    describe(&Insic::bare(), &[], &mut page);
    assert!(page.contains("\n### insic keys delete\n"), "the format of --help has changed");
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/cli.md");
    if std::env::var_os("INSIDB_UPDATE_DOCS").is_some_and(|value| value == "1") {
        fs::write(&path, &page).unwrap();
    }
    let is_current = fs::read_to_string(&path).unwrap() == page;
    assert!(is_current, "docs/cli.md is stale: run this test with INSIDB_UPDATE_DOCS=1");
}

/// Appends the help of a command, and then that of its subcommands.
fn describe(insic: &Insic, command: &[&str], page: &mut String) {
    let help = insic.run(&[command, &["--help"]].concat());
    assert_eq!(help.exit, 0, "{help:?}");
    let mut text = String::new();
    let mut subcommands = Vec::new();
    let mut section = "";
    for line in help.stdout.lines().map(str::trim_end) {
        if !line.is_empty() && !line.starts_with(' ') {
            section = line;
        } else if section == "Commands:" && command != ["cache"] {
            subcommands.extend(line.split_whitespace().next());
        }
        if command.is_empty() || section != "Global options:" {
            writeln!(text, "{line}").unwrap();
        }
    }
    let (level, title) = ("#".repeat(command.len().max(1) + 1), [&["insic"], command].concat().join(" "));
    write!(page, "\n{level} {title}\n\n```text\n{}\n```\n", text.trim_end()).unwrap();
    for subcommand in subcommands {
        describe(insic, &[command, &[subcommand]].concat(), page);
    }
}
