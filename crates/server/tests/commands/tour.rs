//! Runs the commands of the [`PAGES`] as a newcomer would, and compares what they print with the pages.
//!
//! 1. Every `sh` block of a page is a step. The `text` block after it is what the step prints. Without one it prints
//!    nothing.
//! 2. Free ports and a fresh directory replace those of the page, and one bash runs all steps.
//! 3. Whatever differs between runs is masked on both sides: ids, keys, dates, times, rates, processes. A line `…` of the
//!    page stands for any lines.
//!
//! `INSIDB_README_WRITE=1` writes the output into the pages instead of comparing.

use std::{
    fmt::Write as _,
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// The pages, the fewest steps each must have, and what its reader has started before the first step.
const PAGES: [(&str, usize, &str); 6] = [
    ("README.md", 2, PASSWORD_NODE),
    ("docs/tour.md", 21, ""),
    ("docs/recipes.md", 12, DEV_NODE),
    ("docs/access.md", 4, DEV_NODE),
    ("docs/tenants.md", 4, DEV_NODE),
    ("docs/history.md", 7, FLUSHED_SHOP),
];
/// A node with an encrypted history, whose tenant `shop` has been flushed.
const FLUSHED_SHOP: &str = r#"age-keygen -o backup.key 2>/dev/null
printf '[backup]\nevery = "1d"\nhistory = "1d"\ndirectory = "%s"\n' "$PWD/insidb-data/archive" >site.toml
INSIDB_BACKUP_RECIPIENTS=$(age-keygen -y backup.key) INSIDB_BACKUP_IDENTITY_FILE=$PWD/backup.key \
    insid dev --history 1d --resp 127.0.0.1:6380 >insid.out 2>insid.log &
until curl -sfo ready http://127.0.0.1:8081/readyz; do sleep 0.1; done
export INSIDB_URL=http://127.0.0.1:8080 INSIDB_ADMIN_URL=http://127.0.0.1:8081 INSIDB_API_KEY=$(cat insidb-data/root.key)
SHOP=$(insic keys create shop 2>/dev/null | awk '/insi_/ { print $NF }')
until insic keys history shop 2>&1 | grep -q '^restorable'; do sleep 0.1; done
printf 'MSET cart:1 a cart:2 b orders 17\nFLUSHDB\nSET orders 1\n' | REDISCLI_AUTH=$SHOP redis-cli -u redis://127.0.0.1:6380 >flushed
until insic keys history shop | grep -q flush; do sleep 0.1; done
AT=$(insic keys history shop | awk '/flush/ { print $NF }')
"#;
const DEV_NODE: &str = "insid dev --resp 127.0.0.1:6380 >insid.out 2>insid.log & \
    until curl -sfo ready http://127.0.0.1:8081/readyz; do sleep 0.1; done\n";
const PASSWORD_NODE: &str = r#"INSIDB_PASSWORD=open-sesame insid dev --resp 127.0.0.1:6380 >insid.out 2>insid.log &
until insic --admin-url http://127.0.0.1:8081 --key "$(cat insidb-data/root.key)" keys history default | grep -q '^restorable'; do
    sleep 0.1
done >started 2>&1
"#;
/// The ports that the pages use. The test replaces them with ports below the ephemeral range, so that no other test
/// takes one between the check and its use. They are consecutive, as for a multi-node cluster: a pair and a peer port
/// for each of three nodes.
const PORTS: [&str; 12] =
    ["8080", "8081", "8082", "8083", "8084", "8085", "8086", "8087", "8088", "8443", "8444", "6380"];
/// The directory of the tour.
const DIRECTORY: &str = "/tmp/insidb-tour";
const END_OF_STEP: &str = "<<end of step>> exit ";

/// One step: its script, its expected output, and the lines of the page that hold that output.
struct Step {
    script: String,
    printed: String,
    /// First line of the script in the page, from 1: for messages.
    line: usize,
    /// Where the `text` block is, fences included, as a range of lines; empty where there is none yet.
    printed_at: std::ops::Range<usize>,
}

#[test]
fn the_tour_is_true() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    let mut differences = String::new();
    for (name, steps_min, before) in PAGES {
        if before.contains("age-keygen")
            && ["age", "redis-cli"].iter().any(|it| Command::new(it).arg("--version").output().is_err())
        {
            crate::harness::skip(&format!("{name} needs age and redis-cli"));
            continue;
        }
        let page_path = root.join(name);
        let page = fs::read_to_string(&page_path).unwrap();
        let steps = steps(&page);
        assert!(steps.len() >= steps_min, "{name} has only {} steps: has a fence changed?", steps.len());

        let printed = run(name, before, &steps);
        if std::env::var_os("INSIDB_README_WRITE").is_some() {
            fs::write(&page_path, rewritten(&page, &steps, &printed)).unwrap();
            continue;
        }
        for (step, printed) in steps.iter().zip(&printed) {
            if !agrees(&step.printed, printed) {
                let Step { line, script, printed: said, .. } = step;
                write!(differences, "\n{name}:{line}:\n{script}the page says:\n{said}it printed:\n{printed}").unwrap();
            }
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

/// Runs a page's steps in one bash, after `before`. Returns what each printed, with the page's ports and directory.
fn run(name: &str, before: &str, steps: &[Step]) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    let directory = dir.path().join("tour").to_str().unwrap().to_owned();
    let ports = free_ports();
    let dev = format!("insid dev --public 127.0.0.1:{} --private 127.0.0.1:{} ", ports[0], ports[1]);
    let programs = programs();
    let mut script = String::from("trap 'kill $(jobs -p) 2>/dev/null; wait' EXIT\n");
    let here = |commands: &str| {
        replace_ports(commands, &PORTS, &ports).replace("insid dev ", &dev).replace(DIRECTORY, &directory)
    };
    script += &here(before);
    for step in steps {
        script += &here(&step.script);
        writeln!(script, "echo \"{END_OF_STEP}$?\"").unwrap();
    }
    let script_path = dir.path().join("tour.sh");
    fs::write(&script_path, script).unwrap();
    let search_path = std::env::var("PATH").unwrap();
    let output = Command::new("bash")
        .args(["-c", "exec bash \"$0\" 2>&1"])
        .arg(&script_path)
        .current_dir(dir.path())
        .env_clear()
        .env("PATH", format!("{}:{}", programs.display(), search_path))
        .env("HOME", dir.path())
        .env("LC_ALL", "C.UTF-8")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap().replace(&directory, DIRECTORY);
    let text = replace_ports(&text, &ports, &PORTS);
    let mut printed = Vec::new();
    let mut current = String::new();
    for line in text.lines() {
        // Output without a final newline precedes the marker on the same line.
        let Some((before, exit)) = line.split_once(END_OF_STEP) else {
            current += line;
            current += "\n";
            continue;
        };
        if !before.is_empty() {
            current += before;
            current += "\n";
        }
        let step: &Step = &steps[printed.len()];
        assert_eq!(exit, "0", "{name}:{}: the step failed:\n{}{current}", step.line, step.script);
        printed.push(std::mem::take(&mut current));
    }
    assert_eq!(printed.len(), steps.len(), "bash ended early in {name}: {current}");
    printed
}

/// The directory that holds both programs.
pub(crate) fn programs() -> PathBuf {
    let directory = Path::new(env!("CARGO_BIN_EXE_insid")).parent().unwrap();
    let insic = directory.join("insic");
    assert!(
        insic.exists(),
        "{} is not there: build it first with `cargo build --bins`, or test the whole workspace",
        insic.display()
    );
    directory.to_owned()
}

/// The steps of a page.
fn steps(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut fence: Option<&str> = None;
    for (number, line) in page.lines().enumerate() {
        match (fence, line.strip_prefix("```")) {
            (None, Some(kind)) => {
                fence = Some(kind);
                if kind == "sh" {
                    let (script, printed) = (String::new(), String::new());
                    steps.push(Step { script, printed, line: number + 2, printed_at: 0..0 });
                } else if kind == "text" {
                    steps.last_mut().unwrap().printed_at.start = number;
                }
            }
            (Some(kind), Some(_)) => {
                fence = None;
                match kind {
                    "sh" => steps.last_mut().unwrap().printed_at = number + 1..number + 1,
                    "text" => steps.last_mut().unwrap().printed_at.end = number + 1,
                    _ => {}
                }
            }
            (Some("sh"), None) => push_line(&mut steps.last_mut().unwrap().script, line),
            (Some("text"), None) => push_line(&mut steps.last_mut().unwrap().printed, line),
            _ => {}
        }
    }
    steps
}

fn push_line(text: &mut String, line: &str) {
    text.push_str(line);
    text.push('\n');
}

/// The page with the actual output substituted wherever it differs from the expected output.
fn rewritten(page: &str, steps: &[Step], printed: &[String]) -> String {
    let lines: Vec<&str> = page.lines().collect();
    let mut new = String::new();
    let mut done = 0;
    for (step, printed) in steps.iter().zip(printed) {
        if agrees(&step.printed, printed) {
            continue;
        }
        for line in &lines[done..step.printed_at.start] {
            push_line(&mut new, line);
        }
        done = step.printed_at.end;
        if !printed.is_empty() {
            let gap = if step.printed_at.is_empty() { "\n" } else { "" };
            write!(new, "{gap}```text\n{printed}```\n").unwrap();
        }
    }
    for line in &lines[done..] {
        push_line(&mut new, line);
    }
    new
}

/// Whether the actual output matches the page, ignoring masked values and parts elided with `…`.
fn agrees(page: &str, run: &str) -> bool {
    let (page, run): (Vec<_>, Vec<_>) = (page.lines().map(masked).collect(), run.lines().map(masked).collect());
    lines_agree(&page, &run)
}

fn lines_agree(page: &[String], run: &[String]) -> bool {
    match page.split_first() {
        None => run.is_empty(),
        Some((first, rest)) if first == "…" => (0..=run.len()).any(|skipped| lines_agree(rest, &run[skipped..])),
        Some((first, rest)) => {
            run.split_first().is_some_and(|(line, others)| line == first && lines_agree(rest, others))
        }
    }
}

/// Masks the values that differ between runs, and removes padding.
fn masked(line: &str) -> String {
    let line = line.trim_end_matches('\r');
    if line.starts_with("date: ") {
        return "date: *".to_owned();
    }
    let is_timed = ["uptime", "op_vs", ", up ", "  pid ", "-USR1", "UTC", "position", "--at ", "is whole"]
        .iter()
        .any(|word| line.contains(word));
    let mut masked = String::new();
    for word in line.split_inclusive(|c: char| !(c.is_ascii_alphanumeric() || "-_.".contains(c))) {
        let token = word.trim_end_matches(|c: char| !(c.is_ascii_alphanumeric() || "-_.".contains(c)));
        let separator = &word[token.len()..];
        masked +=
            if differs(token) || (is_timed && token.starts_with(|c: char| c.is_ascii_digit())) { "*" } else { token };
        if !(separator == " " && masked.ends_with(' ')) {
            masked += separator;
        }
    }
    masked
}

/// API keys, UUIDs, and ids of nodes and requests.
fn differs(token: &str) -> bool {
    let is_hex = token.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    token.starts_with("insi_") || (is_hex && matches!(token.len(), 16 | 36))
}

fn free_ports() -> Vec<String> {
    let count = u32::try_from(PORTS.len()).unwrap();
    let begin = 20_000 + std::process::id() % 10_000;
    let is_free = |port: u32| TcpListener::bind(format!("127.0.0.1:{port}")).is_ok();
    let first = (begin..32_000).find(|first| (*first..first + count).all(is_free));
    let first = first.unwrap_or_else(|| panic!("not enough free ports from {begin} on"));
    (first..first + count).map(|port| port.to_string()).collect()
}

/// The text with the ports `from` replaced by the ports `to`.
fn replace_ports<From: AsRef<str>, To: AsRef<str>>(text: &str, from: &[From], to: &[To]) -> String {
    let ports = from.iter().zip(to).map(|(from, to)| (format!(":{}", from.as_ref()), format!(":{}", to.as_ref())));
    ports.fold(text.to_owned(), |text, (from, to)| text.replace(&from, &to))
}
