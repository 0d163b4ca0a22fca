//! Trims that are too large for one transaction. A small `max_value_size` makes a few hundred members too many.

use tempfile::tempdir;

use crate::{client::Redis, harness::Server};

const MEMBERS: usize = 1_200;

fn fill(redis: &mut Redis, add: &str) {
    redis.ask(&["DEL", "k"]);
    let commands = (1..=MEMBERS)
        .flat_map(|n| add.split("; ").map(move |it| it.replace('#', &n.to_string()).replace('@', &format!("{n:08}"))));
    assert!(redis.pipeline(&Vec::from_iter(commands)).iter().all(|reply| !reply.starts_with("-ERR")));
}

#[test]
fn a_trim_that_stands_alone_goes_in_portions_and_keeps_its_place_in_the_pipeline() {
    const PENDING: &str = "XADD k # f v; XGROUP CREATE k g 0; XREADGROUP GROUP g c STREAMS k >";
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_MAX_VALUE_SIZE", "1024")]);
    let mut redis = Redis::login(&server, &server.root_key);
    for (add, trim, reply, read, rest) in [
        ("ZADD k # @", "ZREMRANGEBYRANK k 100 699", "600", "ZRANGE k 99 100", "[00000100 00000701]"),
        ("ZADD k # @", "ZREMRANGEBYRANK k -700 -101", "600", "ZRANGE k 499 500", "[00000500 00001101]"),
        ("ZADD k # @", "ZREMRANGEBYSCORE k (300 900", "600", "ZRANGE k 299 300", "[00000300 00000901]"),
        ("ZADD k 0 @", "ZREMRANGEBYLEX k - [00000600", "600", "ZRANGE k 0 0", "[00000601]"),
        ("RPUSH k #", "LTRIM k 300 -301", "OK", "LRANGE k -1 599", "[900]"),
        ("RPUSH k #", "LTRIM k -900 899", "OK", "LRANGE k -1 599", "[900]"),
        ("XADD k # f v", "XTRIM k MINID 1200", "1199", "XRANGE k - +", "[[1200-0 [f v]]]"),
        ("XADD k # f v", "XADD k MAXLEN 1 2000 g w", "2000-0", "XRANGE k - +", "[[2000-0 [g w]]]"),
        (PENDING, "XGROUP DELCONSUMER k g c", "1200", "MEMORY USAGE k", "21666"),
        (PENDING, "XGROUP DESTROY k g", "1", "MEMORY USAGE k", "21633"),
    ] {
        fill(&mut redis, add);
        assert!(redis.pipeline(&["MULTI", trim, "EXEC"])[2].starts_with("-ERR too many members"), "{trim}");
        assert_eq!(redis.pipeline(&["SET a 1", trim, "PING", read]), ["OK", reply, "PONG", rest], "{trim}");
    }

    fill(&mut redis, "ZADD k # @");
    let send = || {
        server.client(&server.root_key).request_with(
            "POST",
            "/redis/0",
            "Idempotency-Key: once\r\n",
            br#"["ZREMRANGEBYRANK","k",0,599]"#,
        )
    };
    assert_eq!(send().json()["result"], 600);
    assert!(send().text().contains("an earlier attempt"));
    assert_eq!(redis.ask(&["ZCARD", "k"]), "600");
}
