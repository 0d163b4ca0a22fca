//! One tenant's past: found, compared, copied, put back and undone, and what its clients see meanwhile.

use serde_json::{Value, json};

use super::{get, insic, path_text, run, set, start, unix_ms};
use crate::{
    harness::{Client, archive::in_directory, books::check_hashes, cluster::Cluster, events, redis::Redis, wait_for},
    wrong_clock::WrongClock,
};

fn set_limits(cluster: &Cluster, limits: &Value) {
    let answer = cluster.ask_admin("/admin/limits/set", &json!({"key_uuid": "shop", "limits": limits}));
    assert_eq!(answer.status, 200, "{}", answer.text());
}

fn fill(redis: &mut Redis) {
    let mut commands = Vec::from(
        [
            "SET text 1",
            "SET lock 1 EX 9999",
            "XADD jobs 1-1 a 1",
            "XGROUP CREATE jobs g 0",
            "XREADGROUP GROUP g c STREAMS jobs >",
        ]
        .map(String::from),
    );
    for n in 0..200 {
        commands.extend([
            format!("HSET hash f{n} {n}"),
            format!("ZADD board {n} m{n}"),
            format!("RPUSH list {n}"),
            format!("SADD set {n}"),
        ]);
    }
    commands.extend(["SELECT 7".to_owned(), format!("SET long {}", "x".repeat(100_000)), "SELECT 0".to_owned()]);
    assert!(redis.pipeline(&commands).iter().all(|reply| !reply.starts_with('-')));
}

fn dump(cluster: &Cluster, node: usize, key: &str) -> Vec<String> {
    let reads = "KEYS *; GET text; HLEN hash; HGET hash f150; ZRANGE board 0 -1 WITHSCORES; ZRANK board m150; LRANGE list 0 -1; \
        SCARD set; XRANGE jobs - +; XPENDING jobs g; EXPIRETIME lock; SELECT 7; KEYS *; GET long";
    let mut replies = cluster.redis(node, key, 0).pipeline(&Vec::from_iter(reads.split("; ")));
    // Each node converts a deadline with its own clock.
    replies[10] = (replies[10].parse::<i64>().unwrap() > 0).to_string();
    replies
}

