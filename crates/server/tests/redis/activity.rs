//! The slow log, the connections and the other parts of a tenant's activity: what they say, and who may see them.

use std::{
    io::{Read, Write},
    os::unix::net::UnixStream,
    process::{Command, Stdio},
};

use insidb_testkit::Random;
use serde_json::{Value, json};
use tempfile::tempdir;

use crate::{
    batches::{elect, start_with},
    client::Redis,
    harness::{Client, Server, insid, skip, wait_for},
    rights::grant,
    sentinel::Reference,
};

const LOGS_ALL: [(&str, &str); 1] = [("INSIDB_SLOW_REQUEST_MS", "0")];

/// The first item of a list that has this command.
fn item<'a>(activity: &'a Value, list: &str, command: &str) -> &'a Value {
    let found = activity[list].as_array().unwrap().iter().find(|item| item["command"] == command);
    found.unwrap_or_else(|| panic!("{list} has no {command}: {activity}"))
}

/// These fields of each line of `CLIENT LIST`, sorted.
fn fields(list: &str, names: &[&str]) -> Vec<String> {
    let of = |line: &str| {
        let field =
            |name: &&str| line.split(' ').find_map(|it| it.strip_prefix(name)?.strip_prefix('=')).unwrap_or("?");
        Vec::from_iter(names.iter().map(field)).join(" ")
    };
    let mut lines = Vec::from_iter(list.lines().map(of));
    lines.sort();
    lines
}

#[test]
fn any_node_shows_the_commands_and_closes_the_connections_of_all() {
    let mut cluster = start_with("slow_request_ms = 0\n");
    elect(&cluster, 0);
    let key = cluster.create_key(0, "shop").0;
    let [mut worker, mut web, mut admin] = [0, 1, 2].map(|node| cluster.redis(node, &key, 0));
    worker.pipeline(&["CLIENT SETNAME worker", "CLIENT SETINFO LIB-NAME bull"]);
    worker.send(b"BLPOP jobs 0\r\n");
    web.ask(&["CLIENT", "SETNAME", "web"]);
    // The script runs on the leader, in one batch with its neighbours.
    let script = "for i = 1, 1e6 do end return 1";
    let slow = wait_for("the script in the slow log", || {
        web.pipeline(&["SET a 1".to_owned(), format!("EVAL \"{script}\" 1 a"), "GET a".to_owned()]);
        let activity = cluster.client(2, &key).get("/activity").json();
        activity["slow"].as_array()?.iter().find(|it| it["command"] == "eval" && it["batch_size"] == 3).cloned()
    });
    assert_eq!((&slow["arguments"], &slow["sender"]["name"]), (&json!([script, "1", "a"]), &json!("web")));
    let [total, waiting, running, commit] =
        ["total_us", "waiting_us", "running_us", "commit_us"].map(|time| slow[time].as_u64().unwrap());
    assert!(total == waiting + running + commit && running >= 500 && commit > 0, "{slow}");
    for redis in [&mut web, &mut admin] {
        redis.pipeline(&["ECHO a", "ECHO"]);
    }

    let mut asks = |args: &[&str], expected: &dyn Fn(&str) -> bool| {
        wait_for(&args.join(" "), || expected(&admin.ask(args)).then_some(()));
    };
    asks(&["INFO", "commandstats"], &|info| info.contains("cmdstat_echo:calls=4,") && info.contains("failed_calls=2"));
    asks(&["SLOWLOG", "GET", "-1"], &|log| log.contains(&format!("[eval {script} 1 a (waiting {waiting} us")));
    let expected = ["  client|list reply", "web  echo request", "worker bull blpop element"];
    asks(&["CLIENT", "LIST"], &|list| fields(list, &["name", "lib-name", "cmd", "waits-for"]) == expected);
    asks(&["CLIENT", "KILL", "NAME", "worker"], &|killed| killed == "0");
    assert_eq!(worker.read(), None);
    wait_for("a push", || (!web.ask(&["RPUSH", "jobs", "kept"]).starts_with('-')).then_some(()));
    asks(&["LINDEX", "jobs", "0"], &|element| element == "kept");
    cluster.kill(1);
    asks(&["CLIENT", "KILL", "NAME", "web"], &|error| error.contains("a node has not answered"));
    wait_for("two nodes", || {
        (cluster.client(2, &key).problems().get("/activity").json()["nodes_answered"] == 2).then_some(())
    });
}

