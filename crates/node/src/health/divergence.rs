//! Detects nodes whose states differ at the same log index. One of those states is corrupt and must not be served.
//!
//! 1. Each lease renewal carries the node's state hash and its log index. The leader compares that with its own hash at
//!    the same index. It keeps the hashes of the newest 4,096 entries.
//! 2. If they differ, the leader asks every other voter for its hash at that index, and the majority wins. If the node
//!    is wrong, it never gets a lease again and shuts down. If the leader is wrong, it gives up its lease at once and
//!    shuts down.
//! 3. Neither hash may have a majority: there are only two voters, the vote is tied, or voters do not reply. Then both
//!    nodes lose their leases at once, since an error is better than a wrong answer. A voter that replies later settles
//!    it. With two voters the operator must settle it, by restoring a backup or by adding a third voter, which copies
//!    the leader.
//!
//! A hash cannot be compared if the leader has no member of that cache generation, or has no hash for that index. The
//! check then waits for a later renewal.

use std::sync::Arc;

use futures_util::future::join_all;
use peer::message::{Ask, Condemned, Renewal, Sample, Told};
use state::hash::StateHash;

use crate::{
    cluster::Cluster,
    lease::{NodeProcess, held::HeldLease, leadership::Leadership},
    timing::HASH_WAIT_MAX,
};

/// Who is wrong when two hashes differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WhoIsWrong {
    /// The other node is wrong: a majority has the leader's hash.
    Theirs,
    /// The leader is wrong: a majority agrees on a different hash.
    Ours,
    /// No hash is known to have a majority.
    Unknown,
}

/// Decides by majority among the voters' hashes at one index. `own` is the leader's, and `None` stands for a voter that
/// gave no hash.
fn judge(own: StateHash, others: &[Option<StateHash>]) -> WhoIsWrong {
    let has_majority = |hash: StateHash| {
        let same = others.iter().filter(|other| **other == Some(hash)).count() + usize::from(hash == own);
        2 * same > others.len() + 1
    };
    if has_majority(own) {
        WhoIsWrong::Theirs
    } else if others.iter().flatten().any(|hash| has_majority(*hash)) {
        WhoIsWrong::Ours
    } else {
        WhoIsWrong::Unknown
    }
}

/// A log index at which two states differ.
struct Difference {
    store: &'static str,
    generation: Option<u64>,
    index: u64,
    theirs: StateHash,
    ours: StateHash,
}

/// Compares the other nodes' state hashes with the leader's.
pub(crate) struct DivergenceCheck {
    leadership: Leadership,
    /// This node's own lease.
    lease: Arc<HeldLease>,
}

impl DivergenceCheck {
    pub(crate) fn new(leadership: Leadership, lease: Arc<HeldLease>) -> Self {
        Self { leadership, lease }
    }

    fn cluster(&self) -> &Cluster {
        self.leadership.cluster()
    }

    fn own_process(&self) -> NodeProcess {
        NodeProcess { node: self.cluster().node, id: self.cluster().process }
    }

    /// Compares the state hashes in a renewal with this node's, and acts on any difference.
    pub(crate) async fn compare(&self, process: NodeProcess, renewal: &Renewal) {
        if process == self.own_process() {
            return;
        }
        match self.difference(renewal) {
            Some(difference) => self.settle(process, &difference).await,
            None => self.end_doubt(process, renewal).await,
        }
    }

    /// Lets the leader and the other process serve again once a majority agrees with both of them, in both stores.
    async fn end_doubt(&self, process: NodeProcess, renewal: &Renewal) {
        let is_in_doubt = {
            let leases = self.leadership.leases();
            leases.is_doubted(process) || leases.is_doubted(self.own_process())
        };
        let samples: Vec<_> = samples(renewal).collect();
        if !is_in_doubt || samples.len() < 2 {
            return;
        }
        for (generation, Sample { index, hash }) in samples {
            let is_equal = self.cluster().hash_at(generation, index) == Some(hash);
            if !is_equal || self.ask_all(generation, index, hash, Some((process, hash))).await != WhoIsWrong::Theirs {
                return;
            }
        }
        tracing::info!(node = %process.node, "a majority has the state of this node and of the other: both serve again");
        let mut leases = self.leadership.leases();
        leases.trust(process);
        leases.trust(self.own_process());
    }

