//! A list in the root key's Value Store, which clients push to and pop from through all nodes. In the end, each
//! acknowledged element is still there, was delivered once, or is explained by one pop of unknown outcome.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use insidb_client::{Client, Error, Reply};
use insidb_testkit::Random;
use tokio::time::{Instant, sleep};

use crate::{
    clients::{ANSWER_WAIT_MAX, World},
    nemesis::WHOLE_WAIT_MAX,
    watch,
};

const KEY: &str = "queue";
const PACE: Duration = Duration::from_millis(40);

#[derive(Default)]
struct Ledger {
    acknowledged: Vec<String>,
    /// The elements whose pushes have an unknown outcome.
    undecided: Vec<String>,
    delivered: Vec<String>,
    unknown_pops: usize,
}

/// Runs a client for each node until the run ends, checks the list, and deletes it.
pub(crate) async fn run(world: &World, root_key: &str) -> anyhow::Result<()> {
    let connect = |node: &_| watch::client(*node, root_key, ANSWER_WAIT_MAX);
    let clients: Vec<Client> = world.nodes.iter().map(connect).collect::<Result<_, _>>()?;
    let ledgers = join_all(clients.iter().enumerate().map(|(node, client)| work(world, client, node))).await;
    let verdict = match take_rest(&clients[0]).await {
        Ok(rest) => check(&ledgers, &rest),
        Err(error) => Err(format!("it cannot be read in the end: {error}")),
    };
    verdict.or_else(|wrong| world.recorder.wrong(format!("the queue: {wrong}")))
}

async fn work(world: &World, client: &Client, node: usize) -> Ledger {
    let (mut ledger, mut random) = (Ledger::default(), Random::new(world.seed).fork(&format!("queue {node}")));
    for number in (0_u64..).take_while(|_| !world.is_over()) {
        // A few such elements outgrow the list's head.
        let (element, is_push) = (format!("{node}-{number:0200}"), random.chance(550));
        let command = if is_push { vec!["LPUSH", KEY, &element] } else { vec!["RPOP", KEY] };
        match (client.values().transaction([command]).await.as_deref(), is_push) {
            (Ok([Reply::Integer(_)]), true) => ledger.acknowledged.push(element),
            (Ok([Reply::Bytes(popped)]), false) => ledger.delivered.push(String::from_utf8_lossy(popped).into_owned()),
            (Err(Error::OutcomeUnknown { .. }), true) => ledger.undecided.push(element),
            (Err(Error::OutcomeUnknown { .. }), false) => ledger.unknown_pops += 1,
            _ => {}
        }
        sleep(PACE).await;
    }
    ledger
}

/// Reads the list, and then deletes it.
async fn take_rest(client: &Client) -> Result<Vec<String>, String> {
    let until = Instant::now() + WHOLE_WAIT_MAX;
    let served = async |command: &[&str]| loop {
        match client.values().transaction([command.to_vec()]).await {
            Ok(mut replies) => return Ok(replies.remove(0)),
            Err(error) if Instant::now() > until => return Err(error.to_string()),
            Err(_) => sleep(PACE).await,
        }
    };
    let Reply::Array(rest) = served(&["LRANGE", KEY, "0", "-1"]).await? else { return Err("it is no list".to_owned()) };
    served(&["DEL", KEY]).await?;
    let text = |reply| {
        if let Reply::Bytes(bytes) = reply { String::from_utf8_lossy(&bytes).into_owned() } else { String::new() }
    };
    Ok(rest.into_iter().map(text).collect())
}

fn check(ledgers: &[Ledger], rest: &[String]) -> Result<(), String> {
    let all = |part: fn(&Ledger) -> &Vec<String>| ledgers.iter().flat_map(part);
    let pushed: BTreeSet<_> = all(|it| &it.acknowledged).chain(all(|it| &it.undecided)).collect();
    let mut found = BTreeSet::new();
    if let Some(wrong) = all(|it| &it.delivered).chain(rest).find(|it| !pushed.contains(it) || !found.insert(*it)) {
        return Err(format!("the element {wrong} appears twice, or was never pushed"));
    }
    let lost = all(|it| &it.acknowledged).filter(|element| !found.contains(element)).count();
    match ledgers.iter().map(|it| it.unknown_pops).sum::<usize>() {
        _ if found.is_empty() => Err("no element was pushed".to_owned()),
        unknown if lost > unknown => {
            Err(format!("{lost} elements are lost, and {unknown} pops have an unknown outcome"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_doubled_and_invented_elements_are_found() {
        let texts = |letters: &str| letters.chars().map(String::from).collect::<Vec<_>>();
        let holds = |delivered, rest, unknown_pops| {
            let ledger =
                Ledger { acknowledged: texts("ab"), undecided: texts("c"), delivered: texts(delivered), unknown_pops };
            check(&[ledger], &texts(rest)).is_ok()
        };
        assert!(holds("a", "b", 0) && holds("a", "bc", 0) && holds("a", "", 1));
        assert!(!holds("a", "", 0) && !holds("ab", "b", 0) && !holds("a", "bd", 0));
    }
}
