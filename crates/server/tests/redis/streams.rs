//! What the comparison with Valkey does not show: waiting, clocks, rights and bounds.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::json;
use tempfile::tempdir;

use crate::{
    client::Redis,
    harness::{Server, wait_for},
};

/// Sends each command on its own connection, once the one before is blocked.
fn blocked<const N: usize>(server: &Server, commands: [&str; N]) -> [Redis; N] {
    let (mut observer, mut count) = (Redis::login(server, &server.root_key), 0);
    commands.map(|command| {
        let mut redis = Redis::login(server, &server.root_key);
        redis.send(format!("{command}\r\n").as_bytes());
        count += 1;
        wait_for("a blocked client", || {
            observer.ask(&["INFO"]).contains(&format!("blocked_clients:{count}")).then_some(())
        });
        redis
    })
}

#[test]
fn an_entry_wakes_every_reader_and_one_consumer_of_each_group() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.root_key);
    redis.pipeline(&["XADD s 1 old 1", "XGROUP CREATE s a $", "XGROUP CREATE s b $"]);
    let [mut pop, woken @ .., mut second] = blocked(
        &server,
        [
            "BLMPOP 0 2 none list RIGHT COUNT 2",
            "XREAD BLOCK 0 STREAMS s 5",
            "XREAD BLOCK 0 STREAMS none s $ $",
            "XREADGROUP GROUP a first BLOCK 0 STREAMS s >",
            "XREADGROUP GROUP b first BLOCK 0 STREAMS s >",
            "XREADGROUP GROUP a second BLOCK 0 STREAMS s >",
        ],
    );
    redis.pipeline(&["XADD s 6 new 1", "RPUSH list 1 2 3"]);
    assert_eq!(pop.read().unwrap(), "[list [3 2]]");
    wait_for("a delivery", || redis.pipeline(&["XPENDING s a"])[0].starts_with("[1 6-0").then_some(()));
    redis.pipeline(&["XGROUP DESTROY s a"]);
    // On a busy machine the first consumer may miss its turn.
    let mut replies = Vec::from_iter(woken.map(|mut redis| redis.read()).into_iter().chain([second.read()]).flatten());
    replies.sort();
    assert!(replies.remove(0).starts_with("-NOGROUP"));
    assert_eq!(replies, ["[[s [[6-0 [new 1]]]]]"; 4]);
}

#[test]
fn ids_follow_the_wall_clock_and_only_rise() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (mut redis, now_ms) =
        (Redis::login(&server, &server.root_key), || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis());
    let (before, id) = (now_ms(), redis.ask(&["XADD", "s", "*", "f", "v"]));
    assert!((before..=now_ms()).contains(&id.strip_suffix("-0").unwrap().parse().unwrap()));
    let replies = redis.pipeline(&["XADD s 9000000000000 f v", "XTRIM s MAXLEN ~ 0", "XADD s * f v"]);
    assert_eq!(replies[1..], ["2", "9000000000000-1"]);
    let listed = server.client(&server.root_key).get("/vs/iterate?entries=true&types=all").json();
    assert_eq!(
        ["type", "length", "size"].map(|field| listed["entries"][0][field].clone()),
        [json!("stream"), json!(1), json!(50)]
    );
}

#[test]
fn a_backlog_of_any_size_is_read_in_pages() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (mut redis, value) = (Redis::login(&server, &server.root_key), "v".repeat(1 << 20));
    redis.pipeline(&["SELECT 1", "XGROUP CREATE s g 0 MKSTREAM"]);
    assert!(redis.ask(&["XADD", "s", "*", &value, &value]).contains("too large"));
    (1..=20).for_each(|id| assert_eq!(redis.ask(&["XADD", "s", &id.to_string(), "f", &value]), format!("{id}-0")));
    assert!(redis.ask(&["XRANGE", "s", "-", "+"]).contains("ask for fewer entries"));
    redis.pipeline(&["XADD later 1 f v"]);
    assert!(redis.pipeline(&["XREAD STREAMS s later 0 0"])[0].ends_with("[later [[1-0 [f v]]]]]"), "it starves");
    let pages = [(); 6].map(|()| redis.pipeline(&["XREADGROUP GROUP g c STREAMS s >"])[0].len() >> 20);
    assert_eq!(pages, [4, 4, 4, 4, 4, 0]);
}

#[test]
fn rights_cover_keys_wherever_they_stand() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    Redis::login(&server, &key).pipeline(&["XGROUP CREATE r g 0 MKSTREAM", "RPUSH rl 1"]);
    let granted = server.client(&key).post("/alias/grant", json!({"read": ["r"], "write": ["w"]})).json();
    let mut alias = Redis::login(&server, granted["alias"].as_str().unwrap());
    let permitted = "XREAD BLOCK 1 STREAMS r $; XINFO GROUPS r; SORT rl STORE w1; SORT rl; BITOP OR w2 r2; PFMERGE w3 r3; PFCOUNT r3";
    let refused = "XREAD STREAMS r x 0 0; XREAD BLOCK 0 STREAMS x $; XREADGROUP GROUP g c STREAMS r >; XGROUP DESTROY r g; \
        XINFO STREAM x; SORT rl STORE r2; SORT_RO rl GET r*; SORT rl BY r*; BITOP OR r2 w2; BITOP OR w2 x; PFMERGE w3 x; \
        LMPOP 2 w rl LEFT; BZMPOP 0 1 r2 MIN; ZUNION 2 r2 x; SINTERCARD 1 x; ZDIFFSTORE r2 1 w";
    for (commands, is_refused) in [(permitted, false), (refused, true)] {
        for command in commands.split("; ") {
            let reply = alias.pipeline(&[command]).remove(0);
            assert_eq!([reply.starts_with('-'), reply.starts_with("-NOPERM")], [is_refused; 2], "{command}: {reply}");
        }
    }
}
