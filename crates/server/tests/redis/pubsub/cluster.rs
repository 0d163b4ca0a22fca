//! Publish and subscribe across three nodes.
//!
//! In a pause of the machine a node can lose its lease, and a write's outcome can be unknown. Only after such a pause is a
//! round repeated, on a channel of its own. A wrong message fails the test at once.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use super::{bytes_until_closed, insist, subscribed};
use crate::{
    batches::{Round, elect, start, undisturbed},
    client::Redis,
    harness::{cluster::Cluster, wait_for},
};

#[test]
fn subscribers_on_every_node_hear_each_message_once_or_are_disconnected() {
    let mut cluster = start();
    rounds(|channel| one_publishers_order_holds_across_both_logs(&cluster, channel));
    rounds(|channel| contended_scripts_publish_once_and_after_their_commit(&cluster, channel));
    rounds(|channel| a_subscriber_hears_from_its_subscribe_to_its_unsubscribe(&cluster, channel));
    rounds(|channel| pubsub_counts_all_nodes(&cluster, channel));
    let survivor = rounds(|channel| a_subscriber_outlasts_a_change_of_leader(&cluster, channel));
    cluster.others(0).into_iter().for_each(|other| cluster.kill(other));
    assert_eq!(bytes_until_closed(survivor), 0, "without a majority, the node loses its lease");
}

fn one_publishers_order_holds_across_both_logs(cluster: &Cluster, channel: &str) -> Round {
    const MESSAGES: usize = 30;
    let subscribers = on_each_node(cluster, &format!("subscribe {channel}"));
    let mut publisher = connect(cluster, cluster.others(cluster.leader())[0]);
    for number in 1..=MESSAGES {
        let publish = format!("publish {channel} {number}");
        let commands = [&[&*publish][..], &["multi", "incr n", &publish, "exec"], &["set k v", &publish]];
        once(&mut publisher, commands[number % 3])?;
    }
    subscribers.into_iter().try_for_each(|subscriber| hears_exactly(subscriber, channel, MESSAGES))
}

/// Plain writes of a key that the scripts read make their batches conflict and run again.
fn contended_scripts_publish_once_and_after_their_commit(cluster: &Cluster, channel: &str) -> Round {
    const CALLS: usize = 10;
    let script = "redis.call('GET', 'noise') return redis.call('PUBLISH', KEYS[1], redis.call('INCR', KEYS[1]))";
    let call = format!("eval \"{script}\" 1 {channel}");
    let [mut listener, others @ ..] = on_each_node(cluster, &format!("subscribe {channel}"));
    let repeat = |node, command: &str| {
        let mut redis = connect(cluster, node);
        (0..CALLS).try_for_each(|_| once(&mut redis, &[command]).map(drop))
    };
    thread::scope(|scope| {
        let writers = [scope.spawn(|| repeat(0, "incr noise")), scope.spawn(|| repeat(1, &call))];
        let (mut caller, mut reader) = (connect(cluster, 2), connect(cluster, 1));
        for number in 1..=CALLS {
            once(&mut caller, &[&call])?;
            assert_eq!(hear(&mut listener)?, format!("[message {channel} {number}]"));
            assert!(insist(&mut reader, &format!("get {channel}")).parse::<usize>().unwrap() >= number);
        }
        writers.into_iter().try_for_each(|writer| writer.join().unwrap())
    })?;
    others.into_iter().try_for_each(|subscriber| hears_exactly(subscriber, channel, 2 * CALLS))
}

fn a_subscriber_hears_from_its_subscribe_to_its_unsubscribe(cluster: &Cluster, channel: &str) -> Round {
    let leader = cluster.leader();
    let (mut publisher, follower) = (connect(cluster, leader), cluster.others(leader)[0]);
    // With this subscriber, the follower collects the scope's messages all the time.
    let _other = subscribed(connect(cluster, follower), "subscribe other");
    for _ in 0..10 {
        let subscriber = connect(cluster, follower);
        once(&mut publisher, &["set k v", &format!("publish {channel} before")])?;
        let subscriber = subscribed(subscriber, &format!("subscribe {channel}"));
        once(&mut publisher, &[&format!("publish {channel} 1")])?;
        hears_exactly(subscriber, channel, 1)?;
    }
    Ok(())
}

