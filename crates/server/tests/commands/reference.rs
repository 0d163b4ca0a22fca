//! Keeps the index of commands in `docs/insid.md` equal to `insid --help`. `INSIDB_UPDATE_DOCS=1` rewrites the index.

use std::{fmt::Write as _, fs, path::Path, process::Command};

/// The index runs from these lines to the end of the page.
const HEADER: &str = "| command | purpose |\n| --- | --- |\n";

fn help(arguments: &[&str]) -> String {
    // An empty environment has no `COLUMNS`, which would change the line breaks.
    let output = Command::new(env!("CARGO_BIN_EXE_insid")).args(arguments).arg("--help").env_clear().output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_reference_is_what_help_prints() {
    let top = help(&[]);
    let listing = top.lines().skip_while(|line| *line != "Commands:").skip(1);
    let rows = listing.map_while(|line| line.trim().split_once(' '));
    let commands: Vec<_> = rows.filter(|(name, _)| *name != "help").collect();
    assert!(commands.len() >= 8, "{top}");

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/insid.md");
    let page = fs::read_to_string(&path).unwrap();
    let mut expected = format!("{}{HEADER}", page.split_once(HEADER).unwrap().0);
    for (name, summary) in commands {
        assert!(help(&[name]).contains(&format!("Usage: insid {name}")), "{name} has no help");
        writeln!(expected, "| `{name}` | {} |", summary.trim()).unwrap();
    }
    if std::env::var_os("INSIDB_UPDATE_DOCS").is_some() {
        fs::write(&path, &expected).unwrap();
    } else {
        assert!(page == expected, "docs/insid.md is stale: run this test with INSIDB_UPDATE_DOCS=1");
    }
}
