//! Chains of commands: a link that is required is applied only in the state that its proposer has assumed.

use state::{
    command::{Atomic, Command, Condition, Expiry, Mode, Write, Writes},
    link::{After, Link},
    outcome::{Outcome, WritesOutcome},
};

use crate::{
    moves::Side,
    words::{parse_key, parse_value},
};

const NOW_MS: u64 = 1_000;
const REQUIRED: Option<u64> = Some(u64::MAX);

fn set(key: &str, expiry: Option<Expiry>) -> Write {
    Write::Put { key: parse_key(key), value: parse_value("v"), condition: Condition::Always, expiry }
}

fn command(writes: &[Write], link: Option<Link>) -> Command {
    Command::Writes(Writes::of_root(writes, Mode::Atomic(Atomic { link: link.map(Box::new), ..Atomic::default() })))
}

fn apply(side: &mut Side, writes: &[Write], link: Option<Link>) -> WritesOutcome {
    let Outcome::Writes(outcome) = side.apply(command(writes, link)) else { panic!() };
    outcome
}

/// Whether a link that sets `k` is applied.
fn follows(side: &mut Side, token: u64, after: After, required_until_ms: Option<u64>) -> bool {
    apply(side, &[set("k", None)], Some(Link { token, after, required_until_ms })).result.is_ok()
}

/// A store whose chain has one link, with the token 1. Its key `short` lives for 10 ms.
fn chained() -> Side {
    let mut side = Side::new(NOW_MS);
    side.upgrade();
    let revision = apply(&mut side, &[set("short", Some(Expiry::After(10)))], None).revision;
    assert!(follows(&mut side, 1, After::View(revision), None));
    side
}

#[test]
fn each_link_follows_only_the_last_one() {
    let mut side = chained();
    assert!(!follows(&mut side, 3, After::Link(2), REQUIRED), "the one before it was lost");
    assert!(follows(&mut side, 2, After::Link(1), REQUIRED));
    assert!(!follows(&mut side, 4, After::Link(1), REQUIRED));
    assert!(!follows(&mut side, 5, After::Link(3), REQUIRED), "the one before it was refused");
}

#[test]
fn a_link_without_writes_goes_on_with_the_chain() {
    let mut side = chained();
    let link = Link { token: 2, after: After::Link(1), required_until_ms: REQUIRED };
    assert!(apply(&mut side, &[], Some(link)).result.is_ok());
    assert!(follows(&mut side, 3, After::Link(2), REQUIRED));
}

#[test]
fn any_other_write_ends_the_chain() {
    let mut side = chained();
    apply(&mut side, &[set("other", None)], None);
    assert!(!follows(&mut side, 2, After::Link(1), REQUIRED));
    assert!(follows(&mut side, 3, After::Link(1), None), "it has read nothing");
    assert!(!follows(&mut side, 4, After::Link(3), REQUIRED));
}

#[test]
fn a_key_that_expires_for_a_link_ends_the_chain() {
    let mut side = chained();
    side.now_ms += 20;
    let link = Link { token: 2, after: After::Link(1), required_until_ms: REQUIRED };
    assert!(apply(&mut side, &[set("short", None)], Some(link)).result.is_ok());
    assert!(!follows(&mut side, 3, After::Link(2), REQUIRED));
}

#[test]
fn a_link_is_refused_once_a_key_that_it_has_read_may_have_expired() {
    let mut side = chained();
    assert!(follows(&mut side, 2, After::Link(1), Some(NOW_MS + 10)));
    side.now_ms += 20;
    assert!(!follows(&mut side, 3, After::Link(2), Some(NOW_MS + 10)));
}

#[test]
fn the_bytes_of_a_link_never_change() {
    let linked = command(&[], Some(Link { token: 7, after: After::Link(6), required_until_ms: Some(5) }));
    let bytes = postcard::to_stdvec(&linked).unwrap();
    assert_eq!((bytes[0], &bytes[bytes.len() - 8..]), (26, &[7, 1, 6, 1, 5, 0, 0, 0][..]));
    assert_eq!(postcard::from_bytes::<Command>(&bytes).unwrap(), linked);
}
