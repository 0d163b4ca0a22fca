//! Two states that differ at the same place in the log: one of them is wrong, and must not be served.
//!
//! 1. Each lease renewal carries the hash of the node's state and the index where it was taken. The leader compares it
//!    with its own hash at that index, as far as it remembers (the newest 4,096 entries).
//! 2. Where they differ, the leader asks every other voter for its hash there. A hash that the majority does not have
//!    is wrong. If it is the node's, the node is granted no lease again and stops. If it is the leader's, the leader
//!    gives up its lease at once and stops.
//! 3. There may be no majority for either hash: there are two voters, there is a tie, or voters do not answer. Then
//!    neither node is granted a lease, and the leases that they have end at once, since no answer is better than a
//!    wrong one. A voter that answers later decides it. Between two voters the operator decides, by a third voter,
//!    which copies the leader, or by a backup.
//!
//! Some hashes cannot be compared: the leader has no member of that cache generation, or the node is further ahead or
//! behind than it remembers. A later renewal is compared then.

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
    /// A majority has the leader's.
    Theirs,
    /// A majority has another one than the leader's.
    Ours,
    /// No majority is known to have the same.
    Unknown,
}

/// Judges by the hashes of all voters at one index: the leader's own, and what the others have answered.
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

/// A place at which two states differ.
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

    /// Compares the states of a process that asks for its lease with this one's, and judges where they differ.
    pub(crate) async fn compare(&self, process: NodeProcess, renewal: &Renewal) {
        if process == self.own_process() {
            return;
        }
        match self.difference(renewal) {
            Some(difference) => self.settle(process, &difference).await,
            None => self.end_doubt(process, renewal).await,
        }
    }

    /// Ends the doubt about this process and the other one when a majority has the same hashes as both, in both stores.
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
                // Its own next renewal finds this, and stops the node.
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

    /// Asks the other voters of the store's group for their hash at `index`, except the process that has already said
    /// its own.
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

/// What a renewal says of the states, each with its cache generation.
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
            // Two voters: nobody can tell.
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
