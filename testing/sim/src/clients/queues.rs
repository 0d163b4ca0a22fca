//! The simulated users of collections. They share one tenant, and its Value Store.
//!
//! - They push numbered elements to two lists, move them from one to the other, and pop them, blocking or not. In the end
//!   each acknowledged element is still there, was delivered once, or is explained by a pop of unknown outcome.
//! - Some pushes go over HTTP, and are [repeated](once).
//! - Some requests name their library, so that the node repeats their scripts, transactions and pops through a failover.
//! - They replace a set that is too large for its key's row. It must never show the members of an earlier set.

use std::collections::BTreeSet;

use insidb_testkit::Random;
use resp::answer::{Answer as Reply, Parser};
use serde_json::Value;

use super::{
    MS_NS, Pending,
    redis::{IOREDIS, OUTLASTED_NS, REDIS_PY, UNKNOWN},
};
use crate::network::{Answer, Pipeline};

pub(super) mod once;

const CLIENTS: usize = 3;
const LISTS: [&str; 2] = ["waiting", "working"];
const SET: &str = "team";
const SET_MEMBERS: usize = 4;
/// The length of an element or a member. A few of them outgrow the key's row.
const MEMBER_BYTES: usize = 300;
/// The first connection number, above those of the other Redis clients.
const FIRST_CONNECTION: u64 = 1 << 48;

/// What the clients have sent and seen.
pub(crate) struct Queues {
    random: Random,
    /// The tenant's API key, once it exists.
    pub(crate) key: Option<String>,
    free_at: [u64; CLIENTS],
    requests: u64,
    acknowledged: BTreeSet<u64>,
    /// The elements whose push is under way, or has an unknown outcome.
    undecided: BTreeSet<u64>,
    delivered: Vec<u64>,
    unknown_pops: usize,
}

/// A request in flight.
pub(super) struct Sent {
    client: usize,
    called_ns: u64,
    /// Whether the node may wait through a failover.
    pub(super) waits: bool,
    act: Act,
}

#[derive(Clone, Copy, Debug)]
enum Act {
    Push(u64),
    Pop,
    Move,
    /// A request that ends with `SMEMBERS`.
    Set,
}

fn member(number: u64) -> String {
    format!("{number:0MEMBER_BYTES$}")
}

fn number(member: &[u8]) -> Option<u64> {
    str::from_utf8(member).ok()?.parse().ok()
}

/// Whether these are all members of one set, or none.
fn is_one_set(numbers: &[u64]) -> bool {
    numbers.is_empty() || (numbers.len() == SET_MEMBERS && numbers.iter().all(|it| it / 10 == numbers[0] / 10))
}

impl Queues {
    pub(super) fn new(random: Random) -> Self {
        let (acknowledged, undecided, delivered) = Default::default();
        Self {
            random,
            key: None,
            free_at: [0; CLIENTS],
            requests: 0,
            acknowledged,
            undecided,
            delivered,
            unknown_pops: 0,
        }
    }

    /// Draws a request. Its commands are separated by semicolons.
    fn request(&mut self) -> (Act, String) {
        self.requests += 1;
        let (request, list, [first, second]) = (self.requests, *self.random.pick(&LISTS), LISTS);
        match self.random.below(16) {
            0..=6 => {
                self.undecided.insert(request);
                (Act::Push(request), format!("{} {list} {}", self.random.pick(&["LPUSH", "RPUSH"]), member(request)))
            }
            7 | 8 => (Act::Pop, format!("LPOP {list}")),
            9..=11 => (Act::Pop, format!("BRPOP {second} {first} 0.3")),
            12 => (Act::Move, format!("BLMOVE {first} {second} LEFT RIGHT 0.1")),
            13 => (Act::Set, format!("SMEMBERS {SET}")),
            _ => {
                let members: Vec<_> = (0..SET_MEMBERS as u64).map(|at| member(10 * request + at)).collect();
                (Act::Set, format!("MULTI;DEL {SET};SADD {SET} {};EXEC;SMEMBERS {SET}", members.join(" ")))
            }
        }
    }

    /// Lets some requests come from a library for which the node waits. Returns `None` for the others.
    fn through_library(&mut self, request: &str) -> Option<String> {
        let library = (*self.random.pick(&[None, None, Some(IOREDIS), Some(REDIS_PY)]))?;
        let is_plain = !request.starts_with(['B', 'M', 'S']);
        let request = match library {
            IOREDIS if is_plain => format!("EVAL return(redis.call(unpack(ARGV))) 0 {request}"),
            REDIS_PY if is_plain => format!("MULTI;{request};EXEC"),
            _ => request.to_owned(),
        };
        Some(format!("CLIENT SETINFO LIB-NAME {library};{request}"))
    }

    /// The transaction whose replies [`Queues::check`] takes.
    pub(crate) fn final_read() -> Value {
        serde_json::json!([["LRANGE", LISTS[0], 0, -1], ["LRANGE", LISTS[1], 0, -1], ["SMEMBERS", SET]])
    }

