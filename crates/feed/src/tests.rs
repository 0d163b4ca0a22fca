//! Tests of the feed. A model test compares cursors with a plain list of all changes.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use proptest::{collection::vec, prelude::*, sample::select};
use state::{
    changes::{Change, Effect, Message, Recorded, Removal},
    ids::ScopeId,
    kv::{Key, Value},
};
use tokio::{
    runtime::Builder,
    task::yield_now,
    time::{advance, sleep},
};
use uuid::Uuid;

use super::{
    AbsentKey, Applying, Cursor, Event, FEED_BYTES_MAX, Feed, Filter, History, Reset, SCOPE_BYTES_MAX, WATCHED_TIME,
    history::bytes_of,
};

const SCOPE: ScopeId = ScopeId::ROOT;
/// Some keys are prefixes of others, and some lie between a key and its prefixes.
const KEYS: [&str; 7] = ["a", "aa", "aab", "ab", "abc", "b", "c"];

fn scope(number: u128) -> ScopeId {
    ScopeId(Uuid::from_u128(number))
}

fn prefix(text: &str) -> Filter {
    Filter::Prefix(text.as_bytes().into())
}

/// One batch that sets `keys` after revision `before`.
fn batch(before: u64, keys: &[&str], value: &Value) -> Vec<Change> {
    let change = |(revision, key): (u64, &&str)| Change {
        key: Key::new(*key, 64).unwrap(),
        effect: Effect::Set { value: value.clone(), expires_at_ms: None, keeps_expiry: true },
        events: "".into(),
        concerns_value: true,
        is_creation: false,
        revision,
        before_batch: before,
        ends_batch: revision == before + keys.len() as u64,
    };
    (before + 1..).zip(keys).map(change).collect()
}

fn value(bytes: usize) -> Value {
    Value::new(vec![0; bytes], bytes).unwrap()
}

fn commit(applying: Applying<'_>, scope: ScopeId, changes: Vec<Change>) {
    let changes = changes.into_iter().map(|change| (scope, change)).collect();
    applying.publish(Recorded { changes, messages: Vec::new(), resets: Vec::new() }, 0);
}

fn poll<T>(future: impl Future<Output = T>) -> Poll<T> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// The history of a scope at revision 0, while no transaction runs.
fn watch(feed: &Feed, scope: ScopeId) -> Arc<History> {
    let Poll::Ready(history) = poll(feed.watch(scope, || Ok(0))) else { panic!("a transaction runs") };
    history.unwrap()
}

fn revisions(cursor: &mut Cursor) -> Result<Vec<u64>, Reset> {
    Ok(cursor.read(usize::MAX)?.iter().map(|event| event.change.revision).collect())
}

