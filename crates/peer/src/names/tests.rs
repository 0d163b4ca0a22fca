//! Names whose lookups end when the test says so.

use tokio::sync::{
    mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    oneshot,
};

use super::*;

pub(crate) type Found = io::Result<Vec<SocketAddr>>;

/// A lookup under way: what is looked up, and who waits for the answer.
pub(crate) type Query = (String, oneshot::Sender<Found>);

/// Hands every lookup to the test.
#[derive(Debug)]
struct Manual(UnboundedSender<Query>);

impl Lookup for Manual {
    fn look_up(&self, address: &str) -> BoxFuture<'static, Found> {
        let (answer, answered) = oneshot::channel();
        self.0.send((address.to_owned(), answer)).unwrap();
        async { answered.await.unwrap() }.boxed()
    }
}

/// Each answer starts a lookup, and a first one is waited for for ever.
const EAGER: Timing = Timing { pause: Duration::ZERO, first_wait_max: Duration::from_secs(600) };

/// Names that the test looks up, each as soon as it is asked for.
pub(crate) fn manual_names() -> (Names, UnboundedReceiver<Query>) {
    names(None, EAGER)
}

fn names(saved: Option<Saved>, timing: Timing) -> (Names, UnboundedReceiver<Query>) {
    let (sender, queries) = unbounded_channel();
    (Names::with(Box::new(Manual(sender)), saved, timing), queries)
}

fn at(last: u8) -> Vec<SocketAddr> {
    vec![SocketAddr::from(([10, 0, 0, last], 8082))]
}

fn no_answer() -> Found {
    Err(io::Error::other("no name server answers"))
}

/// Ends the next lookup, and returns when the names have taken note.
async fn end_next(names: &Names, queries: &mut UnboundedReceiver<Query>, found: Found) {
    let mut news = names.0.news.subscribe();
    let (_, answer) = queries.recv().await.unwrap();
    answer.send(found).unwrap();
    news.changed().await.unwrap();
}

#[tokio::test]
async fn the_first_answer_is_waited_for_and_every_later_one_is_there_at_once() {
    let (names, mut queries) = manual_names();
    let (first, ()) = tokio::join!(names.resolve("db1:8082"), end_next(&names, &mut queries, Ok(at(1))));
    assert_eq!(first.unwrap(), at(1));
    // This lookup does not end, and no second one of the name begins.
    assert_eq!(names.resolve("db1:8082").now_or_never().unwrap().unwrap(), at(1));
    let (address, slow) = queries.recv().await.unwrap();
    assert_eq!(address, "db1:8082");
    assert_eq!(names.resolve("db1:8082").now_or_never().unwrap().unwrap(), at(1));
    tokio::task::yield_now().await;
    assert!(queries.try_recv().is_err(), "two lookups of one name at a time");

    let mut news = names.0.news.subscribe();
    slow.send(Ok(at(2))).unwrap();
    news.changed().await.unwrap();
    assert_eq!(names.resolve("db1:8082").now_or_never().unwrap().unwrap(), at(2), "the node has moved");
}

#[tokio::test]
async fn the_last_good_addresses_outlast_lookups_that_fail() {
    let (names, mut queries) = manual_names();
    let (first, ()) = tokio::join!(names.resolve("db1:8082"), end_next(&names, &mut queries, Ok(at(1))));
    assert_eq!(first.unwrap(), at(1));
    for found in [no_answer(), Ok(Vec::new()), no_answer()] {
        assert_eq!(names.resolve("db1:8082").now_or_never().unwrap().unwrap(), at(1));
        end_next(&names, &mut queries, found).await;
    }
    assert!(!names.leads_elsewhere("db1:8082", &at(1)));
    names.refresh("db1:8082");
    end_next(&names, &mut queries, Ok(at(2))).await;
    assert!(names.leads_elsewhere("db1:8082", &at(1)));
}

#[tokio::test]
async fn a_name_that_never_resolved_says_why_and_is_tried_again() {
    let (names, mut queries) = manual_names();
    for _ in 0..2 {
        let (failed, ()) = tokio::join!(names.resolve("db1:8082"), end_next(&names, &mut queries, no_answer()));
        assert_eq!(failed.unwrap_err().to_string(), "the name in db1:8082 does not resolve: no name server answers");
    }
    let (found, ()) = tokio::join!(names.resolve("db1:8082"), end_next(&names, &mut queries, Ok(at(1))));
    assert_eq!(found.unwrap(), at(1));
}

