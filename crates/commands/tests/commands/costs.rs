//! A command with a small reply does little work on a large collection, unless Redis documents otherwise. Work is counted, not
//! timed. Database 1 has the indexes of the highest feature level, and database 0 has none.

use commands::testing::Node;

use crate::client::Client;

const MEMBERS: usize = 20_000;
/// The work of about two thousand members. A search for the last id of a range reads half of that.
const SPENT_BYTES_MAX: usize = 170 << 10;

/// `few` has pending entries at both ends of those of `many`, and twenty other consumers have one near the end.
const CHEAP: &str = "\
    XINFO STREAM x FULL; XINFO STREAM x; XINFO GROUPS x; XINFO CONSUMERS x g; XPENDING x g; XPENDING x g - + 10; \
    XPENDING x g - + 10 few; XPENDING x g - + 10 many; XPENDING x g 3 + 10 few; XPENDING x g 3 19000 10 few; \
    XPENDING x g IDLE 99999999 - + 10 few; XPENDING x g - + 10 nobody; XREADGROUP GROUP g few STREAMS x 0; \
    XREADGROUP GROUP g many COUNT 10 STREAMS x 10000; XREADGROUP GROUP g few STREAMS x >; XAUTOCLAIM x g new 0 5000 COUNT 5; \
    XCLAIM x g few 0 9000; XACK x g 9001; XGROUP DELCONSUMER x g few; XGROUP DELCONSUMER x g 7; XGROUP CREATECONSUMER x g other; \
    XGROUP SETID x g 0; XGROUP CREATE x h 0; XGROUP DESTROY x h; XLEN x; XRANGE x 9000 + COUNT 10; XREVRANGE x 9000 - COUNT 10; \
    XREAD COUNT 10 STREAMS x 9000; XDEL x 1; XTRIM x MINID 5; XADD x MAXLEN 19990 * f v; XSETID x 99999999999999; \
    XINFO GROUPRANGE x g 5; XINFO CONSUMERRANGE x crowd 5 10; XREADGROUP GROUP crowd 5 COUNT 1 STREAMS x >; \
    XPENDING x crowd - + 10 5; XGROUP DELCONSUMER x crowd 5; \
    SORT l BY nosort LIMIT 10000 10; SORT l BY nosort DESC LIMIT 10000 10 GET #; SORT l BY nosort LIMIT 0 0; \
    SORT z BY nosort LIMIT 10000 10; SORT_RO z BY nosort DESC LIMIT 10000 10; SORT z BY nosort LIMIT 19990 -1 STORE to; \
    SORT s BY nosort LIMIT 5 10; SORT s BY nosort DESC LIMIT 5 10; \
    LLEN l; LINDEX l 10000; LSET l 10000 v; LRANGE l 10000 10009; LRANGE l -10 -1; LPOS l 5; LPOS l 19995 RANK -1; \
    LPOS l none MAXLEN 10; LREM l 1 5; LREM l -1 19995; LINSERT l AFTER 7 v; LTRIM l 2 -3; LPOP l 5; RPOP l 5; LMOVE l l LEFT RIGHT; \
    LMPOP 1 l RIGHT COUNT 5; LTRIM l 9000 9009; \
    HEXPIRE h 1000 FIELDS 2 1 9; HTTL h FIELDS 1 9; HPERSIST h FIELDS 1 9; GEOSEARCH z FROMLONLAT 0 0 BYRADIUS 9 km; \
    HLEN h; HMGET h 1 2; HSTRLEN h 1; HINCRBY h 1 1; HDEL h 2; HSCAN h 0 MATCH none; HRANDFIELD h 2 WITHVALUES; \
    SCARD s; SMISMEMBER s 1 2; SSCAN s 0 MATCH none; SRANDMEMBER s -2; SPOP s 2; SMOVE s small 9; SINTER s small; SDIFF small s; \
    SINTER s none; SINTERCARD 2 s s LIMIT 5; SINTERSTORE to s small; \
    ZCARD z; ZRANK z 10000; ZREVRANK z 10000; ZCOUNT z 5000 15000; ZRANGE z 10000 10009; ZRANGE z 10000 10009 REV; \
    ZRANGEBYSCORE z -inf +inf LIMIT 10000 10; ZREVRANGEBYSCORE z +inf -inf LIMIT 10000 10; ZRANGESTORE to z 10000 10009; \
    ZLEXCOUNT lex [2 [8; ZRANGEBYLEX lex - + LIMIT 10000 10; ZREMRANGEBYLEX lex [5000 [5001; ZSCAN z 0 MATCH none; ZRANDMEMBER z 2; \
    ZINTER 2 z small; ZDIFF 2 small z; ZINTERCARD 2 z z LIMIT 5; ZPOPMIN z 5; ZPOPMAX z 5; ZREMRANGEBYRANK z 10000 10009; \
    ZREMRANGEBYSCORE z 5000 5009; MEMORY USAGE z; OBJECT ENCODING z; EXPIRE z 1000; RENAME z to; DEL to h s x";