/// A node that answers late counts as empty, so a pause explains a count that is too low.
fn pubsub_counts_all_nodes(cluster: &Cluster, channel: &str) -> Round {
    let subscribers = on_each_node(cluster, &format!("subscribe {channel}:all"));
    let _patterns = on_each_node(cluster, &format!("psubscribe {channel}:*"));
    let _alone = subscribed(connect(cluster, 2), &format!("subscribe {channel}:one"));
    let mut redis = connect(cluster, 0);
    for (command, expected) in [
        ("publish @:all 1", "6"),
        ("pubsub numsub @:all @:one", "[@:all 3 @:one 1]"),
        ("pubsub channels @:*", "[@:all @:one]"),
        ("pubsub numpat", "1"),
    ] {
        let said = once(&mut redis, &[&command.replace('@', channel)])?;
        if said != expected.replace('@', channel) {
            return Err(format!("{command}: {said}"));
        }
    }
    drop(subscribers);
    let numsub = format!("pubsub numsub {channel}:all");
    wait_for("the end of the subscriptions", || insist(&mut redis, &numsub).ends_with(" 0]").then_some(()));
    Ok(())
}

/// Returns the subscriber, which is connected to node 0.
fn a_subscriber_outlasts_a_change_of_leader(cluster: &Cluster, channel: &str) -> Round<Redis> {
    let mut subscriber = subscribed(connect(cluster, 0), &format!("subscribe {channel}"));
    let new_leader = if cluster.leader() == 1 { 2 } else { 1 };
    elect(cluster, new_leader);
    once(&mut connect(cluster, new_leader), &[&format!("publish {channel} 1")])?;
    assert_eq!(hear(&mut subscriber)?, format!("[message {channel} 1]"));
    Ok(subscriber)
}

/// As [`undisturbed`], with a new channel for each round.
fn rounds<T>(round: impl Fn(&str) -> Round<T>) -> T {
    static ROUNDS: AtomicUsize = AtomicUsize::new(0);
    undisturbed(|| round(&format!("round{}", ROUNDS.fetch_add(1, Ordering::Relaxed))))
}

fn connect(cluster: &Cluster, node: usize) -> Redis {
    let mut redis = Redis::connect(cluster.nodes[node].resp);
    assert_eq!(insist(&mut redis, &format!("auth {}", cluster.root_key)), "OK");
    redis
}

fn on_each_node(cluster: &Cluster, command: &str) -> [Redis; 3] {
    [0, 1, 2].map(|node| subscribed(connect(cluster, node), command))
}

/// Repeats a pipeline while its last command has certainly had no effect. Returns that command's reply.
fn once(redis: &mut Redis, commands: &[&str]) -> Round<String> {
    let last_reply = || redis.pipeline(commands).pop().filter(|reply| !reply.contains("nothing was done"));
    let reply = wait_for("a command that is not refused", last_reply);
    if reply.starts_with('-') { Err(reply) } else { Ok(reply) }
}

fn hear(subscriber: &mut Redis) -> Round<String> {
    subscriber.read().ok_or_else(|| "a subscriber was disconnected".to_owned())
}

/// Checks that the subscriber hears the numbers from 1 to `last`, and nothing else before its `UNSUBSCRIBE` is answered.
fn hears_exactly(mut subscriber: Redis, channel: &str, last: usize) -> Round {
    for number in 1..=last {
        assert_eq!(hear(&mut subscriber)?, format!("[message {channel} {number}]"));
    }
    subscriber.send(b"unsubscribe\r\n");
    assert_eq!(hear(&mut subscriber)?, format!("[unsubscribe {channel} 0]"));
    Ok(())
}