    /// Checks the final contents and their usage against all that the clients have seen.
    pub(crate) fn check(&self, replies: &Value, usage_bytes: Option<u64>) -> Result<(), String> {
        let numbers = |at: usize| -> Option<Vec<u64>> {
            replies[at]["result"].as_array()?.iter().map(|member| number(member.as_str()?.as_bytes())).collect()
        };
        let [Some(first), Some(second), Some(set)] = [0, 1, 2].map(numbers) else {
            return Err(format!("the collections were read as {replies}"));
        };
        let mut seen = BTreeSet::new();
        for element in self.delivered.iter().chain(&first).chain(&second) {
            if !seen.insert(*element) {
                return Err(format!("element {element} was delivered twice, or was delivered and is still there"));
            }
            if !self.acknowledged.contains(element) && !self.undecided.contains(element) {
                return Err(format!("element {element} exists, although its push was refused"));
            }
        }
        let lost: Vec<_> = self.acknowledged.difference(&seen).collect();
        if lost.len() > self.unknown_pops {
            return Err(format!(
                "the elements {lost:?} are lost, and only {} pops have an unknown outcome",
                self.unknown_pops
            ));
        }
        let contents = [(LISTS[0], &first), (LISTS[1], &second), (SET, &set)];
        let existing = contents.iter().filter(|(_, members)| !members.is_empty());
        let recount: usize = existing.map(|(key, members)| key.len() + MEMBER_BYTES * members.len()).sum();
        if usage_bytes != Some(recount as u64) || !is_one_set(&set) {
            return Err(format!("the collections {contents:?} have {recount} bytes, and a usage of {usage_bytes:?}"));
        }
        Ok(())
    }
}

impl super::Clients {
    /// Sends the next request of each client that is due, on a connection of its own.
    pub(super) fn use_queues(&mut self, now: u64) {
        for client in 0..CLIENTS {
            let queues = &mut self.queues;
            let Some(key) = queues.key.as_ref().filter(|_| queues.free_at[client] <= now) else { continue };
            let mut bytes = Vec::new();
            resp::request::write(&mut bytes, &["AUTH", key]);
            queues.free_at[client] = u64::MAX;
            if queues.random.chance(150) {
                self.begin_pushes(now, client);
                continue;
            }
            let (act, request) = queues.request();
            let named = queues.through_library(&request);
            let (waits, request) = (named.is_some() || self.patience_ms.is_some(), named.unwrap_or(request));
            request
                .split(';')
                .for_each(|command| resp::request::write(&mut bytes, &Vec::from_iter(command.split(' '))));
            let (connection, commands) = (FIRST_CONNECTION + queues.requests, 1 + request.split(';').count());
            let node = usize::try_from(queues.random.below(self.nodes as u64)).expect("a place");
            let id = self.net.pipeline(
                self.place,
                node,
                Pipeline { connection, opens: true, closes: true, bytes, commands },
            );
            self.trace.note(now, &format!("request {id} to the queues: {act:?}"));
            self.pending.insert(id, (now, Pending::Queue(Sent { client, called_ns: now, waits, act })));
        }
    }

    pub(super) fn finish_queue_request(&mut self, now: u64, sent: Sent, answer: Option<Answer>) {
        let Sent { client, called_ns, act, .. } = sent;
        let queues = &mut self.queues;
        queues.free_at[client] = now + queues.random.between(1, 200) * MS_NS;
        let (mut received, mut parser) = (answer.as_ref().map_or(&[][..], |answer| &answer.body), Parser::default());
        let is_known = |reply: &Reply<'_>| !matches!(reply, Reply::Error(error) if UNKNOWN.iter().any(|start| error.starts_with(start.as_bytes())));
        let reply = std::iter::from_fn(|| parser.next(&mut received).ok()?).last();
        let reply = reply.map(|reply| match reply {
            // A transaction of one push or pop.
            Reply::Aggregate(mut replies) if replies.len() == 1 && !matches!(act, Act::Set) => replies.remove(0),
            reply => reply,
        });
        let reply = reply.filter(is_known);
        let read = |reply: &Reply<'_>| if let Reply::Bytes(member) = reply { number(member) } else { None };
        let popped = match &reply {
            Some(Reply::Aggregate(pair)) => pair.last().and_then(read),
            reply => reply.as_ref().and_then(read),
        };
        match (act, &reply, popped) {
            (Act::Pop, None, _) => queues.unknown_pops += 1,
            (Act::Push(element), Some(Reply::Integer(1..)), _) => {
                queues.undecided.remove(&element);
                queues.acknowledged.insert(element);
            }
            (Act::Push(element), Some(Reply::Error(_)), _) => drop(queues.undecided.remove(&element)),
            (Act::Pop, _, Some(element)) => {
                queues.delivered.push(element);
                *self.counts.entry("elements delivered").or_default() += 1;
                *self.counts.entry("pops that outlasted an outage").or_default() +=
                    u64::from(now - called_ns > OUTLASTED_NS);
            }
            (Act::Set, Some(Reply::Aggregate(members)), _) => {
                let numbers: Vec<_> = members.iter().filter_map(read).collect();
                if !is_one_set(&numbers) {
                    self.findings.push(format!("a set has the members {numbers:?}"));
                }
                *self.counts.entry("sets read").or_default() += 1;
            }
            (_, None | Some(Reply::Error(_)), _)
            | (Act::Pop | Act::Move, Some(Reply::Null), _)
            | (Act::Move, _, Some(_)) => {}
            (_, Some(reply), _) => self.findings.push(format!("{act:?} was answered {reply:?}")),
        }
    }
}
