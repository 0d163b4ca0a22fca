//! Votes and acknowledgements that arrive after another leader has been elected.
//!
//! These tests run on tokio's paused clock: a sleep takes no time, and ends only when every task is idle.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use consensus::{
    Options,
    loopback::Hub,
    transport::{
        message::is_transfer_vote,
        wire::{Frames, Route, Wire, WireError},
    },
    types::MemberId,
};
use futures_util::{StreamExt as _, stream::BoxStream};
use tokio::{
    sync::watch,
    time::{advance, sleep},
};

use crate::members::{self, Cluster, eventually, get, set, soon, within};

const ALL: [u64; 3] = [1, 2, 3];

/// What the wire delays.
#[derive(Default)]
struct Delays {
    /// The requests for votes of all transfers. Only the test delivers them.
    transfer_votes: Mutex<Vec<(Route, Bytes)>>,
    /// The streams, by sender and receiver, whose responses are held back while they are in this set.
    answers: watch::Sender<BTreeSet<(MemberId, MemberId)>>,
    /// The members with a response that is being held back.
    answered: Mutex<BTreeSet<MemberId>>,
}

#[derive(Clone)]
struct Delaying(Hub, Arc<Delays>);

impl Wire for Delaying {
    async fn call(&self, at: &str, route: Route, message: Bytes, wait_max: Duration) -> Result<Bytes, WireError> {
        if is_transfer_vote(&message) {
            self.1.transfer_votes.lock().unwrap().push((route, message));
            return Err(WireError::Broken("no answer in time".to_owned()));
        }
        self.0.call(at, route, message, wait_max).await
    }

    async fn stream(&self, at: &str, route: Route, frames: BoxStream<'static, Bytes>) -> Result<Frames, WireError> {
        let (delays, ends) = (self.1.clone(), (route.from, route.to));
        let answers = self.0.stream(at, route, frames).await?.then(move |answer| {
            let delays = delays.clone();
            async move {
                if delays.answers.borrow().contains(&ends) {
                    delays.answered.lock().unwrap().insert(ends.1);
                }
                drop(delays.answers.subscribe().wait_for(|delayed| !delayed.contains(&ends)).await);
                answer
            }
        });
        Ok(answers.boxed())
    }
}

/// A cluster in which `k` is `old`, its leader, and its followers.
async fn start(delays: &Arc<Delays>) -> (Cluster, u64, [u64; 2]) {
    // A new leader must be elected within the second for which a stream waits for an answer.
    let options = |id| Options { election_timeout: Duration::from_millis(100), ..members::options(id) };
    let cluster = Cluster::start_over(3, |hub| Delaying(hub.clone(), delays.clone()), options).await;
    // Advance the paused clock, because a member treats a real clock that runs ahead of it as a suspension.
    advance(Duration::from_secs(600)).await;
    sleep(Duration::from_secs(2)).await;
    let leader = cluster.leader().await;
    cluster.member(leader).submit(set("k", "old"), soon()).await.unwrap();
    cluster.await_equal_states().await;
    (cluster, leader, [leader % 3 + 1, (leader + 1) % 3 + 1])
}

#[tokio::test(start_paused = true)]
async fn a_delayed_vote_of_a_transfer_deposes_no_later_leader() {
    let delays = Arc::default();
    let (cluster, old, [target, third]) = start(&delays).await;
    let term = cluster.member(old).status().term;
    let _ = cluster.member(old).transfer(MemberId::from(target), Duration::ZERO).await;
    eventually("the target to campaign", || async { delays.transfer_votes.lock().unwrap().len() == 2 }).await;
    cluster.hub.isolate(MemberId::from(target), &ALL.map(MemberId::from));
    let later =
        || [old, third].map(|id| cluster.member(id).status()).into_iter().find(|it| it.is_leader && it.term > term);
    eventually("another leader", || async { later().is_some() }).await;
    let later = later().unwrap();
    cluster.member(later.member.node.0).submit(set("k", "new"), soon()).await.unwrap();

    let votes = std::mem::take(&mut *delays.transfer_votes.lock().unwrap());
    for (route, request) in votes {
        let voter = cluster.member(route.to.node.0);
        voter.receive(&route, request).await.unwrap();
        assert_eq!(get(voter, "k").await.as_deref(), Some(&b"new"[..]));
        assert_eq!((voter.status().leader, voter.status().term), (Some(later.member), later.term));
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_acknowledgement_gives_a_deposed_leader_no_lease() {
    let delays: Arc<Delays> = Arc::default();
    let (cluster, old, followers) = start(&delays).await;
    let stream_to = |follower| (MemberId::from(old), MemberId::from(follower));
    let deposed = cluster.member(old).clone();
    // The followers must have answered every earlier append, including the announcement of the last commit.
    sleep(Duration::from_millis(20)).await;

    // Both followers acknowledge one more entry. Then the leader is cut off, with the acknowledgements under way.
    delays.answers.send_replace(followers.map(stream_to).into());
    tokio::spawn(async move { deposed.submit(set("other", "v"), soon()).await });
    eventually("both acknowledgements", || async { delays.answered.lock().unwrap().len() == 2 }).await;
    cluster.hub.isolate(MemberId::from(old), &ALL.map(MemberId::from));
    let leader = || followers.into_iter().find(|id| cluster.member(*id).status().is_leader);
    eventually("another leader", || async { leader().is_some() }).await;
    cluster.member(leader().unwrap()).submit(set("k", "new"), soon()).await.unwrap();

    // The first acknowledgement commits the entry. The old leader announces that to both followers, in vain.
    delays.answers.send_modify(|delayed| delayed.retain(|ends| *ends != stream_to(followers[0])));
    sleep(Duration::from_millis(1)).await;
    delays.answers.send_replace(BTreeSet::new());

    let read = cluster.member(old).read(within(Duration::from_millis(200))).await;
    assert!(read.is_err(), "the deposed leader answers a read");
}
