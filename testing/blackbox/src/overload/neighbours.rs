//! Measures how a tenant that sends a hundred times its rate limit affects another tenant.
//!
//! The noise of a shared machine exceeds the effect to be measured, so three kinds of rounds alternate: the *quiet*
//! tenant alone, with the *noisy* tenant on the same nodes, and with the noisy tenant on a separate node *beside* them.
//! The last kind loads the machine equally but shares nothing else. The quiet tenant runs an open loop, so late
//! responses do not reduce its load.

use std::{fmt, thread, time::Duration};

use anyhow::{Context as _, anyhow, ensure};
use tokio::runtime::Builder;

use super::{
    nodes::Nodes,
    pace::{self, Tally, Target},
    request,
};
use crate::connection::Connection;

/// The number of connections per tenant.
const CONNECTIONS: usize = 16;
/// The number of keys per tenant.
const KEYS: usize = 1_000;
/// The limit of the noisy tenant, in requests per second.
const NOISY_RATE: u32 = 50;
/// The noisy tenant's load, as a multiple of its rate limit.
const NOISY_FACTOR: u32 = 100;

/// The quiet tenant's operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Sets in the Value Store.
    Set,
    /// Gets from the Value Store.
    Get,
}

/// The load beside the quiet tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Noise {
    None,
    SameNodes,
    NodeBeside,
}

/// The results for one operation.
#[derive(Clone, Debug)]
pub struct Neighbours {
    /// The quiet tenant's operation.
    pub verb: Verb,
    /// The quiet tenant's p99 latency in each round: alone, with the noisy tenant on the same nodes, and with it on a
    /// separate node.
    pub p99: [Vec<Duration>; 3],
    /// The quiet tenant's answers in all rounds.
    pub quiet: Tally,
    /// The noisy tenant's answers on the same nodes in all rounds.
    pub noisy: Tally,
}

/// The middle one.
fn median(times: &[Duration]) -> Duration {
    let mut sorted = times.to_vec();
    sorted.sort_unstable();
    sorted.get(sorted.len() / 2).copied().unwrap_or_default()
}

impl Neighbours {
    /// The median p99 of each kind of round.
    #[must_use]
    pub fn medians(&self) -> [Duration; 3] {
        [median(&self.p99[0]), median(&self.p99[1]), median(&self.p99[2])]
    }

    /// By how much the noise on the same nodes moves the quiet tenant's p99, as a factor.
    #[must_use]
    pub fn factor(&self) -> f64 {
        let [alone, same, _] = self.medians();
        same.as_secs_f64() / alone.as_secs_f64().max(1e-6)
    }

    /// As [`Self::factor`], but relative to the same noise on a separate node.
    #[must_use]
    pub fn factor_of_sharing(&self) -> f64 {
        let [_, same, beside] = self.medians();
        same.as_secs_f64() / beside.as_secs_f64().max(1e-6)
    }
}

impl fmt::Display for Neighbours {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [alone, same, beside] = self.medians().map(|time| time.as_secs_f64() * 1e3);
        writeln!(
            f,
            "a neighbour at {NOISY_FACTOR} times its rate of {NOISY_RATE}/s, {:?}: p99 alone {alone:.2} ms, with it {same:.2} ms \
             ({:.2} times), with it on another node of the machine {beside:.2} ms ({:.2} times that)",
            self.verb,
            self.factor(),
            self.factor_of_sharing(),
        )?;
        let each = |times: &[Duration]| {
            times.iter().map(|time| format!("{:.2}", time.as_secs_f64() * 1e3)).collect::<Vec<_>>().join(" ")
        };
        writeln!(f, "  p99 of each round: {} | {} | {}", each(&self.p99[0]), each(&self.p99[1]), each(&self.p99[2]))?;
        write!(
            f,
            "  the neighbour: {:?}, {} unsent; refusals p99 {:.2} ms. The quiet one: {:?}, {} unsent",
            self.noisy.statuses,
            self.noisy.unsent,
            self.noisy.refused.permille(990).as_secs_f64() * 1e3,
            self.quiet.statuses,
            self.quiet.unsent
        )
    }
}

/// Sets of 100 bytes, or gets, over all keys.
pub(super) fn requests(verb: Verb, key: &str) -> Vec<Vec<u8>> {
    let value = "v".repeat(100);
    let request = |number| match verb {
        Verb::Set => request("POST", "/vs", key, &format!("{{\"key\":\"key{number:06}\",\"value\":\"{value}\"}}")),
        Verb::Get => request("GET", &format!("/vs?key=key{number:06}"), key, ""),
    };
    (0..KEYS).map(request).collect()
}

/// Writes every key that gets will read, however long that takes.
pub(super) async fn fill(nodes: &Nodes, key: &str) -> anyhow::Result<()> {
    let mut connection = Connection::open(nodes.nodes[0].public).await?;
    for set in requests(Verb::Set, key) {
        let status = connection.exchange(&set).await?.status;
        ensure!(status == 200, "a set on idle nodes is answered {status}");
    }
    Ok(())
}

/// Runs the rounds with the two tenants. `beside` is a separate node for the control rounds.
pub(super) fn measure(
    verb: Verb,
    nodes: &Nodes,
    beside: &Nodes,
    rounds: usize,
    quiet_per_second: u32,
    time: Duration,
) -> anyhow::Result<Neighbours> {
    let runtime = || Builder::new_current_thread().enable_all().build().context("cannot start a runtime");
    let here = runtime()?;
    let name = format!("{verb:?}");
    let quiet = here.block_on(nodes.tenant(&format!("quiet-{name}"), 1_000_000))?;
    let noisy = here.block_on(nodes.tenant(&format!("noisy-{name}"), NOISY_RATE.into()))?;
    let noisy_beside = here.block_on(beside.tenant(&format!("noisy-{name}"), NOISY_RATE.into()))?;
    here.block_on(fill(nodes, &quiet))?;
    let mut found = Neighbours { verb, p99: Default::default(), quiet: Tally::default(), noisy: Tally::default() };
    for _ in 0..rounds {
        for (place, noise) in [Noise::None, Noise::SameNodes, Noise::NodeBeside].into_iter().enumerate() {
            let noisy_target = match noise {
                Noise::None => None,
                Noise::SameNodes => Some((nodes.public(), requests(verb, &noisy))),
                Noise::NodeBeside => Some((beside.public(), requests(verb, &noisy_beside))),
            };
            let (tally, noise_tally) = thread::scope(|scope| {
                let make_noise = move || -> anyhow::Result<Tally> {
                    let Some((addresses, requests)) = noisy_target else { return Ok(Tally::default()) };
                    let target = Target::new(&addresses, requests);
                    let per_second = f64::from(NOISY_RATE * NOISY_FACTOR);
                    Ok(runtime()?.block_on(pace::open(&target, CONNECTIONS, per_second, time)))
                };
                let noise = thread::Builder::new().name("noise".to_owned()).spawn_scoped(scope, make_noise);
                let noise = noise.context("cannot start a thread")?;
                let target = Target::new(&nodes.public(), requests(verb, &quiet));
                let per_second = f64::from(quiet_per_second);
                let tally = here.block_on(pace::open(&target, CONNECTIONS, per_second, time));
                anyhow::Ok((tally, noise.join().map_err(|_| anyhow!("a thread has panicked"))??))
            })?;
            found.p99[place].push(tally.accepted.permille(990));
            found.quiet.append(tally);
            if noise == Noise::SameNodes {
                found.noisy.append(noise_tally);
            }
        }
    }
    Ok(found)
}