pub(crate) fn ask(client: &mut Client<'_>, command: &str) -> String {
    let reply = String::from_utf8(client.send(&Vec::from_iter(command.split_whitespace().map(str::as_bytes)))).unwrap();
    assert!(!reply.starts_with('-'), "{command:.100}: {reply}");
    reply
}

/// The strings of a reply.
pub(crate) fn strings(client: &mut Client<'_>, command: &str) -> Vec<String> {
    ask(client, command).lines().filter(|line| !line.starts_with(['*', '$', ':'])).map(str::to_owned).collect()
}

fn fill(client: &mut Client<'_>, members: usize) {
    let all = |member: &str| String::from_iter((1..=members).map(|it| member.replace('#', &it.to_string())));
    for (start, member) in
        [("RPUSH l", " #"), ("SADD s", " #"), ("HSET h", " # #"), ("ZADD z", " # #"), ("ZADD lex", " 0 #")]
    {
        ask(client, &(start.to_owned() + &all(member)));
    }
    for command in ["SADD small 1 2 none", "XGROUP CREATE x g 0 MKSTREAM", "MULTI"] {
        ask(client, command);
    }
    (1..=members).for_each(|id| drop(ask(client, &format!("XADD x {id} f v"))));
    ask(client, "EXEC");
    let others = (1..=20).map(|name| (name.to_string(), 1));
    let [few, many] = [("few", 2), ("many", (members - 24) / 2)].map(|(name, count)| (name.to_owned(), count));
    for (consumer, count) in [few.clone(), many.clone(), many].into_iter().chain(others).chain([few]) {
        ask(client, &format!("XREADGROUP GROUP g {consumer} COUNT {count} STREAMS x >"));
    }
}

#[test]
fn a_small_reply_takes_little_work() {
    let node = Node::new(1);
    let client = &mut Client::new(&node, false);
    ask(client, "SELECT 1");
    fill(client, MEMBERS);
    ask(client, "SORT l LIMIT 0 1");
    assert!(client.spent_bytes > 10 * SPENT_BYTES_MAX, "a walk is not counted");
    let mut costly = Vec::new();
    for command in CHEAP.split(';') {
        if command.contains("GROUPRANGE") {
            for command in ["XGROUP CREATE x crowd 0", "MULTI"] {
                ask(client, command);
            }
            (0..MEMBERS).for_each(|name| drop(ask(client, &format!("XGROUP CREATECONSUMER x crowd {name}"))));
            ask(client, "EXEC");
        }
        ask(client, command);
        costly.extend((client.spent_bytes > SPENT_BYTES_MAX).then_some((command, client.spent_bytes)));
    }
    assert_eq!(costly, []);
}

#[test]
fn a_consumer_has_the_same_entries_with_an_index_and_without() {
    let (node, all) = (Node::new(1), "XPENDING x g - + 1000");
    let replies = ["SELECT 0", "SELECT 1"].map(|select| {
        let client = &mut Client::new(&node, false);
        ask(client, select);
        fill(client, 200);
        let script = "XCLAIM x g few 0 50 60 1; XACK x g 2 60; XDEL x 199; XAUTOCLAIM x g many 0 199; XREADGROUP GROUP g few STREAMS x 1; \
            XGROUP SETID x g 100; XREADGROUP GROUP g fe COUNT 3 STREAMS x >; XGROUP DELCONSUMER x g 3; XCLAIM x g few 0 2 FORCE";
        // A transaction reads its own changes of the index.
        let (mut replies, reads) = (Vec::new(), ["- + 9 few", "(1 50 9 few", "- + 9 fe", "99 + 9 many", "- + 9 3", "9 1 9 many"]);
        for change in script.split(';') {
            ask(client, "MULTI");
            ask(client, change);
            reads.iter().for_each(|read| drop(ask(client, &format!("XPENDING x g {read}"))));
            replies.push(strings(client, "EXEC"));
            replies.extend(reads.map(|read| strings(client, &format!("XPENDING x g {read}"))));
        }
        assert_eq!(strings(client, &format!("{all} few")), ["1-0", "few", "2-0", "few", "50-0", "few"]);
        (replies, strings(client, all), ask(client, "MEMORY USAGE x"))
    });
    assert_eq!(replies[0], replies[1]);
}

