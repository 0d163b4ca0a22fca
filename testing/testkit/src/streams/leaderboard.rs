//! A client that changes a sorted set in the Value Store, and checks its ranks.
//!
//! One transaction reads all scores by name, which does not use the tree of ranks, and asks a [`Probe`]'s questions. So
//! each reply can be checked alone, whatever became of earlier writes.

use serde_json::Value;

use super::{Clients, Cluster, session::Session};
use crate::{
    Random,
    ranks::{Members, Probe},
};

const KEY: &str = "board";
const NAMES: u64 = 32;
const SCORES: u64 = 4;
/// A leaf holds three such names. They differ only at the end, so ties fill the branches too, and the tree gets several
/// levels.
const PADDING_BYTES: usize = 300;

/// Runs the client as a new tenant until the last fault has ended. Returns the number of transactions that it has checked.
///
/// # Errors
/// The first violation.
pub async fn run(cluster: &impl Cluster, root_key: &str, random: Random) -> Result<u64, String> {
    let clients = Clients::with_tenants(cluster, root_key, 1, random).await;
    let checked = clients.keep_ranking().await;
    let violations = clients.finish(root_key).await.violations;
    violations.first().map_or(Ok(checked), |violation| Err(violation.replace('_', "")))
}

fn name(number: u64) -> String {
    format!("{}{number:02}", "_".repeat(PADDING_BYTES))
}

impl<C: Cluster> Clients<'_, C> {
    async fn keep_ranking(&self) -> u64 {
        let (mut session, mut checked) = (Session::new(self), 0);
        let all = Vec::from_iter((0..NAMES).map(name)).join(" ");
        session.insist(&self.add_members(NAMES), Value::as_u64).await;
        while !self.cluster.is_calm() {
            let rank = self.between(0, NAMES / 2);
            let change = match self.between(0, 5) {
                0 => format!("ZREMRANGEBYRANK {KEY} {rank} {}", rank + 3),
                1 => format!("ZREM {KEY} {} {}", self.any_name(), self.any_name()),
                _ => self.add_members(4),
            };
            let probe = Probe { name: self.any_name(), rank: rank as usize, score: self.between(0, SCORES) };
            let questions = probe.questions(KEY, &Members::new()).map(|(command, _)| command).join(";");
            // Inside the transaction, the reads must combine the stored tree with the change.
            let start = if self.pick(&[true, false]) {
                format!("MULTI;{change}")
            } else {
                session.call(&change, Value::as_u64).await;
                "MULTI;PING".to_owned()
            };
            let request = format!("{start};ZMSCORE {KEY} {all};{questions};EXEC");
            let call = session.call(&request, |replies| self.check_ranks(&probe, replies)).await;
            checked += u64::from(call.reply().is_some());
            self.pause(10, 500).await;
        }
        checked
    }

    fn any_name(&self) -> String {
        name(self.between(0, NAMES - 1))
    }

    fn add_members(&self, count: u64) -> String {
        let members = (0..count).map(|_| format!("{} {}", self.between(0, SCORES - 1), self.any_name()));
        format!("ZADD {KEY} {}", Vec::from_iter(members).join(" "))
    }

    /// Returns `None` if the replies have the wrong shape.
    fn check_ranks(&self, probe: &Probe, replies: &Value) -> Option<()> {
        let scores = replies[1].as_array()?.iter().zip(0..);
        let members = scores.filter_map(|(score, at)| Some((score.as_str()?.parse().ok()?, name(at)))).collect();
        for ((command, expected), at) in probe.questions(KEY, &members).into_iter().zip(2_usize..) {
            let reply = replies.get(at)?.to_string().replace('"', "").replace(',', " ").replace("null", "nil");
            if reply != expected {
                self.violation(format!("{command} is {reply} instead of {expected}, among {members:?}"));
            }
        }
        Some(())
    }
}
