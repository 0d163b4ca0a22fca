//! Random members are even and independent. The seed is fixed, so each statistic is the same in every run.

use std::collections::{BTreeMap, BTreeSet};

use commands::testing::Node;
use resp::answer::{Answer, Parser};

use crate::client::Client;

/// Sends a command, and returns all strings of its reply.
fn strings(client: &mut Client<'_>, command: &str) -> Vec<String> {
    fn flatten(answer: Answer<'_>) -> Vec<String> {
        match answer {
            Answer::Bytes(bytes) => vec![String::from_utf8(bytes.to_vec()).unwrap()],
            Answer::Aggregate(answers) => answers.into_iter().flat_map(flatten).collect(),
            Answer::Error(error) => panic!("{}", String::from_utf8_lossy(error)),
            Answer::Null | Answer::Integer(_) => Vec::new(),
        }
    }
    let reply = client.send(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    flatten(Parser::default().next(&mut &reply[..]).unwrap().unwrap())
}

/// Adds `count` members, which are too long for a collection of a few dozen to be inline.
fn fill(client: &mut Client<'_>, command: &str, count: usize, member: impl Fn(String) -> String) {
    let members: Vec<_> = (0..count).map(|number| member(format!("https://cards.example/deck/{number:05}"))).collect();
    strings(client, &format!("{command} {}", members.join(" ")));
}

/// Pearson's test that `cells` outcomes are equally likely, at five standard deviations.
fn assert_even<T: Ord>(what: &str, outcomes: impl IntoIterator<Item = T>, cells: usize) {
    let mut counts = BTreeMap::<T, f64>::new();
    outcomes.into_iter().for_each(|outcome| *counts.entry(outcome).or_default() += 1.0);
    let (total, cells) = (counts.values().sum::<f64>(), cells as f64);
    assert!(total >= 5.0 * cells, "{what}: too few draws");
    let chi_square = counts.values().map(|count| count * count * cells / total).sum::<f64>() - total;
    let deviations = (chi_square - (cells - 1.0)) / (2.0 * (cells - 1.0)).sqrt();
    assert!(deviations.abs() < 5.0, "{what}: {deviations:.1} standard deviations from even");
}

fn draws(client: &mut Client<'_>, command: &str, times: usize) -> Vec<Vec<String>> {
    (0..times).map(|_| strings(client, command)).collect()
}

#[test]
fn every_member_is_drawn_equally_often() {
    let node = Node::new(1);
    let client = &mut Client::new(&node, true);
    // Inline, read by position, and sampled by rejection.
    for size in [10, 52, 1_000] {
        fill(client, &format!("SADD set{size}"), size, |name| name);
        fill(client, &format!("HSET hash{size}"), size, |name| format!("{name} 1"));
        fill(client, &format!("ZADD sorted{size}"), size, |name| format!("1 {name}"));
        for command in [
            format!("SRANDMEMBER set{size}"),
            format!("SRANDMEMBER set{size} -5"),
            format!("HRANDFIELD hash{size} 2"),
            format!("ZRANDMEMBER sorted{size} -2"),
        ] {
            let drawn = draws(client, &command, 10_000);
            assert_even(&command, drawn.iter().flatten(), size);
            assert_even(&format!("the first of {command}"), drawn.iter().map(|hand| &hand[0]), size);
        }
    }
}

#[test]
fn the_members_of_one_reply_are_independent() {
    let node = Node::new(2);
    let client = &mut Client::new(&node, true);
    for size in [52, 100] {
        fill(client, &format!("SADD set{size}"), size, |name| name);
        let hands = draws(client, &format!("SRANDMEMBER set{size} 2"), 3 * size * size);
        assert_even("pairs", hands.into_iter().map(BTreeSet::from_iter), size * (size - 1) / 2);
    }
    let hands = draws(client, "SRANDMEMBER set52 5", 2_000);
    assert!(hands.into_iter().map(BTreeSet::from_iter).collect::<BTreeSet<_>>().len() > 1_990);
}

#[test]
fn removals_leave_no_favourites() {
    let node = Node::new(3);
    let client = &mut Client::new(&node, true);
    fill(client, "SADD popped", 4_000, |name| name);
    assert_eq!(BTreeSet::from_iter(strings(client, "SPOP popped 3000")).len(), 3_000);
    assert_even("after SPOP", draws(client, "SRANDMEMBER popped", 10_000), 1_000);

    // A scan returns the members in the order of their hashes, so removing its first pages leaves one wide gap.
    fill(client, "SADD scanned", 10_000, |name| name);
    let first_pages = strings(client, "SSCAN scanned 0 COUNT 9000").split_off(1);
    strings(client, &format!("SREM scanned {}", first_pages.join(" ")));
    assert_even("after SSCAN and SREM", draws(client, "SRANDMEMBER scanned", 10_000), 1_000);
}
