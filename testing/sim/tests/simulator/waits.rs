//! Stalls a patient command at each kind of wait, alone and in pairs. Checks when its reply comes, which cause is named, and that nothing stays held.

use std::{fmt::Write, fs, process::Command};

const PATIENCE_MS: u64 = 10_000;
/// The first stall of a pair lasts so long, and the second a bit longer if it ends at all.
const FIRST_MS: u64 = 4_000;
const SECOND_MS: u64 = 7_000;
/// The manual tells clients to allow so much more than the patience.
const MARGIN_MS: u64 = 2_000;

/// The lines of a transcript that begin and end a wait, and its name in the statistics. `@` is the client.
struct Stall {
    begin: &'static str,
    end: &'static str,
    cause: Option<&'static str>,
}

/// In the order in which they can begin. A change of a limit needs a commit.
const STALLS: [Stall; 4] = [
    Stall {
        begin: "limit @ rate_per_second_data_limit 0",
        end: "limit @ rate_per_second_data_limit 1000",
        cause: Some("rate_limit"),
    },
    Stall { begin: "resident 124\n(wait 200)", end: "resident 60", cause: Some("memory") },
    // A slow commit is the part of a command's time that needs no cause.
    Stall { begin: "hold entries", end: "release entries", cause: None },
    Stall { begin: "cut third\ncut follower", end: "heal", cause: Some("leader") },
];
/// A plain write, and one that the executor runs.
const COMMANDS: [&str; 2] = ["SET k x*900000", "RPUSH k x*900000"];

struct Case {
    client: String,
    first: Option<usize>,
    second: usize,
    ends: bool,
}

fn cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for (second, ends) in (0..STALLS.len()).flat_map(|second| [(second, true), (second, false)]) {
        // While nothing commits, no limit can be raised.
        let firsts = (0..STALLS.len()).filter(|first| *first != second && !(*first == 0 && second >= 2));
        for first in firsts.map(Some).chain([None]) {
            cases.push(Case { client: format!("c{}", cases.len()), first, second, ends });
        }
    }
    cases
}

impl Case {
    fn block(&self, command: &str) -> String {
        let mut stalls = Vec::from_iter(self.first.into_iter().chain([self.second]));
        stalls.sort_unstable();
        let begin = Vec::from_iter(stalls.iter().map(|at| STALLS[*at].begin)).join("\n");
        let (end_first, end_second) = (self.first.map_or("", |at| STALLS[at].end), STALLS[self.second].end);
        let rest = if self.ends {
            format!("wait {}\n{end_second}\nwait {MARGIN_MS}", SECOND_MS - FIRST_MS)
        } else {
            format!("wait {}\nwait {}\n{end_second}", PATIENCE_MS - FIRST_MS - 500, MARGIN_MS + 500)
        };
        let lines = format!(
            "connect leader @ patience={PATIENCE_MS}\n{begin}\n@: > {command}\nwait {FIRST_MS}\n{end_first}\n{rest}\n\
             restore\n(wait 1000)\nwaits @\n---\n\n"
        );
        lines.replace("\n\n", "\n").replace('@', &self.client) + "\n"
    }

    fn check(&self, block: &str) {
        let output = Vec::from_iter(block.split_once("---\n").unwrap().1.lines());
        let [reply, waits] = output[..] else { panic!("{block}") };
        let (time, reply) = reply.split_once(&format!(" ms {}: ", self.client)).unwrap();
        let from_ms: u64 = time.split_once('-').unwrap().0.parse().unwrap();
        assert!(from_ms >= if self.ends { SECOND_MS } else { PATIENCE_MS - 500 }, "{block}");
        assert_eq!(reply.starts_with('-'), !self.ends, "{block}");
        assert!(STALLS[self.second].cause.is_none_or(|cause| waits.contains(cause)), "{block}");
        for (_, stall) in STALLS.iter().enumerate().filter(|(at, _)| *at != self.second && Some(*at) != self.first) {
            assert!(stall.cause.is_none_or(|cause| !waits.contains(cause)), "{block}");
        }
        assert!(waits.ends_with("holds: 0"), "{block}");
    }
}

#[test]
fn each_wait_and_each_pair_spends_the_patience_once_and_is_named() {
    let (dir, cases) = (tempfile::tempdir().unwrap(), cases());
    for command in COMMANDS {
        let mut transcript = "cluster\nstart all \"memory='128MiB'\"\n---\nok\n\n".to_owned();
        cases.iter().for_each(|case| transcript.write_str(&case.block(command)).unwrap());
        let path = dir.path().join("waits");
        fs::write(&path, transcript).unwrap();
        let mut sim = Command::new(env!("CARGO_BIN_EXE_insidb-sim"));
        let ran = sim.arg("--transcript").arg(&path).env("UPDATE_GOLDENFILES", "1").output().unwrap();
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()));

        let recorded = fs::read_to_string(path).unwrap();
        let blocks = Vec::from_iter(recorded.split_terminator("\n\n").skip(1));
        println!("{recorded}");
        assert_eq!(blocks.len(), cases.len());
        cases.iter().zip(blocks).for_each(|(case, block)| case.check(block));
    }
}
