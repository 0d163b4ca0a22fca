//! Keeps `docs/insid.md` equal to `insid --help`. `INSIDB_UPDATE_DOCS=1` rewrites the page from its heading `## insid` on.

use std::{fs, path::Path, process::Command};

/// The section of the page for `insid` with these arguments.
fn section(arguments: &[&str]) -> String {
    // An empty environment has no `COLUMNS`, which would change the line breaks.
    let output = Command::new(env!("CARGO_BIN_EXE_insid")).args(arguments).arg("--help").env_clear().output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let help = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<_> = help.lines().map(str::trim_end).collect();
    format!("\n## {}\n\n```text\n{}\n```\n", [&["insid"], arguments].concat().join(" "), lines.join("\n"))
}

#[test]
fn the_reference_is_what_help_prints() {
    let top = section(&[]);
    let listing = top.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    // A wrapped description continues with deeper indentation, and yields an empty name.
    let names = listing.filter_map(|line| line[2..].split(' ').next()).filter(|name| !["", "help"].contains(name));
    let sections: Vec<_> = names.map(|name| section(&[name])).collect();
    assert!(sections.len() >= 8, "{top}");

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/insid.md");
    let page = fs::read_to_string(&path).unwrap();
    let (introduction, _) = page.split_once("\n## insid\n").unwrap();
    let expected = format!("{introduction}{top}{}", sections.concat());
    if std::env::var_os("INSIDB_UPDATE_DOCS").is_some() {
        fs::write(&path, &expected).unwrap();
    } else {
        assert!(page == expected, "docs/insid.md is stale: run this test with INSIDB_UPDATE_DOCS=1");
    }
}
