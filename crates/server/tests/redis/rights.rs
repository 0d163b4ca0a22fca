//! One table of rights, tried with every operation of both protocols. `@` stands for the key, or for a prefix.

use serde_json::{Value, json};
use tempfile::tempdir;

use crate::{client::Redis, harness::Server};

/// The access that an operation needs or that rights grant. Each level includes the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Access {
    Nothing,
    Read,
    Write,
}
use Access::{Nothing, Read, Write};

const KEYS: [&str; 4] = ["config/a", "jobs/a", "jobs", "secret"];

/// Rights, what they give on each of [`KEYS`], and on the scope as a whole.
fn table() -> [(Value, [Access; 4], Access); 4] {
    [
        (json!({"write": [""]}), [Write; 4], Write),
        (json!({"read": [""]}), [Read; 4], Read),
        (json!({"read": ["config/"], "write": ["jobs/"]}), [Read, Write, Nothing, Nothing], Nothing),
        (json!({"read": [""], "write": ["jobs/"]}), [Read, Write, Read, Read], Read),
    ]
}

/// `/*` stands for each store.
const HTTP: &[(Access, &str, &str, &str)] = &[
    (Read, "GET", "/*?key=@", ""),
    (Read, "GET", "/*?key=@&consistency=stale", ""),
    (Read, "HEAD", "/*?key=@", ""),
    (Read, "GET", "/*/raw?key=@", ""),
    (Read, "POST", "/*/get", r#"{"key":"@"}"#),
    (Read, "POST", "/*/get", r#"{"keys":["config/a","@"]}"#),
    (Read, "GET", "/*/iterate?prefix=@", ""),
    (Read, "POST", "/*/iterate", r#"{"prefix":"@","entries":true}"#),
    (Read, "GET", "/*/iterate?entries=true", ""),
    (Write, "POST", "/*", r#"{"key":"@","value":"2"}"#),
    (Write, "POST", "/*", r#"{"key":"@","value":"2","ttl_ms":99999,"if_value":"guess"}"#),
    (Write, "POST", "/*/setnx", r#"{"key":"@","value":"2"}"#),
    (Write, "POST", "/*/cas", r#"{"key":"@","old_value":"1","new_value":"2"}"#),
    (Write, "POST", "/*/touch", r#"{"key":"@","ttl_ms":99999}"#),
    (Write, "DELETE", "/*?key=@", ""),
    (Write, "PUT", "/*/raw?key=@", "2"),
    (Write, "DELETE", "/*/raw?key=@", ""),
    (Write, "POST", "/*/clear", r#"{"prefix":"@"}"#),
    (Write, "POST", "/*/batch", r#"{"writes":[{"op":"set","key":"jobs/b","value":""},{"op":"delete","key":"@"}]}"#),
    (Write, "POST", "/vs/bump", r#"{"key":"@","value":"1"}"#),
    (Read, "GET", "/get?key=@", ""),
    (Read, "GET", "/cache/get?key=@", ""),
    (Read, "GET", "/iterate/prefix?prefix=@*", ""),
    (Read, "GET", "/iterate/prefix", ""),
    (Read, "POST", "/cache/iterate/prefix", ""),
    (Write, "POST", "/set", r#"{"key":"@","value":"2"}"#),
    (Write, "POST", "/cache/set", r#"{"key":"@","value":"2"}"#),
    (Write, "POST", "/setnx", r#"{"key":"@","value":"2"}"#),
    (Write, "POST", "/cas", r#"{"key":"@","old_value":"1","new_value":"2"}"#),
    (Write, "POST", "/bump", r#"{"key":"@","value":"1"}"#),
    (Write, "POST", "/delete", r#"{"key":"@"}"#),
    (Write, "POST", "/cache/delete", r#"{"key":"@"}"#),
];

pub(crate) const REDIS_READS: &str = "get @, strlen @, getrange @ 0 1, mget config/a @, exists config/a @, touch @, type @, \
    memory usage @, ttl @, pttl @, expiretime @, pexpiretime @, keys @*, scan 0 match @*, keys *, scan 0, keys [cs]*, \
    dbsize, randomkey, watch @, \
    object encoding @, getbit @ 0, bitcount @, bitfield_ro @, hget @ a, hmget @ a, hgetall @, hkeys @, hvals @, \
    hexists @ a, hlen @, hstrlen @ a, hrandfield @, hscan @ 0, smembers @, sismember @ a, smismember @ a, scard @, \
    srandmember @, sscan @ 0, sunion config/a @, sinter config/a @, sdiff config/a @, zscore @ a, zmscore @ a, \
    zcard @, zrank @ a, zrevrank @ a, zrandmember @, zscan @ 0, zcount @ 0 1, zlexcount @ - +, zrange @ 0 1, \
    zrevrange @ 0 1, zrangebyscore @ 0 1, zrevrangebyscore @ 1 0, zrangebylex @ - +, zrevrangebylex @ + -, llen @, \
    lrange @ 0 1, lindex @ 0, lpos @ a, substr @ 0 1, bitpos @ 1, pfcount config/a @, sort_ro @, \
    sintercard 2 config/a @, zunion 2 config/a @, zinter 2 config/a @, zdiff 2 config/a @, zintercard 2 config/a @, \
    xlen @, xrange @ - +, xrevrange @ + -, xread streams config/a @ 0 0, xpending @ g, xinfo stream @, \
    xinfo groups @, xinfo consumers @ g, xinfo grouprange @ g 1, xinfo consumerrange @ g c 1, \
    httl @ fields 1 a, hpttl @ fields 1 a, hexpiretime @ fields 1 a, hpexpiretime @ fields 1 a, lcs config/a @, \
    geopos @ a, geohash @ a, geodist @ a b, geosearch @ frommember a byradius 1 m, georadius_ro @ 0 0 1 m, \
    georadiusbymember_ro @ a 1 m";
pub(crate) const REDIS_WRITES: &str = "set @ 2, set @ 2 get, setnx @ 2, setex @ 99 2, psetex @ 99999 2, getset @ 2, getdel @, \
    getex @ ex 99, append @ 2, setrange @ 0 2, delex @, delifeq @ 1, incr @, decr @, incrby @ 2, decrby @ 2, \
    incrbyfloat @ 2, mset jobs/b 2 @ 2, msetnx jobs/c 2 @ 2, del @, del jobs/a @, unlink @, rename @ jobs/b, \
    rename jobs/a @, renamenx @ jobs/d, copy config/a @ replace, expire @ 99, pexpire @ 99999, expireat @ 1, \
    pexpireat @ 1, persist @, flushdb, publish @ 2, spublish @ 2, \
    setbit @ 0 1, bitfield @ set u1 0 1, hset @ a 1, hmset @ a 1, hsetnx @ a 1, hdel @ a, hincrby @ a 1, \
    hincrbyfloat @ a 1, sadd @ a, srem @ a, spop @, smove jobs/a @ a, sunionstore @ jobs/a, sinterstore @ jobs/a, \
    sdiffstore @ jobs/a, zadd @ 1 a, zincrby @ 1 a, zrem @ a, zpopmin @, zpopmax @, bzpopmin @ 0.01, bzpopmax @ \
    0.01, zrangestore @ jobs/a 0 1, zremrangebyrank @ 0 1, zremrangebyscore @ 0 1, zremrangebylex @ - +, \
    zunionstore @ 1 jobs/a, zinterstore @ 1 jobs/a, lpush @ a, rpush @ a, lpushx @ a, rpushx @ a, lpop @, rpop @, \
    lset @ 0 a, linsert @ before a b, lrem @ 0 a, ltrim @ 0 1, rpoplpush jobs/a @, lmove @ jobs/a left left, blpop \
    @ 0.01, brpop jobs/a @ 0.01, brpoplpush @ jobs/a 0.01, blmove jobs/a @ left left 0.01, \
    bitop or @ config/a, pfadd @ a, pfmerge @ config/a, sort config/a store @, zdiffstore @ 1 config/a, \
    zmpop 2 jobs/a @ min, bzmpop 0.01 2 jobs/a @ min, lmpop 2 jobs/a @ left, blmpop 0.01 2 jobs/a @ left, \
    xadd @ * f v, xtrim @ maxlen 0, xsetid @ 1, xdel @ 1, xreadgroup group g c streams jobs/a @ > >, xack @ g 1, \
    xclaim @ g c 0 1, xautoclaim @ g c 0 0, xgroup create @ g 0, xgroup setid @ g 0, xgroup destroy @ g, \
    xgroup createconsumer @ g c, xgroup delconsumer @ g c, \
    hexpire @ 99 fields 1 a, hpexpire @ 99 fields 1 a, hexpireat @ 1 fields 1 a, hpexpireat @ 1 fields 1 a, \
    hpersist @ fields 1 a, hgetex @ fields 1 a, hgetdel @ fields 1 a, hsetex @ fields 1 a 1, msetex 2 jobs/b 2 @ 2, \
    move @ 1, geoadd @ 0 0 a, geosearchstore @ config/a frommember a byradius 1 m, georadius config/a 0 0 1 m store @, \
    georadiusbymember config/a a 1 m storedist @";
/// These cannot run in a script, and `pubsub.rs` tests their rights.
const REDIS_CHANNELS: &str = "subscribe, psubscribe, unsubscribe, punsubscribe, ssubscribe, sunsubscribe, pubsub";
/// These touch no key by themselves.
const REDIS_OTHERS: &str = "auth, hello, reset, quit, ping, echo, select, client, command, info, config, time, eval, \
    evalsha, eval_ro, evalsha_ro, script, multi, exec, discard, unwatch, readonly, readwrite, role, slowlog, wait, \
    waitaof, asking, cluster, fcall, fcall_ro, function";
/// It exists only for a tenant that has chosen its databases.
const FLUSHALL: &str = "flushall";

pub(crate) fn grant(server: &Server, owner: &str, rights: &Value) -> String {
    server.client(owner).post("/alias/grant", rights.clone()).json()["alias"].as_str().unwrap().to_owned()
}

#[test]
fn every_operation_is_refused_unless_the_rights_cover_it_and_then_changes_nothing() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let owner = server.create_key("owner");
    let mut of_owner = server.client(&owner);
    // Sets all keys, and returns the revisions of both stores.
    let mut refill = || {
        ["/vs/batch", "/cache/batch"].map(|batch| {
            let writes = KEYS.map(|key| json!({"op": "set", "key": key, "value": "1"}));
            of_owner.post(batch, json!({"writes": writes})).json()["revision"].as_u64().unwrap()
        })
    };
    let mut before = refill();
    for (rights, on_keys, on_all) in table() {
        let alias = grant(&server, &owner, &rights);
        let (mut http, mut redis) = (server.client(&alias), Redis::login(&server, &alias));
        for (key, on_key) in KEYS.into_iter().zip(on_keys) {
            let mut judge = |needs: Access, operation: &str, is_refused: bool| {
                let given = if operation.contains('@') { on_key } else { on_all };
                assert_eq!(is_refused, given < needs, "{rights} on {key}: {operation}");
                let after = refill();
                let is_unchanged = after == before.map(|revision| revision + KEYS.len() as u64);
                assert!(is_unchanged || !is_refused, "{rights} on {key}: {operation} has written");
                before = after;
            };
            for (store, database) in [("/vs", "0"), ("/cache", "1")] {
                for (needs, method, path, body) in HTTP {
                    let path = path.replace("/*", store);
                    let status = http.request(method, &path.replace('@', key), &body.replace('@', key)).status;
                    assert!([200, 204, 403, 409].contains(&status), "{method} {path} {body}: {status}");
                    judge(*needs, &format!("{method} {path} {body}"), status == 403);
                }
                assert_eq!(redis.ask(&["select", database]), "OK");
                for (needs, commands) in [(Read, REDIS_READS), (Write, REDIS_WRITES)] {
                    for command in commands.split(", ") {
                        let ways = if command == "watch @" { &WAYS[..1] } else { &WAYS };
                        for way in ways {
                            let said = way(&mut redis, &command.replace('@', key).split(' ').collect::<Vec<_>>());
                            judge(needs, command, said.contains("NOPERM"));
                        }
                    }
                }
            }
        }
    }
}

/// Sends a command, and returns all that was answered.
type Way = fn(&mut Redis, &[&str]) -> String;

/// Alone, in a transaction, and in a script that does not declare its keys and goes on after an error.
const WAYS: [Way; 3] = [
    |redis, command| redis.ask(command) + &redis.ask(&["unwatch"]),
    |redis, command| redis.ask(&["multi"]) + &redis.ask(command) + &redis.ask(&["exec"]),
    |redis, command| redis.ask(&[&["eval", "return {redis.pcall(unpack(ARGV))}", "0"], command].concat()),
];

#[test]
fn no_command_is_left_out_of_the_table() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let name = |command: &str| command.split([' ', '|']).next().unwrap().to_owned();
    let listed: Vec<_> =
        [REDIS_READS, REDIS_WRITES, REDIS_CHANNELS, REDIS_OTHERS, FLUSHALL].join(", ").split(", ").map(name).collect();
    for command in Redis::login(&server, &server.root_key).ask(&["command", "list"]).trim_matches(['[', ']']).split(' ')
    {
        assert!(listed.contains(&name(command)), "{command}");
    }
}

#[test]
fn a_prefix_key_learns_nothing_of_other_keys_by_detours() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let owner = server.create_key("owner");
    assert_eq!(Redis::login(&server, &owner).ask(&["mset", "admin", "1", "config/a", "1", "secret", "1"]), "OK");
    let alias = grant(&server, &owner, &table()[2].0);
    let (mut http, mut redis) = (server.client(&alias), Redis::login(&server, &alias));
    for (key, status) in [("config/a", 200), ("secret", 403), ("absent", 403)] {
        let check = json!({"writes": [{"op": "check", "key": key, "if_value": "1"}]});
        assert_eq!(http.post("/vs/batch", check).status, status, "{key}");
        assert_eq!(redis.ask(&["copy", key, "jobs/a"]).contains("NOPERM"), status == 403, "{key}");
    }
    assert_eq!(http.get("/vs/iterate?prefix=config/&after=a").json(), json!(["config/a"]));
    assert!(!redis.ask(&["info", "keyspace"]).contains("keys="));
    assert_eq!(http.post("/alias/grant", json!({"write": [""]})).status, 400);
    // A refused write does not affect the other commands of its pipeline.
    redis.send(b"set jobs/b 1\r\nset secret 2\r\nincr jobs/b\r\n");
    let said = [(); 3].map(|()| redis.read().unwrap());
    assert!(said[0] == "OK" && said[1].starts_with("-NOPERM") && said[2] == "2", "{said:?}");
}

#[test]
fn rights_cover_all_databases_and_sharded_channels() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let owner = server.create_key("owner");
    assert_eq!(crate::applications::set_limits(&server, &owner, &json!({"databases": 3})).status, 200);
    let alias = grant(&server, &owner, &json!({"write": ["jobs/"]}));
    let mut redis = Redis::login(&server, &alias);
    assert_eq!(redis.pipeline(&["select 2", "set jobs/a 1", "keys jobs/*"]), ["OK", "OK", "[jobs/a]"]);
    for command in [FLUSHALL, "get secret", "copy jobs/a secret db 0", "keys *", "ssubscribe secret"] {
        assert!(redis.pipeline(&[command])[0].starts_with("-NOPERM"), "{command}");
    }
    let statuses = ["jobs/a", "secret"].map(|key| server.client(&alias).get(&format!("/databases/2?key={key}")).status);
    assert_eq!(statuses, [200, 403]);
}

#[test]
fn a_keys_rights_bind_its_aliases_and_its_open_connections() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let owner = server.create_key("owner");
    let alias = grant(&server, &owner, &json!({"write": ["jobs/"]}));
    let mut connections = [&owner, &alias].map(|key| Redis::login(&server, key));
    for (rights, said, status) in [(json!({"read": [""]}), "-NOPERM", 403), (json!({"write": [""]}), "OK", 200)] {
        let body = json!({"key_uuid": "owner", "rights": rights}).to_string();
        assert_eq!(server.admin("POST", "/admin/rights/set", &body).status, 200);
        assert!(connections.iter_mut().all(|redis| redis.ask(&["set", "jobs/a", "1"]).starts_with(said)));
        assert_eq!(server.client(&owner).get("/alias/set").status, status);
    }
    for wrong in [json!({}), json!({"read": "config/"}), json!({"reads": ["a"]}), json!({"read": vec!["a"; 33]})] {
        let answer = server.client(&owner).post("/alias/grant", wrong);
        assert!(answer.status == 400 && answer.text().contains("read"), "{}", answer.text());
    }
    let operator = server.admin("POST", "/admin/operators/create", r#"{"name":"ada","role":"admin"}"#).json();
    assert!(connections[0].ask(&["auth", operator["key"].as_str().unwrap()]).starts_with("-WRONGPASS"));
}

#[test]
fn a_key_that_only_reads_loads_scripts_for_good_at_a_full_quota() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let owner = server.create_key("owner");
    Redis::login(&server, &owner).ask(&["set", "full", "1"]);
    assert_eq!(crate::applications::set_limits(&server, &owner, &json!({"bytes_on_disk": 1})).status, 200);
    let alias = grant(&server, &owner, &json!({"read": ["config/"]}));
    let digest = Redis::login(&server, &alias).ask(&["script", "load", "return 7"]);
    server.kill();
    assert_eq!(Redis::login(&Server::start(dir.path()), &owner).ask(&["evalsha", &digest, "0"]), "7");
}