#[test]
fn the_pages_of_an_unsorted_collection_make_up_the_whole() {
    let node = Node::new(1);
    let client = &mut Client::new(&node, false);
    for select in ["SELECT 0", "SELECT 1"] {
        ask(client, select);
        fill(client, 500);
        for (sort, whole) in [
            ("l", "LRANGE l 0 -1"),
            ("l DESC", "ZRANGE z 0 -1 REV"),
            ("z", "ZRANGE z 0 -1"),
            ("z DESC", "ZRANGE z 0 -1 REV"),
            ("s", "SMEMBERS s"),
            ("s DESC", "SMEMBERS s"),
        ] {
            let page = |limit| strings(client, &format!("SORT {sort} BY nosort LIMIT {limit}"));
            let pages =
                ["-1 7", "7 0", "7 393", "400 -1", "500 1", "9223372036854775807 9223372036854775807"].map(page);
            assert_eq!(pages.concat(), strings(client, whole), "{sort}");
        }
        ask(client, "SORT s BY nosort LIMIT 0 3 STORE to");
        assert_eq!(strings(client, "LRANGE to 0 -1"), ["1", "10", "100"]);
    }
}

#[test]
fn a_difference_reads_each_small_input_once() {
    let node = Node::new(1);
    let client = &mut Client::new(&node, false);
    let numbers = |range: std::ops::Range<usize>| String::from_iter(range.map(|number| format!(" {number}")));
    ask(client, &format!("SADD all{}", numbers(0..3_000)));
    ask(client, &format!("SADD large{}", numbers(1_005..2_990)));
    (0..100).for_each(|team| drop(ask(client, &format!("SADD {team}{}", numbers(10 * team..10 * team + 10)))));
    ask(client, &format!("SUNION all large{}", numbers(0..200)));
    let union_bytes = client.spent_bytes;
    for command in ["SDIFF", "ZDIFF 202"] {
        let left = strings(client, &format!("{command} all{} large", numbers(0..200)));
        assert_eq!(left, Vec::from_iter((1_000..1_005).chain(2_990..3_000).map(|number: u32| number.to_string())));
        assert!(client.spent_bytes < 2 * union_bytes, "{} against {union_bytes}", client.spent_bytes);
    }
}

/// Three scans are at different places. The calls of each go to three nodes in turn.
#[test]
fn a_scan_over_several_nodes_searches_only_the_keys_that_the_others_have_returned() {
    let (nodes, keys) = ([1, 2, 3].map(Node::new), Vec::from_iter((0..9_000).map(|number| format!("k{number:04}"))));
    let mut clients = nodes.each_ref().map(|node| Client::new(node, false));
    for (client, keys) in keys.chunks(1_000).flat_map(|keys| [(0, keys), (1, keys), (2, keys)]) {
        ask(&mut clients[client], &format!("MSET {} v", keys.join(" v ")));
    }
    ask(&mut clients[0], "KEYS *");
    let (all_bytes, mut scans) = (clients[0].spent_bytes, [0, 200, 400].map(|delay| (delay, "0".to_owned(), vec![])));
    for round in 0..1_300 {
        for (_, cursor, found) in scans.iter_mut().filter(|(delay, ..)| (*delay..delay + 900).contains(&round)) {
            let client = &mut clients[round % 3];
            let mut reply = strings(client, &format!("SCAN {cursor}"));
            assert!(client.spent_bytes < all_bytes / 20, "{} of {all_bytes} in round {round}", client.spent_bytes);
            *cursor = reply.remove(0);
            found.extend(reply);
        }
    }
    assert!(scans.iter().all(|(_, cursor, found)| cursor == "0" && *found == keys));
}
