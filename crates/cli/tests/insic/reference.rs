//! Keeps the index of commands in `docs/cli.md` equal to `--help`. `INSIDB_UPDATE_DOCS=1` rewrites the index.

use std::{fmt::Write as _, fs, path::Path};

use crate::binary::Insic;

/// The index runs from these lines to the end of the page.
const HEADER: &str = "| command | purpose |\n| --- | --- |\n";

#[test]
fn the_reference_matches_the_help() {
    let insic = Insic::bare();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/cli.md");
    let page = fs::read_to_string(&path).unwrap();
    let mut expected = format!("{}{HEADER}", page.split_once(HEADER).unwrap().0);
    for (name, summary) in subcommands(&insic, &[]) {
        // The page says once which commands need an operator.
        let purpose = summary.split("; needs ").next().unwrap();
        write!(expected, "| `{name}` | {purpose}").unwrap();
        for (index, (subcommand, _)) in subcommands(&insic, &[&name]).iter().enumerate() {
            assert!(subcommands(&insic, &[&name, subcommand]).is_empty(), "the index has only two levels");
            if name != "cache" {
                write!(expected, "{}`{subcommand}`", if index == 0 { ". Subcommands: " } else { ", " }).unwrap();
            }
        }
        expected += " |\n";
    }
    assert!(expected.contains("`rotate`"), "the format of --help has changed");
    if std::env::var_os("INSIDB_UPDATE_DOCS").is_some_and(|value| value == "1") {
        fs::write(&path, &expected).unwrap();
    } else {
        assert!(page == expected, "docs/cli.md is stale: run this test with INSIDB_UPDATE_DOCS=1");
    }
}

/// The names and summaries that a command's help lists under `Commands:`.
fn subcommands(insic: &Insic, command: &[&str]) -> Vec<(String, String)> {
    let help = insic.run(&[command, &["--help"]].concat());
    assert_eq!(help.exit, 0, "{help:?}");
    let listing = help.stdout.lines().skip_while(|line| *line != "Commands:").skip(1);
    let rows = listing.map_while(|line| line.trim().split_once(' '));
    rows.map(|(name, summary)| (name.to_owned(), summary.trim().to_owned())).collect()
}