#[test]
fn data_reaches_only_those_who_may_read_it_and_never_the_log() {
    let dir = tempdir().unwrap();
    let log = dir.path().join("log");
    let server = Server::start_with_log(&dir.path().join("data"), &log, &LOGS_ALL);
    let ((owner, id), stranger) = (server.create_key_with_id("shop"), server.create_key("other"));
    let alias = grant(&server, &owner, &json!({"read": ["open"]}));
    let [mut of_owner, mut of_alias, mut of_stranger] =
        [&owner, &alias, &stranger].map(|key| Redis::login(&server, key));
    of_owner.pipeline(&["GET Hushed"; 1_000]);
    of_owner.pipeline(&["SET Hushed Hushed", "INCR Hushed", "CLIENT SETNAME owner"]);
    of_owner.eval("return redis.error_reply('Hushed Hushed')", &["0"]);
    of_owner
        .pipeline(&["AUTH @", "AUHT @", "@", "HELLO 2 @", "HELLO 2 AUTH default @"].map(|it| it.replace('@', &owner)));
    let mut http = server.client(&owner);
    assert_eq!(http.post("/vs/bump", json!({"key": "Hushed", "value": "1"})).status, 400);
    of_alias.pipeline(&["GET open", "SET open 1"]);

    let own = http.get("/activity").json();
    assert_eq!(own["busiest_keys"][0]["key"], "Hushed");
    assert_eq!(item(&own, "commands", "get")["calls"], 1_001);
    for (list, command) in [("slow", "POST /vs/bump"), ("refusals", "POST /vs/bump"), ("refusals", "incr")] {
        assert_eq!(item(&own, list, command)["arguments"], json!(["Hushed"]));
    }
    assert_eq!((&item(&own, "refusals", "set")["reason"], &own["errors"]["NOPERM"]), (&json!("forbidden"), &json!(1)));
    assert!(!own.to_string().contains(&owner[5..]), "{own}");

    let operator = |role: &str| {
        let made = server.admin("POST", "/admin/operators/create", &json!({"name": role, "role": role}).to_string());
        Client::connect(server.private).key(made.json()["key"].as_str().unwrap())
    };
    let (mut observer, mut admin, all) = (operator("observer"), operator("admin"), "/admin/insight/activity");
    for seen in [observer.get(all), admin.get(&format!("{all}?key_uuid={id}")), server.admin("GET", all, "")] {
        assert!(!seen.text().contains("Hushed"), "{}", seen.text());
        assert_eq!(item(&seen.json(), "refusals", "incr")["sender"]["key_name"], "shop");
        assert!(seen.json()["busiest_keys"][0]["requests"].is_u64() && seen.json()["busiest_keys"][0]["key"].is_null());
    }
    let ids = json!({"ids": Vec::from_iter(own["connections"].as_array().unwrap().iter().filter(|it| it["sender"]["alias_uuid"].is_null()).map(|it| &it["id"]))});
    for (key, redis) in [(&alias, &mut of_alias), (&stranger, &mut of_stranger)] {
        let seen = redis.pipeline(&["SLOWLOG GET -1", "CLIENT LIST", "INFO all", "SLOWLOG RESET"]).concat()
            + server.client(key).get("/activity").text();
        assert!(["Hushed", "owner", "incr"].iter().all(|word| !seen.contains(word)), "{seen}");
        assert_eq!(seen.contains("get open"), key == &alias);
        assert_eq!(redis.ask(&["CLIENT", "KILL", "USER", "default"]), "0");
        assert_eq!(server.client(key).post("/connections/kill", ids.clone()).json()["killed"], 0);
    }
    assert!(of_owner.ask(&["SLOWLOG", "GET", "-1"]).contains("Hushed"), "another has cleared the slow log");
    assert!(admin.post("/admin/connections/kill", ids).json()["killed"].as_u64() >= Some(2));
    assert!(of_owner.read().is_none() && http.read_to_close().is_empty());

    let narrowed = json!({"key_uuid": id, "rights": {"read": ["open"]}});
    assert_eq!(server.admin("POST", "/admin/rights/set", &narrowed.to_string()).status, 200);
    assert!(item(&server.client(&owner).get("/activity").json(), "refusals", "incr")["arguments"].is_null());
    assert!(!std::fs::read_to_string(log).unwrap().contains("Hushed"));
}