    fn difference(&self, renewal: &Renewal) -> Option<Difference> {
        samples(renewal).find_map(|(generation, Sample { index, hash: theirs })| {
            let ours = self.cluster().hash_at(generation, index).filter(|ours| *ours != theirs)?;
            let store = if generation.is_none() { "values" } else { "cache" };
            Some(Difference { store, generation, index, theirs, ours })
        })
    }

    async fn settle(&self, process: NodeProcess, difference: &Difference) {
        let Difference { store, generation, index, theirs, ours } = difference;
        let said = Some((process, *theirs));
        let verdict = self.ask_all(*generation, *index, *ours, said).await;
        let node = process.node;
        match verdict {
            WhoIsWrong::Theirs => {
                tracing::error!(%node, store, index, %theirs, %ours, "states differ, and a majority has this node's");
                self.leadership.leases().condemn(
                    process,
                    Condemned::Differs(format!(
                        "its {store} state at index {index} hashes to {theirs}, a majority's to {ours}"
                    )),
                );
            }
            WhoIsWrong::Ours => {
                tracing::error!(%node, store, index, %theirs, %ours, "states differ, and a majority has not this node's");
                self.lease.give_up();
                // This node's next renewal is refused with this reason, which shuts the node down.
                self.leadership.leases().condemn(
                    self.own_process(),
                    Condemned::Differs(format!(
                        "its {store} state at index {index} hashes to {ours}, a majority's to another hash"
                    )),
                );
            }
            WhoIsWrong::Unknown => {
                self.lease.suspend();
                let is_new = {
                    let mut leases = self.leadership.leases();
                    leases.doubt(self.own_process());
                    leases.doubt(process)
                };
                if is_new {
                    tracing::error!(
                        %node, store, index, %theirs, %ours,
                        "states differ, and it is not known which is right: neither node serves"
                    );
                }
            }
        }
    }

    /// Asks the group's other voters for their hashes at `index`, and judges them. `said` is a process that has already
    /// reported its hash and is not asked again.
    async fn ask_all(
        &self,
        generation: Option<u64>,
        index: u64,
        own: StateHash,
        said: Option<(NodeProcess, StateHash)>,
    ) -> WhoIsWrong {
        let cluster = self.cluster();
        let members = match generation {
            None => cluster.values.members(),
            Some(generation) => match cluster.cache.load_full().filter(|cache| cache.generation == generation) {
                Some(cache) => cache.group.members(),
                None => return WhoIsWrong::Unknown,
            },
        };
        let others = members.members.iter().filter(|member| member.is_voter && member.id.node != cluster.node);
        let hashes = join_all(others.map(async |member| {
            if let Some((process, hash)) = said
                && process.node == member.id.node
            {
                return Some(hash);
            }
            let ask = Ask::HashAt { generation, index };
            match cluster.peers.ask(&cluster.address_of(member), &ask, HASH_WAIT_MAX).await {
                Ok(Told::Hash(hash)) => hash,
                Ok(_) | Err(_) => None,
            }
        }))
        .await;
        judge(own, &hashes)
    }
}

/// The state hashes in a renewal, each with its cache generation, or `None` for the `values` group.
fn samples(renewal: &Renewal) -> impl Iterator<Item = (Option<u64>, Sample)> {
    let values = renewal.values.map(|sample| (None, sample));
    let cache = renewal.cache.map(|(generation, sample)| (Some(generation), sample));
    values.into_iter().chain(cache)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_majority_is_right_and_nobody_where_there_is_none() {
        let hash = |n: u8| {
            let mut hash = StateHash::default();
            hash.insert(&[n], &[]);
            hash
        };
        let (a, b, c) = (Some(hash(1)), Some(hash(2)), Some(hash(3)));
        for (others, expected) in [
            (vec![b, a], WhoIsWrong::Theirs),
            (vec![b, b], WhoIsWrong::Ours),
            (vec![b, c], WhoIsWrong::Unknown),
            (vec![b, None], WhoIsWrong::Unknown),
            (vec![a, None], WhoIsWrong::Theirs),
            // With two voters there is no majority.
            (vec![b], WhoIsWrong::Unknown),
            // A tie.
            (vec![a, b, b], WhoIsWrong::Unknown),
            (vec![b, b, b], WhoIsWrong::Ours),
            (vec![a, a, b, b], WhoIsWrong::Theirs),
            (vec![a, b, b, b], WhoIsWrong::Ours),
            (vec![a, b, b, None], WhoIsWrong::Unknown),
            // A learner differs from a single voter.
            (vec![], WhoIsWrong::Theirs),
        ] {
            assert_eq!(judge(hash(1), &others), expected, "{others:?}");
        }
    }
}
