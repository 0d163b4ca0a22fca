//! Takes a CSV export through LibreOffice.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};

use super::Tenant;

/// Commas, double quotes, UTF-8.
const CSV: &str = "Text - txt - csv (StarCalc):44,34,76";

fn convert(dir: &Path, file: &str, format: &str, to_dir: &str) {
    let mut soffice = Command::new("soffice");
    soffice.current_dir(dir).arg(format!("-env:UserInstallation=file://{}/profile", dir.display())).arg("--headless");
    soffice.args(file.ends_with(".csv").then(|| format!("--infilter={CSV}")));
    let output = soffice.args(["--convert-to", format, "--outdir", to_dir, file]).output();
    assert!(output.expect("LibreOffice Calc must be installed").status.success());
}

#[test]
#[ignore = "needs LibreOffice Calc: just spreadsheet"]
fn libreoffice_changes_only_the_cells_that_both_commands_name() {
    let tenant = Tenant::start();
    let dir = tenant.dir.path();
    let texts = [
        "=1+1",
        "-1",
        "007",
        "1e5",
        "1/2",
        "2026-01-02",
        "TRUE",
        "'x",
        " a ",
        "a\"b,c",
        "a;=1",
        "a\r\nb",
        "a\rb",
        "a\nb",
        "\na\n",
        "a\tb",
        "a\u{ffff}b",
        "a\u{2028}b",
        "\u{feff}é😀",
        "\0",
    ];
    for text in texts {
        tenant.ask(json!(["MSET", text, text]));
        tenant.ask(json!(["HSET", "hash", text, text]));
    }
    tenant.ask(json!(["SET", "expires", "", "EX", 1_000]));
    tenant.ask(json!(["SET", "longest", "x".repeat(32_764)]));
    tenant.ask(json!(["SET", "cut", "x".repeat(70_000)]));
    tenant
        .import(json!({"key": "list", "type": "list", "members": vec!["y".repeat(99); 1_000]}).to_string(), &[])
        .is(0, "");
    let intact = || Vec::<Value>::from_iter(tenant.contents().into_iter().filter(|record| record["key"] != "cut"));
    let before = intact();
    fs::write(dir.join("data.csv"), &tenant.run(&["export", "--format", "csv"]).is(0, "key `cut`").is(0, "1 rows").1)
        .unwrap();

    for format in ["csv", "ods", "xlsx"] {
        if format != "csv" {
            convert(dir, "data.csv", format, ".");
        }
        convert(dir, &format!("data.{format}"), &format!("csv:{CSV}"), format);
        tenant.ask(json!(["FLUSHDB"]));
        let ran = tenant.import(fs::read(dir.join(format).join("data.csv")).unwrap(), &[]);
        assert_eq!(ran.is(1, "a cell of key `cut`").2.lines().count(), 1, "{format}: {}", ran.2);
        assert!(intact() == before, "{format}");
    }
}