#[test]
fn a_secret_is_recorded_nowhere_wherever_it_is_sent() {
    let dir = tempdir().unwrap();
    let log = dir.path().join("log");
    let server = Server::start_with_log(&dir.path().join("data"), &log, &LOGS_ALL);
    let key = server.create_key("shop");
    let (mut redis, mut http) = (Redis::login(&server, &key), server.client(&key));
    for secret in [&key, &server.root_key, "redis://:hunter2hunter2@db"] {
        let late = "x ".repeat(40) + secret;
        for command in ["GET @", "SET @ @ @", "CLIENT @", "CLIENT SETNAME @", "CLIENT SETINFO LIB-NAME @", "EVAL @ 0"] {
            redis.pipeline(&[command.replace('@', secret)]);
        }
        redis.ask(&["SET", "k", &late.repeat(3)]);
        redis.pipeline(&vec![format!("GET {secret}"); 1_000]);
        http.get(&format!("/vs/iterate?limit={secret}"));
        http.request_with("GET", "/vs?key=k", &format!("X-Request-Id: {secret}\r\n"), b"");
        http.post("/redis/0", json!(["EXPIRE", "k", "1", secret]));
        redis.pipeline(&["CONFIG SET requirepass hunter2hunter2", "CONFIG SET maxmemory 1 MasterAuth hunter2hunter2"]);

        let seen = redis.pipeline(&["SLOWLOG GET -1", "CLIENT LIST"]).concat() + http.get("/activity").text();
        assert!(
            seen.contains("requirepass (redacted)") && seen.contains("name=") && !seen.contains("hunter2"),
            "{seen}"
        );
        assert!(!seen.contains(&secret[5..15]), "{seen}");
    }
    http.request_with("GET", "/vs?key=k", "X-Request-Id: the-last\r\n", b"");
    let logged = wait_for("the log", || std::fs::read_to_string(&log).ok().filter(|text| text.contains("the-last")));
    assert!([&key[5..15], &server.root_key[5..15], "hunter2"].iter().all(|secret| !logged.contains(secret)));
}

#[test]
fn visitors_with_a_public_alias_neither_see_nor_close_each_other() {
    let cluster = start_with("slow_request_ms = 0\n");
    let owner = cluster.create_key(0, "site").0;
    for (rights, is_public) in [(json!({"read": ["flags/"]}), true), (json!({"write": ["flags/"]}), false)] {
        let alias = cluster.client(0, &owner).post("/alias/grant", rights).json()["alias"].take();
        let alias = alias.as_str().unwrap();
        let _others = [0, 1].map(|node| {
            let mut other = cluster.client(node, alias);
            assert_eq!(other.get("/vs?key=secret").status, 403);
            other
        });
        let (mut worker, mut visitor) = (cluster.redis(1, alias, 0), cluster.client(0, alias));
        worker.ask(&["GET", "secret"]);
        let seen =
            wait_for("all nodes", || Some(visitor.get("/activity").json()).filter(|it| it["nodes_answered"] == 3));
        let protocols = seen["connections"].as_array().unwrap().iter().map(|it| &it["protocol"]);
        assert_eq!(protocols.filter(|it| *it == "http").count(), if is_public { 1 } else { 3 }, "{seen}");
        assert_eq!(seen["connection_count"], if is_public { 2 } else { 4 });
        for list in ["slow", "refusals"] {
            assert_eq!(item(&seen, list, "GET /vs")["sender"]["address"] == "", is_public);
            assert_eq!(item(&seen, list, "GET /vs")["arguments"].is_null(), is_public);
            assert_ne!(item(&seen, list, "get")["sender"]["address"], "");
        }
        visitor.post("/redis/0", json!(["SLOWLOG", "RESET"]));
        let all = cluster.client(0, &owner).get("/activity").json();
        assert!(!is_public || item(&all, "slow", "GET /vs")["arguments"] == json!(["secret"]));
        let others = all["connections"].as_array().unwrap().iter().filter(|it| it["command"] == "GET /vs");
        let ids = Vec::from_iter(others.map(|it| &it["id"]));
        assert!(ids.len() >= 2, "{all}");
        assert_eq!(visitor.post("/connections/kill", json!({"ids": ids})).json()["killed"] == 0, is_public);
    }
}

