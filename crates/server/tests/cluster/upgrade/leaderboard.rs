//! A large sorted set, whose ranks are compared with a sorted list after every write.

use insidb_testkit::{
    Random,
    ranks::{Members, Probe},
};

use crate::harness::{redis::Redis, wait_for};

const KEY: &str = "board";
/// So many members get their tree in dozens of steps.
const MEMBERS: u64 = 10_000;
const SCORES: u64 = 100;

pub(super) struct Leaderboard {
    random: Random,
    members: Members,
    pub(super) writes: u64,
}

impl Leaderboard {
    pub(super) fn fill(redis: &mut Redis) -> Self {
        let members: Members = (0..MEMBERS).map(original).collect();
        for pairs in Vec::from_iter(members.iter().map(|(score, name)| format!("{score} {name}"))).chunks(500) {
            insist(redis, &[format!("ZADD {KEY} {}", pairs.join(" "))]);
        }
        Self { random: Random::new(1), members, writes: 0 }
    }

    /// Removes, moves or adds a member. No name is changed twice, so a write of unknown outcome can be repeated.
    pub(super) fn write_and_check(&mut self, redis: &mut Redis) {
        let is_new = self.writes >= MEMBERS || self.random.chance(300);
        let old = original(if is_new { MEMBERS + self.writes } else { self.writes * 7_919 % MEMBERS });
        self.members.remove(&old);
        self.writes += 1;
        let (name, score) = (old.1, self.random.below(SCORES));
        if is_new || self.random.chance(500) {
            insist(redis, &[format!("ZADD {KEY} {score} {name}")]);
            self.members.insert((score, name.clone()));
        } else {
            insist(redis, &[format!("ZREM {KEY} {name}")]);
        }
        let probe = Probe { name, rank: self.random.below(MEMBERS / 2) as usize, score };
        let (commands, expected): (Vec<_>, Vec<_>) = probe.questions(KEY, &self.members).into_iter().unzip();
        assert_eq!(insist(redis, &commands), expected, "{commands:?}");
    }

    pub(super) fn check_all(&self, redis: &mut Redis) {
        let pairs = Vec::from_iter(self.members.iter().map(|(score, name)| format!("{name} {score}")));
        assert_eq!(insist(redis, &[format!("ZRANGE {KEY} 0 -1 WITHSCORES")]), [format!("[{}]", pairs.join(" "))]);
    }
}

fn original(number: u64) -> (u64, String) {
    (number % SCORES, format!("p{number}"))
}

/// Repeats commands while a change of leader makes one of them fail.
pub(super) fn insist(redis: &mut Redis, commands: &[String]) -> Vec<String> {
    let has_failed = |reply: &String| reply.contains("nothing was done") || reply.contains("outcome unknown");
    wait_for(&commands[0], || Some(redis.pipeline(commands)).filter(|replies| !replies.iter().any(has_failed)))
}