#[test]
fn a_flush_is_found_compared_copied_taken_back_and_undone() {
    let (cluster, key, _archive) = start(3, "");
    set_limits(&cluster, &json!(api::account::LimitsPatch::for_redis()));
    let (neighbour, _) = cluster.create_key(0, "neighbour");
    let (mut redis, mut client) = (cluster.redis(1, &key, 0), cluster.client(1, &key));
    fill(&mut redis);
    let (before, alias) = (dump(&cluster, 0, &key), client.post("/alias/set", json!({})).json()["alias"].clone());
    assert_eq!(redis.pipeline(&["SET brief 1 PX 3000", "FLUSHALL", "SET text 2"]), ["OK"; 3]);
    let mut bump = || client.request_with("POST", "/vs/bump", "Idempotency-Key: 1\r\n", br#"{"key":"n","value":"1"}"#);
    assert_eq!(bump().status, 200);
    assert_eq!(cluster.client(0, &key).post("/alias/delete", json!({"alias": alias})).status, 200);
    set(&cluster, &neighbour, "kept");
    let after = dump(&cluster, 0, &key);

    let flush = wait_for("the flush", || cluster.history("shop")["events"].get(0).cloned());
    assert_eq!((&flush["kind"], &flush["databases"][0]), (&json!("flush"), &json!(0)));
    let at = flush["position_before"].to_string();
    let compared = wait_for("a key to have expired", || {
        Some(cluster.restore(&json!({"key_uuid": "shop", "at": at, "dry_run": true})))
            .filter(|it| it["past"]["expired_keys"] == 1)
    });
    let counts = ["returning", "changing", "going"].map(|kind| compared["difference"][kind]["count"].as_u64().unwrap());
    assert_eq!(counts, [7, 1, 1], "{compared}");
    let observer = cluster.ask_admin("/admin/operators/create", &json!({"name": "o", "role": "observer"})).json();
    let seen =
        Client::connect(cluster.nodes[0].private).key(observer["key"].as_str().unwrap()).get("/admin/history/restores");
    assert!(compared.to_string().contains("board") && seen.status == 200 && !seen.text().contains("board"));
    assert_eq!(
        (dump(&cluster, 2, &cluster.copy_of("shop", &at)), dump(&cluster, 2, &key)),
        (before.clone(), after.clone())
    );

    let revision =
        || cluster.client(2, &key).get("/vs?key=text").header("x-insidb-revision").unwrap().parse::<u64>().unwrap();
    let (last_revision, (code, said)) =
        (revision(), insic(&cluster, &["keys", "restore", "shop", "--at", &at, "--yes"]));
    assert!(code == 0 && revision() > last_revision, "{said}");
    assert_eq!(bump().status, 200);
    (0..3).for_each(|node| assert_eq!(dump(&cluster, node, &key), before));
    assert_eq!(cluster.client(0, alias.as_str().unwrap()).get("/limits").status, 401);
    assert_eq!(get(&cluster, &neighbour), "kept");
    assert!(events(&cluster.log(0), "audit").iter().any(|event| event.to_string().contains("InPlace")));

    let undo = said.split_once("to undo it: insic ").unwrap().1.lines().next().unwrap();
    assert_eq!(insic(&cluster, &Vec::from_iter(undo.split(' ').chain(["--yes"]))).0, 0);
    assert_eq!(dump(&cluster, 1, &key), after);
    check_hashes(&cluster);
}

#[test]
fn watchers_caches_and_blocked_clients_learn_of_a_restore() {
    let (cluster, key, _archive) = start(3, "");
    let connect = |database| cluster.redis(cluster.others(cluster.leader())[0], &key, database);
    let (mut redis, mut cache, mut tracker, mut blocked) = (connect(0), connect(1), connect(0), connect(0));
    redis.pipeline(&["SET k then", "RPUSH queue job"]);
    let at = cluster.position("shop");
    redis.pipeline(&["SET k now", "DEL queue", "WATCH k"]);
    assert_eq!(cache.pipeline(&["SET computed 1"]), ["OK"]);
    tracker.ask(&["HELLO", "3"]);
    wait_for("tracking", || (tracker.pipeline(&["CLIENT TRACKING ON", "GET k"]) == ["OK", "now"]).then_some(()));
    blocked.send(b"BLPOP queue 0\r\n");
    let watchers = ["/vs", "/cache"].map(|store| cluster.client(2, &key).watch(&format!("{store}/watch?prefix=")));

    cluster.restore(&json!({"key_uuid": "shop", "at": at}));
    watchers.into_iter().for_each(|mut watcher| assert!(watcher.any(|event| event.name() == "reset")));
    assert_eq!(tracker.read().unwrap(), "[invalidate nil]");
    assert_eq!(blocked.read().unwrap(), "[queue job]");
    assert_eq!(redis.pipeline(&["MULTI", "SET k later", "EXEC", "GET k"])[2..], ["nil", "then"]);
    assert_eq!(cache.pipeline(&["DBSIZE", "SET computed 2", "GET computed"]), ["0", "OK", "2"]);
}

#[test]
fn a_restore_that_cannot_fit_changes_nothing_and_a_deleted_tenant_comes_back() {
    let (cluster, key, _archive) = start(1, "");
    set_limits(&cluster, &json!({"databases": 4}));
    set(&cluster, &key, &"x".repeat(1_000));
    cluster.redis(0, &key, 3).ask(&["SET", "k", "3"]);
    let at = cluster.position("shop");
    cluster.redis(0, &key, 0).pipeline(&["FLUSHALL", "SET k now"]);
    cluster.await_archive("shop");
    let refusal = |tenant: &str, at: &str| cluster.restore_refusal(&json!({"key_uuid": tenant, "at": at}));
    for (limits, reason) in [
        (json!({"bytes_on_disk": 500}), "its quota is now 500"),
        (json!({"bytes_on_disk": 5_000, "cache_databases": [1, 3]}), "database 3 has since changed its store"),
    ] {
        set_limits(&cluster, &limits);
        let said = refusal("shop", &at);
        let (_, warned) = insic(&cluster, &["keys", "restore", "shop", "--at", &at, "--dry-run"]);
        assert!(said.contains(reason) && warned.contains(reason), "{said}, {warned}");
    }
    let events = cluster.history("shop")["events"].clone();
    assert_eq!((&events[0]["databases"], &events[1]), (&json!([0, 2, 3]), &Value::Null), "FLUSHALL is one event");
    for (tenant, at, reason) in [
        ("shop", "1h ago", "The nearest is"),
        ("shop", "2999-01-01 00:00:00", "The nearest is"),
        ("shop", "999999", "The nearest is"),
        ("shop", "yesterday", "Field `at` must be"),
        ("nobody", "now", "not found"),
        ("root", "now", "only with the whole cluster"),
    ] {
        let said = refusal(tenant, at);
        assert!(said.contains(reason), "{said}");
    }
    assert_eq!(get(&cluster, &key), "now");

    assert_eq!(cluster.ask_admin("/admin/api/delete", &json!({"key_uuid": "shop"})).status, 200);
    let (young, _) = cluster.create_key(0, "young");
    let nearest = refusal("young", "1h ago").rsplit_once(' ').unwrap().1.to_owned();
    cluster.restore(&json!({"key_uuid": "young", "at": nearest}));
    set(&cluster, &young, "v");
    assert!(refusal("shop", &at).contains("Restore it as a new one"));
    assert_eq!(
        get(&cluster, &cluster.copy_of("shop", &cluster.history("shop")["deleted_after"]["position"].to_string())),
        "now"
    );
    assert_eq!(cluster.redis(0, &cluster.copy_of("shop", &at), 3).ask(&["GET", "k"]), "3");
    assert_eq!(cluster.client(0, &key).get("/limits").status, 401);
}

#[test]
fn a_restored_tenant_expires_is_extracted_and_moves_and_its_history_there_begins_with_its_arrival() {
    let ((source, key, home), (target, _, _archive)) = (start(1, ""), start(1, ""));
    assert_eq!(target.ask_admin("/admin/api/delete", &json!({"key_uuid": "shop"})).status, 200);
    set_limits(&source, &json!(api::account::LimitsPatch::for_redis()));
    let mut redis = source.redis(0, &key, 0);
    fill(&mut redis);
    let (before, keys) = (dump(&source, 0, &key), redis.ask(&["DBSIZE"]));
    redis.pipeline(&["SET brief 1 PX 4000"]);
    let at = source.position("shop");
    redis.pipeline(&["FLUSHALL"]);
    source.restore(&json!({"key_uuid": "shop", "at": at}));
    wait_for("a key to be removed", || (redis.ask(&["DBSIZE"]) == keys).then_some(()));

    let backup = home.path().join("by-hand");
    assert_eq!(insic(&source, &["backup", path_text(&backup)]).0, 0);
    let (_, extracted) =
        insic(&source, &["backup", "extract", path_text(&backup), "--key", "shop", "--prefix", "text"]);
    assert!(extracted.contains(r#"{"key":"text","value":"1"}"#), "{extracted}");

    let early = target.status(0)["history"]["windows"][0]["to"].clone();
    let profile = |name: &str, cluster: &Cluster| {
        let (node, key) = (&cluster.nodes[0], &cluster.root_key);
        format!(
            "[{name}]\nurl = [\"http://{}\"]\nadmin_url = [\"http://{}\"]\nkey = {key:?}\n",
            node.public, node.private
        )
    };
    std::fs::create_dir(home.path().join("insidb")).unwrap();
    std::fs::write(home.path().join("insidb/profiles.toml"), profile("source", &source) + &profile("target", &target))
        .unwrap();
    let moving = ["--profile", "source", "keys", "move", "shop", "--to", "target"];
    let (code, said) = run("insic", &moving, &[("XDG_CONFIG_HOME", path_text(home.path()))]);
    assert_eq!((code, dump(&target, 0, &key)), (0, before.clone()), "{said}");
    assert!(source.restore_refusal(&json!({"key_uuid": "shop", "at": at})).contains("has moved"));
    let arrived = target.position("shop");
    target.redis(0, &key, 0).pipeline(&["FLUSHALL"]);
    assert!(
        target
            .restore_refusal(&json!({"key_uuid": "shop", "at": early["position"].to_string()}))
            .contains("outside the history")
    );
    target.restore(&json!({"key_uuid": "shop", "at": arrived}));
    assert_eq!((dump(&target, 0, &key), &target.history("shop")["events"][0]["kind"]), (before, &json!("arrival")));
}

#[test]
fn the_time_of_day_follows_a_clock_that_jumps_ahead_and_stands_still_after_one_that_jumps_back() {
    const HOUR_MS: u64 = 3_600_000;
    for hours_ahead in [-1, 1] {
        let home = tempfile::tempdir().unwrap();
        let clock = WrongClock::new(home.path(), hours_ahead * 3_600);
        let mut cluster = Cluster::plan(1).settings(&in_directory(&home.path().join("archive"))).configure();
        cluster.environment.extend(clock.environment().map(|(name, value)| (name.to_owned(), value.to_owned())));
        cluster.start_all();
        let (key, _) = cluster.create_key(0, "shop");
        let now = || cluster.history("shop")["windows"][0]["to"]["time"].as_str().unwrap().to_owned();
        now();
        set(&cluster, &key, "before");
        let (written, position) = (now(), cluster.position("shop"));
        let before = wait_for("a later time", || Some(now()).filter(|time| *time > written));
        clock.correct();
        if hours_ahead < 0 {
            wait_for("the step", || (now() > text::moment::show(unix_ms() - HOUR_MS / 2)).then_some(()));
        } else {
            cluster.await_problem("A clock was set back");
        }
        set(&cluster, &key, "after");
        assert!(now() >= before);
        for (at, value) in [(written, "before"), (position, "before"), (now(), "after")] {
            assert_eq!(get(&cluster, &cluster.copy_of("shop", &at)), value, "{at}, {hours_ahead} h");
        }
    }
}

#[test]
fn a_copy_has_the_databases_of_its_original_and_not_those_of_a_new_tenant() {
    let (mut cluster, key, _archive) = super::start(1, "");
    super::set(&cluster, &key, "v");
    let at = cluster.position("shop");
    cluster.add_settings("new_key_cache_databases = []");
    cluster.stop(0);
    cluster.restart(0);
    let copy = cluster.copy_of("shop", &at);
    assert_eq!(cluster.redis(0, &copy, 1).ask(&["SET", "cached", "v"]), "OK");
    assert_eq!(cluster.client(0, &copy).get("/cache?key=cached").status, 200);
}