/// Opens connections in several states, and returns what generated filters list and close.
fn filter_connections<S: Read + Write>(connect: impl Fn() -> Redis<S>) -> Vec<String> {
    const FILTERS: [&[&str]; 7] = [
        &["TYPE normal", "type PUBSUB", "TYPE replica", "TYPE other"],
        &["NAME c1", "NAME c2", "NAME none"],
        &["LIB-NAME l0", "LIB-NAME l1"],
        &["ID @0", "ID @1 @2", "ID 0"],
        &["MAXAGE 9999", "MAXAGE 0", "IDLE 9999", "IDLE x"],
        &["USER default", "USER other"],
        &["SKIPME yes", "SKIPME maybe", "OTHER 1"],
    ];
    let (mut random, mut asking, mut found) = (Random::new(1), connect(), Vec::new());
    for _ in 0..150 {
        let chosen = FILTERS.iter().filter_map(|forms| forms.get(random.below(3 * forms.len() as u64) as usize));
        let form = String::from_iter(chosen.map(|filter| format!(" {filter}")));
        let (mut filter, mut open) = (form.clone(), Vec::new());
        for (number, state) in ["SELECT 1", "SUBSCRIBE news", "MULTI"].into_iter().enumerate() {
            let (name, library) =
                (format!("CLIENT SETNAME c{number}"), format!("CLIENT SETINFO LIB-NAME l{}", number % 2));
            let id = open.push_mut(connect()).pipeline(&["CLIENT ID", &name, &library, state]).remove(0);
            filter = filter.replace(&format!("@{number}"), &id);
        }
        let replies = asking.pipeline(&["LIST", "KILL"].map(|verb| format!("CLIENT {verb}{filter}")));
        let listed = fields(&replies[0], &["name", "flags", "db", "sub", "multi", "cmd", "lib-name", "resp"]);
        let left = asking.ask(&["CLIENT", "KILL", "USER", "default"]);
        found.push(format!("{form}: {listed:?}, {:?} killed, {left} left", replies[1].parse::<u64>().ok()));
    }
    found
}

#[test]
fn filters_select_the_same_connections_as_in_valkey() {
    let Some(program) = std::env::var_os("INSIDB_VALKEY") else { return skip("INSIDB_VALKEY names no Valkey") };
    let dir = tempdir().unwrap();
    let (socket, server) = (dir.path().join("socket"), Server::start(&dir.path().join("data")));
    let mut valkey = Command::new(program);
    valkey.args(["--port", "0", "--save", "", "--unixsocket"]).arg(&socket).stdout(Stdio::null());
    let (_valkey, key) = (Reference(vec![valkey.spawn().unwrap()]), server.create_key("shop"));
    let expected = filter_connections(|| Redis::over(wait_for("Valkey", || UnixStream::connect(&socket).ok())));
    for (found, expected) in filter_connections(|| Redis::login(&server, &key)).into_iter().zip(expected) {
        // Valkey flags a Unix socket with U.
        assert_eq!(found, expected.replace(" U ", " N ").replace("U ", " "));
    }
}

#[test]
fn insic_runs_commands_and_shows_them() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &LOGS_ALL);
    let key = server.create_key("shop");
    let insic = |line: &str| {
        let mut command = Command::new(insid().with_file_name("insic"));
        command.env("INSIDB_URL", format!("http://{}", server.public)).env("INSIDB_API_KEY", &key);
        let output = command.env("XDG_CONFIG_HOME", dir.path()).args(line.split(' ')).output().unwrap();
        format!(
            "{} {}",
            output.status.code().unwrap(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        )
    };
    assert_eq!(insic("redis -n 1 RPUSH list -1 --json"), "0 2\n");
    assert_eq!(insic("redis -n 1 LRANGE list 0 -1"), "0 -1\n--json\n");
    assert_eq!(insic("--json redis LLEN list"), "0 {\"result\":0}\n");
    assert!(insic("redis -n 1 INCR list").starts_with("3 error: WRONGTYPE"));
    assert!(insic("activity slow").contains("RPUSH list -1 --json"));
    assert!(insic("activity refusals").contains("INCR list"));
}
