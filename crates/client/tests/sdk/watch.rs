//! Tests of watches, mirrors and waiting locks against streams that end at chosen points.

use std::time::Duration;

use insidb_client::{ChangeKind, Client, Error, Watch, WatchEvent, WatchOptions};

use crate::scripted::{Reply, Server, nowhere};

const HOUR: Duration = Duration::from_secs(3_600);

fn client(urls: &[String]) -> Client {
    Client::builder().urls(urls).retry_wait_max(Duration::ZERO).build().unwrap()
}

/// The text of events that are given as `ID EVENT [KEY REVISION [more]]`. The id `-` is empty.
fn text(events: &[&str]) -> String {
    let event = |line: &&str| {
        let words: Vec<_> = line.split(' ').collect();
        let data = match words[2..] {
            [key, revision, ref more @ ..] => {
                format!(r#"{{"key":"{key}","value":"v","revision":{revision},"more":{}}}"#, !more.is_empty())
            }
            _ => "{}".to_owned(),
        };
        format!("id: {}\nevent: {}\ndata: {data}\n\n", words[0].trim_matches('-'), words[1])
    };
    events.iter().map(event).collect()
}

fn raw(body: String) -> Reply {
    Reply::Answer { status: 200, headers: vec![("content-type", "text/event-stream".into())], body }
}

/// A stream that ends after its events.
fn stream(events: &[&str]) -> Reply {
    raw(text(events))
}

/// A stream that falls silent after its events: its last chunk never comes.
fn open_stream(events: &[&str]) -> Reply {
    let text = text(events);
    raw(format!("{:x}\r\n{text}\r\n", text.len())).with("transfer-encoding", "chunked")
}

fn unauthorized() -> Reply {
    Reply::problem(401, "unauthorized")
}

fn no_route() -> Reply {
    Reply::problem(404, "route_not_found")
}

fn too_many() -> Reply {
    Reply::problem(429, "too_many_watches")
}

/// Reads a stream to its error. Returns its events, without the failures of connections, and the error.
async fn transcript(mut watch: Watch) -> (Vec<String>, Error) {
    let keys = |changes: &[insidb_client::Change]| changes.iter().map(|it| it.key_text().unwrap()).collect::<String>();
    let mut seen = Vec::new();
    loop {
        seen.push(match watch.next().await {
            Ok(WatchEvent::Snapshot { entries, revision, .. }) => format!("snapshot {} {revision}", keys(&entries)),
            Ok(WatchEvent::Changes { changes, revision, .. }) => format!("changes {} {revision}", keys(&changes)),
            Ok(WatchEvent::Alive { revision, .. }) => format!("alive {revision}"),
            Ok(WatchEvent::Reset) => "reset".to_owned(),
            Ok(_) => continue,
            Err(error) => return (seen, error),
        });
    }
}

async fn watch(urls: &[String], options: WatchOptions) -> (Vec<String>, Error) {
    transcript(client(urls).values().watch("", options).await.unwrap()).await
}

/// Where each request began: its `Last-Event-ID`, `snapshot` or `now`.
fn starts(server: &Server) -> Vec<String> {
    let start = |request: &crate::scripted::Request| {
        let fresh = if request.target.contains("snapshot=true") { "snapshot" } else { "now" };
        request.header("last-event-id").unwrap_or(fresh).to_owned()
    };
    server.requests().iter().map(start).collect()
}

#[tokio::test]
async fn a_stream_cut_at_any_byte_resumes_with_whole_batches() {
    let events = ["1 alive", "2 set a 2", "2 set b 3 more", "- alive", "2 delete c 4 more", "6 touch d 5"];
    let whole = text(&events);
    let check = async |cut: usize| {
        let complete = whole[..cut].matches("\n\n").count();
        let (start, rest) = [("now", 0), ("1", 1), ("2", 2), ("2", 2), ("2", 2), ("2", 2), ("6", 6)][complete];
        let server = Server::start([raw(whole[..cut].to_owned()), stream(&events[rest..]), unauthorized()]);
        // Three URLs make a round, so the test has no pauses.
        let (seen, _) = watch(&[server.url(), server.url(), server.url()], WatchOptions::new()).await;
        assert_eq!(seen, ["alive 1", "changes a 2", "changes bcd 6"], "cut at {cut}");
        assert_eq!(starts(&server), ["now", start, "6"], "cut at {cut}");
    };
    for cut in 0..=whole.len() {
        check(cut).await;
    }
}

#[tokio::test]
async fn an_interrupted_snapshot_begins_again_and_a_reset_is_followed_by_a_new_one() {
    let server = Server::start([
        stream(&["- entry a 1"]),
        stream(&["- entry a 1", "- reset"]),
        stream(&["- entry b 2", "- alive", "3 live", "3 set c 4 more", "- reset"]),
        stream(&["- entry x 7"]),
        stream(&["- entry d 8", "9 live"]),
        unauthorized(),
    ]);
    let (seen, _) = watch(&[server.url()], WatchOptions::new().snapshot()).await;
    assert_eq!(seen, ["snapshot b 3", "reset", "snapshot d 9"]);
    assert_eq!(starts(&server), ["snapshot", "snapshot", "snapshot", "snapshot", "snapshot", "9"]);
}

#[tokio::test]
async fn a_reset_without_a_snapshot_is_told_once_the_stream_has_begun_again() {
    let server = Server::start([stream(&["- reset"]), stream(&["9 alive"]), unauthorized()]);
    let mut watch = client(&[server.url()]).cache().watch("a b", WatchOptions::new().after(3).exact()).await.unwrap();
    assert_eq!(watch.next().await, Ok(WatchEvent::Reset));
    assert_eq!(starts(&server), ["3", "now"]);
    assert_eq!(server.lines()[0], "GET /db/api/v1/cache/watch?prefix=a+b&exact=true");
    assert_eq!(transcript(watch).await.0, ["alive 9"]);
}

#[tokio::test]
async fn unknown_events_are_passed_over_even_at_the_end_of_a_batch() {
    let events = ["1 alive", "- news", "2 hset x 2", "2 set a 3 more", "2 hset x 4 more", "2 news", "5 hset x 5"];
    let delete = "id: 6\nevent: delete\ndata: {\"key_base64\":\"/wA=\",\"revision\":6,\"reason\":\"new\",\"x\":1}\n\n";
    let server = Server::start([raw(text(&events) + "event: news\ndata: no JSON\n\n" + delete)]);
    let mut watch = client(&[server.url()]).values().watch("", WatchOptions::new()).await.unwrap();
    assert!(matches!(watch.next().await, Ok(WatchEvent::Alive { revision: 1, .. })));
    let mut batches = Vec::new();
    while let WatchEvent::Changes { changes, revision, .. } = watch.next().await.unwrap() {
        batches.push((revision, changes.into_iter().map(|it| (it.kind, it.key)).collect::<Vec<_>>()));
    }
    assert_eq!(batches, [(5, vec![(ChangeKind::Set, b"a".to_vec())]), (6, vec![(ChangeKind::Delete, vec![255, 0])])]);
}

#[tokio::test]
async fn a_silent_node_is_left_for_the_next_even_if_every_read_is_cancelled() {
    let (silent, next) = (Server::start([open_stream(&["4 alive"])]), Server::start([stream(&["5 set a 5"])]));
    let options = WatchOptions::new().silence_max(Duration::from_secs(1));
    let mut watch = client(&[silent.url(), next.url()]).values().watch("", options).await.unwrap();
    let mut seen = Vec::new();
    while seen.len() < 3 {
        seen.extend(tokio::time::timeout(Duration::ZERO, watch.next()).await.map(Result::unwrap));
    }
    assert!(matches!(&seen[1], WatchEvent::Disconnected(error) if error.to_string().contains("silent")), "{seen:?}");
    assert!(matches!(seen[2], WatchEvent::Changes { revision: 5, .. }), "{seen:?}");
    assert_eq!(starts(&next), ["4"]);
}

#[tokio::test]
async fn the_timeout_of_requests_does_not_cut_a_stream() {
    let server = Server::start(vec![open_stream(&["4 alive"]); 4]);
    let client = Client::builder().url(server.url()).timeout(Duration::from_secs(2)).build().unwrap();
    let options = WatchOptions::new().silence_max(Duration::from_millis(2_500));
    let mut watch = client.values().watch("", options).await.unwrap();
    watch.next().await.unwrap();
    let event = watch.next().await.unwrap();
    assert!(matches!(&event, WatchEvent::Disconnected(error) if error.to_string().contains("silent")), "{event:?}");
}

#[tokio::test]
async fn a_stream_outlasts_all_that_a_retry_can_mend_and_nothing_else() {
    let passing = [Reply::HangUp, Reply::problem(503, "no_leader"), Reply::plain(500, "oops"), too_many()];
    let malformed = raw("id: 3\nevent: set\ndata: {\"key\":\"a\",\"revision\":3}\n\n".to_owned());
    for (last, message) in [
        (unauthorized(), "unauthorized"),
        (Reply::problem(403, "forbidden"), "forbidden"),
        (Reply::problem(400, "invalid_parameter"), "invalid_parameter"),
        (no_route(), "no route for watches"),
        (Reply::json(200, "{}"), "not with a stream"),
        (malformed, "is not InsiDB's"),
    ] {
        let replies = [[stream(&["1 alive"])].as_slice(), &passing, &passing, &[stream(&["2 set a 2"]), last]].concat();
        let server = Server::start(replies);
        let (seen, error) = watch(&[server.url()], WatchOptions::new()).await;
        assert_eq!(seen, ["alive 1", "changes a 2"]);
        assert!(error.to_string().contains(message), "{error}");
    }
}

#[tokio::test]
async fn a_node_without_the_route_is_passed_over_while_another_may_have_it() {
    let old = Server::start(vec![no_route(); 6]);
    let new = Server::start([stream(&["1 alive"]), Reply::HangUp, stream(&["2 set a 2"]), unauthorized()]);
    let (seen, error) = watch(&[old.url(), new.url(), nowhere()], WatchOptions::new()).await;
    assert_eq!((seen.len(), error.refusal().unwrap().status), (2, 401));
    let error = client(&[old.url(), old.url()]).values().watch("", WatchOptions::new()).await.unwrap_err();
    assert_eq!((error.refusal().unwrap().status, old.requests().len()), (404, 6));
}

#[tokio::test]
async fn a_snapshot_or_an_event_beyond_the_bound_is_an_error() {
    for reply in [stream(&["- entry a 1"; 100]), raw("data: ".to_owned() + &"x".repeat(2_000))] {
        let server = Server::start([reply]);
        let client = Client::builder().url(server.url()).answer_bytes_max(1_000).build().unwrap();
        let error = client.values().mirror("").await.unwrap_err();
        assert!(error.to_string().contains("answer_bytes_max"), "{error}");
    }
}

#[tokio::test]
async fn a_prefix_that_no_url_can_hold_is_refused() {
    let error = client(&[nowhere()]).values().watch(&"é".repeat(11_000), WatchOptions::new()).await.unwrap_err();
    assert!(error.to_string().contains("watch a shorter prefix"), "{error}");
}

#[tokio::test]
async fn a_mirror_shows_no_half_batch_and_swaps_in_a_new_snapshot_whole() {
    let server = Server::start([
        stream(&["- entry a 1", "- entry b 2", "2 live", "2 delete a 3 more"]),
        stream(&["2 alive", "2 delete a 3 more", "4 set c 4"]),
        stream(&["- reset"]),
        stream(&["- entry x 7"]),
        stream(&["- entry d 8", "9 live"]),
        unauthorized(),
    ]);
    let mut mirror = client(&[server.url()]).values().mirror("").await.unwrap();
    let mut views = vec![mirror.view()];
    let error = loop {
        match mirror.changed().await {
            Ok(view) => views.push(view),
            Err(error) => break error,
        }
    };
    views.push(mirror.view());
    let moments = [(2, "ab"), (4, "bc"), (9, "d")];
    for view in &views {
        let keys = String::from_utf8(view.iter().flat_map(|(key, _)| key.to_vec()).collect()).unwrap();
        assert!(moments.contains(&(view.revision(), &keys)), "{keys} at {view:?}");
    }
    assert_eq!((views[0].revision(), mirror.view().revision(), mirror.is_connected()), (2, 9, false));
    assert_eq!(error.refusal().unwrap().status, 401);
    assert_eq!(mirror.changed().await.unwrap_err(), error);
}

/// The last part of the path of each request with which a client gets a lock.
async fn lock_requests(replies: impl IntoIterator<Item = Reply>) -> Vec<String> {
    let server = Server::start(replies.into_iter().chain([Reply::json(200, "{}")]));
    let client = Client::builder().url(server.url()).wait_for_rate_limit(HOUR, |_| panic!("no rate limit"));
    client.build().unwrap().values().wait_for_lock("l", HOUR, HOUR).await.unwrap().unwrap();
    server.lines().iter().map(|line| line.split('?').next().unwrap().rsplit('/').next().unwrap().to_owned()).collect()
}

fn held() -> Reply {
    Reply::problem(409, "key_exists")
}

#[tokio::test]
async fn a_waiting_lock_tries_again_after_each_release_and_only_then() {
    let released_before_the_watch = open_stream(&["2 live"]);
    assert_eq!(lock_requests([held(), released_before_the_watch]).await, ["setnx", "watch", "setnx"]);
    let events = ["- entry l 1", "1 live", "2 touch l 2", "3 delete l 3", "4 set l 4", "5 alive", "6 delete l 6"];
    assert_eq!(lock_requests([held(), open_stream(&events), held()]).await, ["setnx", "watch", "setnx", "setnx"]);
    let (reset, broken) = (stream(&["- entry l 1", "1 live", "- reset"]), stream(&["- entry l 8", "9 live"]));
    let asked = lock_requests([held(), reset, broken, held(), open_stream(&["10 live"])]).await;
    assert_eq!(asked, ["setnx", "watch", "watch", "setnx", "watch", "setnx"]);
}

#[tokio::test]
async fn a_waiting_lock_polls_if_the_watch_is_refused() {
    for refusal in [no_route(), too_many().with("retry-after", 1)] {
        let asked = lock_requests([held(), refusal, held(), held()]).await;
        assert_eq!(asked, ["setnx", "watch", "setnx", "setnx", "setnx"]);
    }
}

#[tokio::test]
async fn a_holder_hears_of_the_expiry_while_it_still_holds_the_lock() {
    let server = Server::start([Reply::json(200, "{}")]);
    let lock = client(&[server.url()]).values().lock("l", HOUR).await.unwrap().unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(50), lock.ends_within(HOUR / 2)).await.is_err());
    tokio::time::timeout(Duration::from_secs(60), lock.ends_within(HOUR)).await.unwrap();
    assert!(lock.is_held());
}
