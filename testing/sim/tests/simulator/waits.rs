//! Stalls a patient command at each kind of wait, alone and in pairs. Checks when its reply comes, which cause is named, and that nothing stays held.
//! A move keeps only the commands waiting that are under way: see the transcript `patient_command_meets_a_move`.

use std::{fs, panic::catch_unwind, process::Command};

const PATIENCE_MS: u64 = 10_000;
/// The first stall of a pair lasts so long, and the second a bit longer if it ends at all.
const FIRST_MS: u64 = 4_000;
const SECOND_MS: u64 = 7_000;
/// The manual tells clients to allow so much more than the patience.
const MARGIN_MS: u64 = 2_000;

/// The lines of a transcript that begin and end a wait, and its name in the statistics. `@` is the client, `@x` another tenant, and `#` the
/// stall's milliseconds.
struct Stall {
    begin: &'static str,
    end: &'static str,
    cause: Option<&'static str>,
    commits: Commits,
}

/// What a stall has to do with commits.
#[derive(Clone, Copy, PartialEq)]
enum Commits {
    Nothing,
    /// Only a commit ends it.
    EndIt,
    /// A commit begins it, and holds up later ones.
    AreQueued,
    AreHeld,
}

/// In the order in which they can begin.
const STALLS: [Stall; 7] = [
    Stall {
        begin: "limit @ rate_per_second_data_limit 0",
        end: "limit @ rate_per_second_data_limit 1000",
        cause: Some("rate_limit"),
        commits: Commits::EndIt,
    },
    Stall {
        begin: "connect leader @x patience=30000\nhold_checkpoints true\n@x: > 6 times APPEND k x*150000; RPUSH l x*900000\n(wait 1000)",
        end: "hold_checkpoints false",
        cause: Some("backpressure"),
        commits: Commits::AreQueued,
    },
    Stall {
        begin: "connect leader @x patience=30000\napplying #\n@x: > MSET 0 x*750000 1 x*750000 2 x*750000\n(wait 400)",
        end: "applying 1",
        cause: Some("long_entry"),
        commits: Commits::AreQueued,
    },
    Stall { begin: "crowd true", end: "crowd false", cause: Some("overload"), commits: Commits::Nothing },
    Stall { begin: "resident 124\n(wait 200)", end: "resident 60", cause: Some("memory"), commits: Commits::Nothing },
    // A slow commit is the part of a command's time that needs no cause.
    Stall { begin: "hold entries", end: "release entries", cause: None, commits: Commits::AreHeld },
    Stall { begin: "cut third\ncut follower", end: "heal", cause: Some("leader"), commits: Commits::AreHeld },
];
/// A plain write, and one that the executor runs.
const COMMANDS: [&str; 2] = ["SET k x*900000", "RPUSH k x*900000"];

struct Case {
    client: String,
    command: &'static str,
    first: Option<usize>,
    second: usize,
    ends: bool,
}

/// Each stall alone with each command, and each pair of stalls with one of them.
fn cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for (second, ends) in (0..STALLS.len()).flat_map(|second| [(second, true), (second, false)]) {
        // A long entry moves the deadlines of the commands behind it, and does not fail them.
        if !ends && STALLS[second].begin.contains("applying") {
            continue;
        }
        let can_precede = |first: &usize| match (STALLS[*first].commits, STALLS[second].commits) {
            (Commits::EndIt, Commits::AreQueued | Commits::AreHeld) | (Commits::AreQueued, Commits::AreQueued) => false,
            _ => *first != second,
        };
        let pairs =
            (0..STALLS.len()).filter(can_precede).map(|first| (Some(first), COMMANDS[(first + usize::from(ends)) % 2]));
        for (first, command) in pairs.chain(COMMANDS.map(|command| (None, command))) {
            cases.push(Case { client: format!("c{}", cases.len()), command, first, second, ends });
        }
    }
    cases
}

impl Case {
    fn block(&self) -> String {
        let second_ms = if self.ends { SECOND_MS } else { PATIENCE_MS + MARGIN_MS };
        let mut stalls =
            Vec::from_iter(self.first.map(|at| (at, FIRST_MS)).into_iter().chain([(self.second, second_ms)]));
        stalls.sort_unstable();
        let begin = stalls.iter().map(|(at, ms)| STALLS[*at].begin.replace('#', &(ms + 700).to_string()));
        let (begin, command) = (Vec::from_iter(begin).join("\n"), self.command);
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
        let output = Vec::from_iter(block.split_once("---\n").unwrap().1.lines().filter(|line| !line.contains("x: ")));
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
    let mut transcript = "cluster\nstart all \"memory='128MiB'\"\n---\nok\n\n".to_owned();
    transcript.extend(cases.iter().map(Case::block));
    let path = dir.path().join("waits");
    fs::write(&path, transcript).unwrap();
    let mut sim = Command::new(env!("CARGO_BIN_EXE_insidb-sim"));
    let ran = sim.arg("--transcript").arg(&path).env("UPDATE_GOLDENFILES", "1").output().unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()));

    let recorded = fs::read_to_string(path).unwrap();
    let blocks = Vec::from_iter(recorded.split_terminator("\n\n").skip(1));
    println!("{recorded}");
    assert_eq!(blocks.len(), cases.len());
    let failed = cases.iter().zip(blocks).filter(|(case, block)| catch_unwind(|| case.check(block)).is_err());
    assert_eq!(failed.count(), 0);
}