#[tokio::test]
async fn between_two_lookups_of_a_name_is_a_pause() {
    let (names, mut queries) = names(None, Timing { pause: Duration::from_secs(600), ..EAGER });
    let (failed, ()) = tokio::join!(names.resolve("db1:8082"), end_next(&names, &mut queries, no_answer()));
    assert!(failed.is_err());
    assert!(names.resolve("db1:8082").now_or_never().unwrap().is_err(), "it fails at once, without a lookup");
    tokio::task::yield_now().await;
    assert!(queries.try_recv().is_err());
}

#[tokio::test]
async fn an_address_without_a_name_is_never_looked_up() {
    let (names, mut queries) = manual_names();
    for literal in ["10.0.0.1:8082", "[2001:db8::1]:8082"] {
        assert_eq!(names.resolve(literal).now_or_never().unwrap().unwrap(), [literal.parse().unwrap()]);
        names.refresh(literal);
    }
    tokio::task::yield_now().await;
    assert!(queries.try_recv().is_err());
}

#[tokio::test]
async fn slow_names_take_a_bounded_number_of_lookups_and_all_get_their_turn() {
    let (names, mut queries) = manual_names();
    let count = LOOKUPS_MAX + 3;
    (0..count).for_each(|number| names.refresh(&format!("db{number}:8082")));
    let mut under_way = Vec::new();
    for _ in 0..LOOKUPS_MAX {
        under_way.push(queries.recv().await.unwrap());
    }
    tokio::task::yield_now().await;
    assert!(queries.try_recv().is_err());
    for _ in LOOKUPS_MAX..count {
        let (_, answer) = under_way.pop().unwrap();
        answer.send(no_answer()).unwrap();
        under_way.push(queries.recv().await.unwrap());
    }
}

#[tokio::test]
async fn the_names_that_are_remembered_are_bounded() {
    let (names, _queries) = manual_names();
    (0..NAMES_MAX + 5).for_each(|number| names.refresh(&format!("db{number}:8082")));
    assert_eq!(names.0.names.lock().len(), NAMES_MAX);
    assert!(names.0.names.lock().contains_key(&format!("db{}:8082", NAMES_MAX + 4)));
}

#[tokio::test]
async fn a_restarted_node_knows_the_addresses_of_before_once_the_lookup_fails_or_takes_long() {
    let dir = tempfile::tempdir().unwrap();
    let saved = || Some(Saved::new(dir.path()));
    {
        let (names, mut queries) = names(saved(), EAGER);
        let (found, ()) = tokio::join!(names.resolve("db1:8082"), end_next(&names, &mut queries, Ok(at(1))));
        assert_eq!(found.unwrap(), at(1));
        while saved().unwrap().load().is_empty() {
            tokio::task::yield_now().await;
        }
    }
    // A fresh answer comes first: the file may be that of a copied directory.
    let (fresh, mut queries) = names(saved(), EAGER);
    let mut resolving = fresh.resolve("db1:8082").boxed();
    assert!((&mut resolving).now_or_never().is_none());
    let (found, ()) = tokio::join!(resolving, end_next(&fresh, &mut queries, Ok(at(2))));
    assert_eq!(found.unwrap(), at(2));

    let dir = tempfile::tempdir().unwrap();
    let saved = || Some(Saved::new(dir.path()));
    std::fs::write(dir.path().join("peer_addresses.json"), r#"{"db1:8082":["10.0.0.1:8082"]}"#).unwrap();
    let (failing, mut queries) = names(saved(), EAGER);
    let (found, ()) = tokio::join!(failing.resolve("db1:8082"), end_next(&failing, &mut queries, no_answer()));
    assert_eq!(found.unwrap(), at(1));

    let (slow, _queries) = names(saved(), Timing { first_wait_max: Duration::ZERO, ..EAGER });
    assert_eq!(slow.resolve("db1:8082").await.unwrap(), at(1));
}

#[tokio::test]
async fn a_damaged_file_of_addresses_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    for damaged in ["", "{", r#"{"db1:8082":["nowhere"]}"#, "[]"] {
        std::fs::write(dir.path().join("peer_addresses.json"), damaged).unwrap();
        let (names, mut queries) = names(Some(Saved::new(dir.path())), EAGER);
        let (failed, ()) = tokio::join!(names.resolve("db1:8082"), end_next(&names, &mut queries, no_answer()));
        assert!(failed.is_err());
    }
}
