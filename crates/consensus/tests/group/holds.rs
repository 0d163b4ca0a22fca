//! Tests that a hold makes one scope's writes wait at the leader, except those of its owner.

use std::{sync::Arc, time::Duration};

use consensus::{Error, HoldFor, Options, TimeFile};
use state::{command::Command, ids::ScopeId};
use storage::fs::OsDisk;

use crate::members::{self, Cluster, bump, get, set, soon, within};

fn in_other_scope(mut command: Command) -> Command {
    let Command::Writes(writes) = &mut command else { unreachable!() };
    writes.scope = ScopeId("00000000-0000-4000-8000-000000000001".parse().unwrap());
    command
}

/// The clock is paused, so no election interferes, and every deadline is exact.
#[tokio::test(start_paused = true)]
async fn held_writes_wait_for_the_release_while_the_owner_and_other_scopes_write() {
    let cluster = Cluster::start_with(3, members::options).await;
    let leader = cluster.leader().await;
    let members @ [leader, follower] = [leader, leader % 3 + 1].map(|id| cluster.member(id));
    assert!(follower.hold_writes(ScopeId::ROOT, HoldFor::Conflict).is_none());
    let hold = leader.hold_writes(ScopeId::ROOT, HoldFor::Conflict).unwrap().take(soon()).await.unwrap();
    let held =
        members.map(Clone::clone).map(|group| tokio::spawn(async move { group.submit(bump("n"), soon()).await }));

    let late = leader.submit(set("late", "v"), within(Duration::from_millis(200))).await;
    assert_eq!(late, Err(Error::Overloaded));
    for group in members {
        group.submit(in_other_scope(set("k", "v")), soon()).await.unwrap();
    }
    assert_eq!(get(leader, "n").await, None);
    leader.submit_held(set("n", "10"), soon(), &hold).await.unwrap();
    assert_eq!(get(leader, "n").await.as_deref(), Some(&b"10"[..]));
    assert!(held.iter().all(|write| !write.is_finished()));

    drop(hold);
    for write in held {
        write.await.unwrap().unwrap();
    }
    assert_eq!(get(follower, "n").await.as_deref(), Some(&b"12"[..]));
    assert_eq!(get(follower, "late").await, None);
    cluster.await_equal_states().await;
}

#[tokio::test(start_paused = true)]
async fn after_conflicts_in_a_row_batches_alternate_with_the_plain_writes() {
    let cluster = Cluster::start_with(3, members::options).await;
    let leader = cluster.member(cluster.leader().await);
    let offer = |reason| leader.hold_writes(ScopeId::ROOT, reason);
    let in_advance = || offer(HoldFor::Conflict).map(|_| std::iter::from_fn(|| offer(HoldFor::Batch)).count()).unwrap();
    assert_eq!([(); 5].map(|()| in_advance()), [0, 8, 32, 128, 128]);

    let mut hold = offer(HoldFor::Conflict).unwrap().take(soon()).await;
    for count in ["1", "2", "3"] {
        let group = leader.clone();
        tokio::spawn(async move { group.submit(bump("n"), soon()).await });
        tokio::task::yield_now().await;
        drop(hold.unwrap());
        hold = offer(HoldFor::Batch).unwrap().take(soon()).await;
        assert_eq!(get(leader, "n").await.as_deref(), Some(count.as_bytes()));
    }
}

/// Otherwise the command could renew a key that a read has reported as expired.
#[tokio::test]
async fn an_appointment_before_a_settled_time_is_missed() {
    let dir = tempfile::tempdir().unwrap();
    let time_file = || Some(TimeFile::new(Arc::new(OsDisk), dir.path().join("time")));
    let cluster = Cluster::start_with(1, |id| Options { time_file: time_file(), ..members::options(id) }).await;
    let leader = cluster.member(cluster.leader().await);
    let hold = leader.hold_writes(ScopeId::ROOT, HoldFor::Conflict).unwrap().take(soon()).await.unwrap();
    for is_settled in [false, true] {
        leader.submit_held(bump("n"), soon(), &hold).await.unwrap();
        let moment_ms = leader.now_ms() + 1;
        hold.appoint(Some(moment_ms));
        while leader.now_ms() <= moment_ms {
            tokio::task::yield_now().await;
        }
        let expected_ms = if is_settled { leader.settle_time(soon()).await.unwrap() } else { moment_ms };
        leader.submit_held(bump("n"), soon(), &hold).await.unwrap();
        assert_eq!(leader.local().applied().unwrap().time_unix_ms, expected_ms);
    }
}