#[derive(Clone, Debug)]
enum Step {
    /// Commits these batches in one transaction.
    Commit(Vec<Vec<&'static str>>),
    /// Opens a cursor this many revisions ago.
    Open(Filter, u64),
    /// A cursor reads the bytes of about this many changes.
    Read(usize, usize),
    Close(usize),
    /// Keeps the bytes of about this many changes.
    Trim(usize),
    /// Installs a snapshot that is this many revisions ahead.
    Skip(u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let key = || select(&KEYS[..]);
    let filter = prop_oneof![
        1 => Just(prefix("")),
        4 => key().prop_map(prefix),
        2 => key().prop_map(|key| Filter::Exact(key.as_bytes().into())),
    ];
    let step = prop_oneof![
        8 => vec(vec(key(), 1..4), 1..3).prop_map(Step::Commit),
        5 => (filter, prop_oneof![Just(0), 0..8_u64]).prop_map(|(filter, ago)| Step::Open(filter, ago)),
        20 => (0..64_usize, select(&[0, 1, 2, 100, 100][..])).prop_map(|(at, changes)| Step::Read(at, changes)),
        1 => (0..64_usize).prop_map(Step::Close),
        2 => (0..6_usize).prop_map(Step::Trim),
        1 => (0..3_u64).prop_map(Step::Skip),
    ];
    vec(step, 0..120)
}

/// A cursor, and what the model knows of it.
struct Reader {
    cursor: Cursor,
    filter: Filter,
    began_at: u64,
    /// The revision of its last event, or at which it was last up to date.
    position: u64,
}

/// All changes so far. `None` stands for a change that a snapshot has skipped.
#[derive(Default)]
struct Model {
    log: Vec<Option<Change>>,
    /// The history has lost the changes up to this revision.
    lost: u64,
}

impl Model {
    fn last(&self) -> u64 {
        self.log.len() as u64
    }

    /// The changes that the reader has yet to get, or may have to, with their revisions.
    fn due<'a>(&'a self, reader: &'a Reader) -> impl Iterator<Item = (u64, Option<&'a Change>)> {
        let later = (1..).zip(self.log.iter().map(Option::as_ref)).skip_while(|(at, _)| *at <= reader.position);
        later.filter(|(_, change)| change.is_none_or(|change| reader.filter.matches(change.key.as_bytes())))
    }

    /// Reads once, and checks the result.
    fn read(&self, reader: &mut Reader, bytes_max: usize) -> Result<(), Reset> {
        let first_due = self.due(reader).next().map(|(revision, _)| revision);
        let is_waiting = reader.cursor.up_to_date().is_some();
        if is_waiting {
            assert_eq!(poll(reader.cursor.changed()).is_ready(), first_due.is_some(), "only its own keys wake it");
        }
        let needed = if is_waiting { first_due } else { Some(reader.position + 1) };
        let events = reader.cursor.read(bytes_max).inspect_err(|_| {
            assert!(needed.is_some_and(|needed| needed <= self.lost), "it was reset without a reason");
        })?;
        // The first event may have been held back by the previous read, and the last one may cross the bound.
        assert!(events.iter().skip(1).rev().skip(1).map(|event| bytes_of(&event.change)).sum::<usize>() <= bytes_max);
        for event in events {
            let mut due = self.due(reader).map(|(_, change)| change);
            let change = due.next().flatten().expect("an event is due").clone();
            let is_of_batch = |other: &&Change| other.before_batch == change.before_batch;
            let more = due.next().flatten().filter(is_of_batch).is_some();
            let batch_end = self.log.iter().flatten().rfind(is_of_batch).unwrap().revision;
            let id = if more { change.before_batch.max(reader.began_at) } else { batch_end };
            drop(due);
            reader.position = change.revision;
            assert_eq!(event, Event { change, id, more });
        }
        if let Some(revision) = reader.cursor.up_to_date() {
            assert_eq!((revision, self.due(reader).next()), (self.last(), None));
            reader.position = revision;
        } else {
            assert!(bytes_max < usize::MAX, "an unbounded read reaches the end");
        }
        Ok(())
    }
}

fn follow(steps: Vec<Step>) {
    let (feed, value, mut model) = (Feed::new(0, 0), value(3), Model::default());
    let (history, mut readers) = (watch(&feed, SCOPE), Vec::<Reader>::new());
    let change_bytes = bytes_of(&batch(0, &["aa"], &value)[0]);
    for step in steps {
        match step {
            Step::Commit(batches) => {
                let before = model.log.len();
                for keys in batches {
                    model.log.extend(batch(model.last(), &keys, &value).into_iter().map(Some));
                }
                commit(feed.applying(), SCOPE, model.log[before..].iter().flatten().cloned().collect());
            }
            Step::Open(filter, ago) => {
                let began_at = model.last().saturating_sub(ago);
                let cursor = Cursor::new(history.clone(), filter.clone(), began_at);
                readers.push(Reader { cursor, filter, began_at, position: began_at });
            }
            Step::Read(..) | Step::Close(_) if readers.is_empty() => {}
            Step::Read(at, changes) => {
                let at = at % readers.len();
                if model.read(&mut readers[at], changes * change_bytes).is_err() {
                    assert_eq!(readers.remove(at).cursor.read(usize::MAX), Err(Reset), "a reset is final");
                }
            }
            Step::Close(at) => drop(readers.remove(at % readers.len())),
            Step::Trim(changes) => {
                feed.resize(&history, |history| history.trim(changes * change_bytes));
                let kept = |lost: u64| model.log.iter().skip(lost as usize).flatten().map(bytes_of).sum::<usize>();
                model.lost = (model.lost..).find(|lost| kept(*lost) <= changes * change_bytes).unwrap();
            }
            Step::Skip(ahead) => {
                model.log.extend((0..ahead).map(|_| None));
                model.lost = if ahead > 0 { model.last() } else { model.lost };
                feed.applying().skip_to(0, |_| Ok(model.last())).unwrap();
            }
        }
        let kept = model.log.iter().skip(model.lost as usize).flatten();
        assert_eq!(feed.history_bytes(), kept.map(bytes_of).sum::<usize>());
        assert_eq!(history.has_cursors(), !readers.is_empty());
    }
    readers.retain_mut(|reader| model.read(reader, usize::MAX).is_ok());
    drop(readers);
    assert!(history.ring().waiters.take_all(0).is_empty(), "a waiter was left behind");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn cursors_get_what_a_list_of_all_changes_has(steps in steps()) {
        let runtime = Builder::new_current_thread().build().unwrap();
        let _inside = runtime.enter();
        follow(steps);
    }
}

#[tokio::test]
async fn a_busy_scope_resets_its_slow_reader_and_never_a_quiet_one() {
    let (feed, large) = (Feed::new(0, 0), value(1 << 20));
    let [mut slow, mut quiet] = ["busy", "quiet"].map(|keys| Cursor::new(watch(&feed, SCOPE), prefix(keys), 0));
    assert_eq!((revisions(&mut slow), revisions(&mut quiet)), (Ok(vec![]), Ok(vec![])));
    for before in 0..100 {
        commit(feed.applying(), SCOPE, batch(before, &["busy"], &large));
        assert!(feed.history_bytes() <= SCOPE_BYTES_MAX);
    }
    commit(feed.applying(), SCOPE, batch(100, &["quiet"], &large));
    assert_eq!((revisions(&mut slow), revisions(&mut quiet)), (Err(Reset), Ok(vec![101])));
}

#[tokio::test]
async fn a_transaction_above_the_bound_is_kept_whole_until_the_next() {
    let (feed, large) = (Feed::new(0, 0), value(1 << 20));
    let mut cursor = Cursor::new(watch(&feed, SCOPE), prefix(""), 0);
    commit(feed.applying(), SCOPE, batch(0, &["key"; 20], &large));
    assert_eq!(revisions(&mut cursor), Ok((1..=20).collect()));
    commit(feed.applying(), SCOPE, batch(20, &["key"], &large));
    assert!(feed.history_bytes() <= SCOPE_BYTES_MAX);
}

#[tokio::test]
async fn the_longest_histories_pay_for_the_bound_of_the_node() {
    let (feed, large) = (Feed::new(0, 0), value(1 << 20));
    let histories: Vec<_> = (0..9).map(|number| watch(&feed, scope(number))).collect();
    commit(feed.applying(), scope(0), batch(0, &["key"], &large));
    for (before, number) in (0..20).flat_map(|before| (1..9).map(move |number| (before, number))) {
        commit(feed.applying(), scope(number), batch(before, &["key"], &large));
        assert!(feed.history_bytes() <= FEED_BYTES_MAX);
        assert_eq!(feed.history_bytes(), histories.iter().map(|history| history.bytes()).sum::<usize>());
    }
    assert_eq!(revisions(&mut Cursor::new(histories[0].clone(), prefix(""), 0)), Ok(vec![1]));
}

#[tokio::test]
async fn a_batch_that_takes_several_reads_ends_with_its_id() {
    let feed = Feed::new(0, 0);
    let mut cursor = Cursor::new(watch(&feed, SCOPE), prefix("a"), 0);
    commit(feed.applying(), SCOPE, batch(0, &[&["a"][..], &["b"; 2_999]].concat(), &value(0)));
    let mut events = Vec::new();
    while cursor.up_to_date().is_none() {
        events.extend(cursor.read(usize::MAX).unwrap().iter().map(|event| (event.id, event.more)));
    }
    assert_eq!(events, [(3_000, false)]);
}

#[tokio::test]
async fn a_change_wakes_few_cursors_and_many() {
    for count in [1, 100] {
        let feed = Feed::new(0, 0);
        let wait = |mut cursor: Cursor| async move {
            assert_eq!(revisions(&mut cursor), Ok(vec![]));
            cursor.changed().await;
            revisions(&mut cursor)
        };
        let cursors = (0..count).map(|at| Cursor::new(watch(&feed, SCOPE), prefix(&"key"[..at % 4]), 0));
        let tasks: Vec<_> = cursors.map(|cursor| tokio::spawn(wait(cursor))).collect();
        // Tasks start in order, so all are waiting once a later one has run.
        tokio::spawn(yield_now()).await.unwrap();
        commit(feed.applying(), SCOPE, batch(0, &["key"], &value(0)));
        for task in tasks {
            assert_eq!(task.await.unwrap(), Ok(vec![1]));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_history_begins_after_the_transaction_that_does_not_record_it() {
    let (feed, stored) = (Feed::new(0, 0), AtomicU64::new(0));
    let applying = feed.applying();
    assert!(applying.is_watched().is_none());
    let transaction = async {
        sleep(Duration::from_millis(20)).await;
        stored.store(5, SeqCst);
        commit(applying, SCOPE, Vec::new());
    };
    let (history, ()) = tokio::join!(feed.watch(SCOPE, || Ok(stored.load(SeqCst))), transaction);
    assert_eq!(history.unwrap().ring().last(), Some(5));
    let is_watched = feed.applying().is_watched().unwrap();
    assert!(is_watched(SCOPE) && !is_watched(scope(1)));
}

/// A view shows a commit before the feed does.
#[tokio::test]
async fn changes_that_a_view_already_had_are_passed_over() {
    for history_start in [0, 2] {
        let feed = Feed::new(0, 0);
        let mut cursor = Cursor::new(feed.watch(SCOPE, || Ok(history_start)).await.unwrap(), prefix(""), 2);
        assert_eq!((revisions(&mut cursor), cursor.up_to_date()), (Ok(vec![]), Some(2)));
        commit(feed.applying(), SCOPE, batch(0, &["a", "b"], &value(0)));
        commit(feed.applying(), SCOPE, batch(2, &["c"], &value(0)));
        assert_eq!(revisions(&mut cursor), Ok(vec![3]));
    }
}

#[tokio::test]
async fn a_gap_in_the_record_resets_even_a_waiting_cursor() {
    let feed = Feed::new(0, 0);
    let mut cursor = Cursor::new(watch(&feed, SCOPE), prefix("a"), 0);
    assert_eq!(revisions(&mut cursor), Ok(vec![]));
    commit(feed.applying(), SCOPE, batch(1, &["b"], &value(0)));
    cursor.changed().await;
    assert_eq!(revisions(&mut cursor), Err(Reset));
}

#[tokio::test(start_paused = true)]
async fn a_history_outlives_its_last_cursor_for_a_while() {
    let feed = Feed::new(0, 0);
    let cursor = Cursor::new(watch(&feed, SCOPE), prefix(""), 0);
    commit(feed.applying(), SCOPE, batch(0, &["key"], &value(0)));
    advance(2 * WATCHED_TIME).await;
    assert_eq!(feed.sweep(), [SCOPE]);
    drop(cursor);
    advance(WATCHED_TIME).await;
    assert!(feed.sweep().is_empty() && feed.history_bytes() > 0);
    advance(Duration::from_secs(1)).await;
    assert!(feed.sweep().is_empty() && feed.history_bytes() == 0 && feed.applying().is_watched().is_none());
}

#[test]
fn an_inbox_has_the_messages_of_its_scope_until_it_misses_one() {
    let (feed, payload) = (Feed::new(0, 0), value(1 << 20));
    let [read, unread, other] = [SCOPE, SCOPE, scope(1)].map(|scope| feed.listen(scope, Arc::default()));
    for position in 1..20 {
        let message = Message { channel: Key::new("c", 1).unwrap(), payload: payload.clone(), position, after: 7 };
        feed.applying().publish(
            Recorded { changes: Vec::new(), messages: vec![(SCOPE, message.clone())], resets: Vec::new() },
            position,
        );
        assert_eq!((read.peek(), read.pop(), feed.position()), (Ok(Some((position, 7))), Some(message), position));
    }
    assert_eq!([read.peek(), unread.peek(), other.peek()], [Ok(None), Err(Reset), Ok(None)]);
    feed.applying().skip_to(30, |_| Ok(0)).unwrap();
    assert_eq!((read.peek(), feed.position()), (Err(Reset), 30));
}

#[test]
fn an_absent_key_is_followed_until_it_appears_or_its_last_reader_leaves() {
    let feed = Feed::new(0, 0);
    let follow = |key| AbsentKey::follow(feed.clone(), SCOPE, Key::new(key, 64).unwrap());
    let publish = |scope, effect: Option<Effect>| {
        let [change] = batch(0, &["a"], &value(1)).try_into().unwrap();
        let changes = vec![(scope, Change { effect: effect.unwrap_or(change.effect.clone()), ..change })];
        feed.applying().publish(Recorded { changes, ..Recorded::default() }, 1);
    };
    let is_recorded = |scope| feed.applying().is_watched().is_some_and(|is_watched| is_watched(scope));
    let (first, second, other) = (follow("a"), follow("a"), follow("b"));
    drop(first);
    publish(scope(7), None);
    publish(SCOPE, Some(Effect::Delete(Removal::Expired)));
    assert!(is_recorded(SCOPE) && !is_recorded(scope(7)) && !second.has_appeared(&feed));
    publish(SCOPE, None);
    let later = follow("a");
    assert_eq!([&second, &other, &later].map(|key| key.has_appeared(&feed)), [true, false, false]);
    drop((second, other));
    assert!(is_recorded(SCOPE) && later.has_appeared(&Feed::new(0, 0)));
    drop(later);
    assert!(feed.applying().is_watched().is_none());

    let skipped = follow("a");
    feed.applying().skip_to(9, |_| Ok(9)).unwrap();
    assert!(skipped.has_appeared(&feed) && feed.applying().is_watched().is_none());
}
