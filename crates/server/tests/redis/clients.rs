//! Real clients: their everyday jobs, and what they see when a leader dies. `clients/README.md` says what the programs in
//! Python and JavaScript check.

use std::{
    fs::File,
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    thread::{sleep, spawn},
    time::Duration,
};

use insidb_oracle::History;
use redis_rs::Commands;
use serde_json::json;
use tempfile::tempdir;

use crate::{
    applications::set_cluster_limits,
    harness::{Server, archive::in_directory, cluster::Cluster, setting, wait_for},
};

/// How long the clients work while leaders are killed, and the time from one kill to the next.
const FAILOVER_SECONDS: u64 = 16;
const KILL_EVERY: Duration = Duration::from_secs(5);

/// One command for each language that runs the client program `name`. Empty if the libraries are not installed.
fn programs(name: &str) -> Vec<Command> {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/redis/clients");
    let installed = Path::new(env!("CARGO_BIN_EXE_insid")).ancestors().nth(2).unwrap().join("redis-clients");
    if !installed.join("node/node_modules").exists() {
        let install = sources.join("install.sh");
        crate::harness::skip(&format!(
            "the client libraries are missing; run {} {}",
            install.display(),
            installed.display()
        ));
        return Vec::new();
    }
    // Node looks for libraries beside the program.
    let copied = Command::new("cp").arg("-ru").arg(sources.join("node/.")).arg(installed.join("node")).status();
    assert!(copied.unwrap().success());
    let command = |runtime: PathBuf, program: PathBuf| {
        let mut command = Command::new(runtime);
        command.arg(program).env("PYTHONDONTWRITEBYTECODE", "1").stdin(Stdio::null());
        command
    };
    vec![
        command(installed.join("python/bin/python"), sources.join(format!("python/{name}.py"))),
        command("node".into(), installed.join(format!("node/{name}.mjs"))),
    ]
}

/// A command that runs one of the client programs with Debian's libraries.
fn script(runtime: &str, file: &str) -> Command {
    let mut command = Command::new(runtime);
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/redis/clients").join(file));
    command
}

#[test]
fn libraries_do_their_everyday_jobs_on_one_node_and_on_three() {
    let dir = tempdir().unwrap();
    let one = Server::start(dir.path());
    let three = Cluster::start(3);
    let follower = three.others(three.leader())[0];
    for url in [
        format!("redis://default:{}@{}/0", one.root_key, one.resp.unwrap()),
        format!("redis://default:{}@{}/1", three.root_key, three.nodes[follower].resp),
    ] {
        for mut program in programs("everyday") {
            let output = program.args(["--url", &url]).output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
        }
    }
}

#[test]
fn libraries_publish_and_subscribe_across_three_nodes() {
    let cluster = crate::batches::start();
    let urls = cluster.nodes.iter().map(|node| format!("--url=redis://default:{}@{}/0", cluster.root_key, node.resp));
    for mut program in programs("pubsub") {
        let output = program.args(urls.clone()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    }
}

#[test]
fn redis_rs_does_its_everyday_jobs() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    for database in 0..2 {
        let url = format!("redis://:{}@{}/{database}", server.root_key, server.resp.unwrap());
        let mut connection = redis_rs::Client::open(url).unwrap().get_connection().unwrap();
        let () = connection.set_ex("session", "user 7", 60).unwrap();
        assert_eq!(connection.get::<_, String>("session").unwrap(), "user 7");
        assert!((1..=60).contains(&connection.ttl::<_, i64>("session").unwrap()));
        assert_eq!(connection.get::<_, Option<String>>("absent").unwrap(), None);
        let counts: (i64, i64) = redis_rs::pipe().incr("n", 2).incr("n", 3).query(&mut connection).unwrap();
        assert_eq!(counts, (2, 5));
        let doubled: (i64,) = redis_rs::transaction(&mut connection, &["n"], |connection, pipeline| {
            let now: i64 = connection.get("n")?;
            pipeline.incr("n", now).query(connection)
        })
        .unwrap();
        assert_eq!(doubled, (10,));
        let release =
            redis_rs::Script::new("return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])");
        assert_eq!(release.key("session").arg("user 7").invoke::<i64>(&mut connection).unwrap(), 1);
        let mut keys: Vec<String> = connection.scan().unwrap().map(Result::unwrap).collect();
        keys.sort();
        assert_eq!(keys, ["n"]);
        let refused = connection.incr::<_, _, i64>("n", "much").unwrap_err();
        assert_eq!(refused.detail(), Some("value is not an integer or out of range"));
    }
}

#[test]
fn libraries_lose_nothing_when_leaders_die() {
    let mut programs = programs("failover");
    if programs.is_empty() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let urls = cluster.nodes.iter().map(|node| format!("redis://default:{}@{}/0", cluster.root_key, node.resp));
    let urls: Vec<String> = urls.flat_map(|url| ["--url".to_owned(), url]).collect();
    let start = |program: &mut Command| {
        program.args(&urls).args(["--seconds", &FAILOVER_SECONDS.to_string()]);
        program.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let clients: Vec<Child> = programs.iter_mut().map(start).collect();
    for _ in 0..FAILOVER_SECONDS / KILL_EVERY.as_secs() {
        sleep(KILL_EVERY);
        let leader = wait_for("a leader", || Some(cluster.leader()));
        cluster.kill(leader);
        cluster.restart(leader);
    }
    for client in clients {
        let output = client.wait_with_output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        println!("{said}");
        assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    }
}

/// A program of `clients` that works in rounds, and the number that it has completed. It ends with its standard input.
struct Rounds {
    library: &'static str,
    child: Child,
    done: Arc<AtomicUsize>,
}

impl Rounds {
    fn start(library: &'static str, mut command: Command, cluster: &Cluster, node: usize) -> Self {
        let (key, node) = (cluster.create_key(node, library).0, &cluster.nodes[node]);
        command.env("REDIS_URL", format!("redis://:{key}@{}/0", node.resp));
        command.env("UPSTASH_REDIS_REST_URL", format!("http://{}/db/api/v1/redis/0", node.public));
        command.env("UPSTASH_REDIS_REST_TOKEN", key);
        Self::spawn(library, command)
    }

    fn spawn(library: &'static str, mut command: Command) -> Self {
        command.arg(library).stdin(Stdio::piped()).stdout(Stdio::piped());
        let (mut child, done) = (command.spawn().unwrap(), Arc::new(AtomicUsize::new(0)));
        let (lines, count) = (BufReader::new(child.stdout.take().unwrap()).lines(), done.clone());
        spawn(move || {
            lines.map_while(Result::ok).filter(|line| line == "done").for_each(|_| _ = count.fetch_add(1, Relaxed))
        });
        Self { library, child, done }
    }

    fn await_more(&mut self) {
        let done = self.done.load(Relaxed);
        for enough in done + 1..=done + 3 {
            wait_for(self.library, || {
                assert_eq!(self.child.try_wait().unwrap(), None, "{} has ended", self.library);
                (self.done.load(Relaxed) >= enough).then_some(())
            });
        }
    }
}

#[test]
fn libraries_that_need_collections_go_on_when_the_leader_dies() {
    if programs("rounds").is_empty() {
        return;
    }
    if ["php", "sidekiq"].iter().any(|program| Command::new(program).arg("--version").output().is_err()) {
        return crate::harness::skip("php or sidekiq is not installed; .ci/run lists the packages");
    }
    let commands = [
        ("limits", programs("rounds").remove(0)),
        ("channels", programs("rounds").remove(0)),
        ("celery", programs("rounds").remove(0)),
        ("upstash", programs("rounds").remove(1)),
        ("symfony", script("php", "php/rounds.php")),
        ("laravel", script("php", "php/rounds.php")),
        ("sidekiq", script("ruby", "ruby/rounds.rb")),
    ];
    // A Celery worker's transactions wait through a failover only with Sentinel on.
    let mut cluster = crate::batches::start_with("sentinel_address = \"127.0.0.1:0\"");
    crate::batches::elect(&cluster, 0);
    let mut all = commands.map(|(library, command)| {
        let mut rounds = Rounds::start(library, command, &cluster, 1 + library.len() % 2);
        rounds.await_more();
        rounds
    });
    cluster.kill(0);
    all.iter_mut().for_each(Rounds::await_more);
    for Rounds { library, mut child, .. } in all {
        assert!(child.wait().unwrap().success(), "{library}");
    }
}

#[test]
fn cluster_clients_outlive_the_only_node_that_they_were_given_and_functions_a_restore() {
    if programs("cluster").is_empty() {
        return;
    }
    if ["php", "ruby"].iter().any(|program| Command::new(program).arg("--version").output().is_err()) {
        return crate::harness::skip("php or ruby is not installed; .ci/run lists the packages");
    }
    let archive = tempdir().unwrap();
    let mut cluster = crate::batches::start_with(&in_directory(archive.path()));
    crate::batches::elect(&cluster, 0);
    let nodes = Vec::from_iter(cluster.nodes.iter().map(|node| node.resp.to_string())).join(",");
    let start = |library: &'static str, key: &str, address, counted: &str| {
        let mut command = match library {
            "phpredis" | "predis" => script("php", "php/cluster.php"),
            "ruby" => script("ruby", "ruby/cluster.rb"),
            _ => programs("cluster").remove(usize::from(library != "redis-py")),
        };
        command
            .env("REDIS_URL", format!("redis://:{key}@{address}/0"))
            .env("REDIS_NODES", &nodes)
            .env("COUNTED", counted);
        let mut rounds = Rounds::spawn(library, command);
        rounds.await_more();
        rounds
    };
    let end = |Rounds { library, mut child, .. }| assert!(child.wait().unwrap().success(), "{library}");
    let libraries = ["redis-py", "ioredis", "node-redis", "glide", "limiter", "phpredis", "predis", "ruby"];
    let keys = libraries.map(|library| {
        let key = cluster.create_key(0, library).0;
        assert_eq!(set_cluster_limits(&cluster, &key, &json!({"cluster": true, "patience_ms": 5_000})).status, 200);
        key
    });
    let mut all =
        Vec::from_iter(libraries.iter().zip(&keys).map(|(it, key)| start(it, key, cluster.nodes[0].resp, "0")));
    let mut cli = Command::new("redis-cli");
    let said = cli.args(["-c", "-u", &format!("redis://default:{}@{}", keys[0], cluster.nodes[2].resp), "INCR", "n"]);
    assert_eq!(said.output().expect("this test needs redis-cli").stdout, b"1\n");
    cluster.kill(0);
    all.iter_mut().for_each(Rounds::await_more);
    all.into_iter().for_each(end);

    cluster.restart(0);
    let (at, mut redis) = (cluster.position("limiter"), cluster.redis(1, &keys[4], 0));
    let [counted, listed] = redis.pipeline(&["GET rlflx:user", "FUNCTION LIST"]).try_into().unwrap();
    assert!(counted.parse::<u64>().is_ok() && listed.contains("library_name"), "{counted} {listed}");
    assert_eq!(redis.pipeline(&["FUNCTION FLUSH", "FLUSHDB"]), ["OK", "OK"]);
    wait_for("an event", || cluster.history("limiter")["events"].to_string().contains("\"delete\"").then_some(()));
    let ended = cluster.await_restore(&cluster.begin_restore(&json!({"key_uuid": "limiter", "at": at})), &[]);
    assert_eq!(ended["stage"], "done");
    assert_eq!(cluster.redis(2, &keys[4], 0).ask(&["FUNCTION", "LIST"]), listed);
    end(start("limiter", &keys[4], cluster.nodes[2].resp, &counted));
}

fn choose_for_redis(cluster: &Cluster, name: &str, bytes_on_disk: i64) -> String {
    let (key, mut limits) = (cluster.create_key(0, name).0, api::account::LimitsPatch::for_redis());
    (limits.patience_ms, limits.bytes_on_disk) = (Some(30_000), Some(bytes_on_disk));
    let body = serde_json::json!({"api_key": key, "limits": limits}).to_string();
    assert_eq!(cluster.admin(0, "POST", "/admin/limits/set", &body).status, 200);
    key
}

/// Celery, with its broker in database 1 and its results in 2.
fn celery(program: &str, cluster: &Cluster, key: &str) -> Command {
    let (mut command, url) = (programs(program).remove(0), format!("redis://:{key}@{}", cluster.nodes[1].resp));
    command.env("REDIS_URL", format!("{url}/1")).env("RESULTS_URL", format!("{url}/2"));
    command
}

#[test]
fn applications_with_their_own_databases_and_large_values_go_on_when_the_leader_dies() {
    if programs("applications").is_empty() {
        return;
    }
    let mut cluster = crate::batches::start();
    crate::batches::elect(&cluster, 0);
    let names = [("largeResults", 1 << 30), ("fullQuota", 200_000), ("shardedAdapter", 0), ("redirectedCache", 9_999)];
    let mut all = Vec::from_iter(names.map(|(name, quota)| {
        let (mut command, key) = (programs("applications").remove(1), choose_for_redis(&cluster, name, quota));
        command.env("REDIS_URL", format!("redis://:{key}@{}/0", cluster.nodes[1 + name.len() % 2].resp));
        Rounds::spawn(name, command)
    }));
    all.push(Rounds::spawn("celery", celery("rounds", &cluster, &choose_for_redis(&cluster, "celery", 1 << 30))));
    all.iter_mut().for_each(Rounds::await_more);
    cluster.kill(0);
    all.iter_mut().for_each(Rounds::await_more);
    for Rounds { library, mut child, .. } in all {
        assert!(child.wait().unwrap().success(), "{library}");
    }
}

#[test]
fn celery_keeps_its_jobs_in_database_1_through_a_restart_of_all_nodes() {
    if programs("backlog").is_empty() {
        return;
    }
    let mut cluster = crate::batches::start();
    let mut program = celery("backlog", &cluster, &choose_for_redis(&cluster, "celery", 1 << 30));
    let mut child = program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    assert_eq!(BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap(), "enqueued");
    (0..3).for_each(|node| cluster.kill(node));
    cluster.start_all();
    assert!(child.wait().unwrap().success());
}

#[test]
fn celery_loses_no_job_at_a_full_quota() {
    if programs("full_quota").is_empty() {
        return;
    }
    let cluster = crate::batches::start();
    let status = celery("full_quota", &cluster, &choose_for_redis(&cluster, "celery", 200_000)).status();
    assert!(status.unwrap().success());
}

/// Such a job is too large for a receipt, so only the attempt that has popped it can deliver it.
#[test]
fn celery_loses_no_large_job_while_the_followers_stall() {
    const STALL: Duration = Duration::from_millis(1_200);
    if programs("large_jobs").is_empty() {
        return;
    }
    let cluster = crate::batches::start();
    let mut program = celery("large_jobs", &cluster, &choose_for_redis(&cluster, "celery", 1 << 30));
    let mut child = program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (output, ran) = (BufReader::new(child.stdout.take().unwrap()), Arc::new(AtomicUsize::new(0)));
    let counted = ran.clone();
    spawn(move || output.lines().for_each(|_| _ = counted.fetch_add(1, Relaxed)));
    for stall in 0..setting("INSIDB_STALLS", 4) {
        // Celery uses node 1, which leads three times out of four.
        let (leader, before) = (usize::from(stall % 4 > 0), ran.load(Relaxed));
        crate::batches::elect(&cluster, leader);
        wait_for("jobs to run", || (ran.load(Relaxed) > before + 3).then_some(()));
        cluster.others(leader).into_iter().for_each(|follower| cluster.signal(follower, "STOP"));
        sleep(STALL);
        cluster.others(leader).into_iter().for_each(|follower| cluster.signal(follower, "CONT"));
    }
    assert!(child.wait().unwrap().success());
}

#[test]
fn job_queues_and_a_client_side_cache_lose_nothing_when_leaders_die() {
    let Some(mut program) = programs("../kill_queues").into_iter().next() else { return };
    if Command::new("sidekiq").arg("--version").output().is_err() {
        return crate::harness::skip("sidekiq is not installed; .ci/run lists the packages");
    }
    let mut cluster = crate::batches::start();
    let [key, patient_key] = ["queues", "patient"].map(|name| cluster.create_key(0, name).0);
    let patience = r#"{"key_uuid":"patient","limits":{"patience_ms":30000}}"#;
    assert_eq!(cluster.admin(0, "POST", "/admin/limits/set", patience).status, 200);
    // The clients use node 0. While it runs, only those without patience may get errors. These then lose their connections.
    let other_kills = setting("INSIDB_QUEUE_KILLS", 1) as usize;
    let mut leaders = [1, 2].into_iter().cycle().take(other_kills).chain([0]);
    program.args(cluster.nodes.iter().map(|node| format!("--url=redis://:{key}@{}/0", node.resp)));
    program.args([format!("--patient-key={patient_key}"), format!("--kills={}", other_kills + 1)]);
    let mut child = program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut killed = None;
    for line in BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap) {
        println!("{line}");
        if line == "kill" {
            let leader = leaders.next().unwrap();
            if let Some(node) = killed.replace(leader) {
                cluster.restart(node);
            }
            crate::batches::elect(&cluster, leader);
            cluster.kill(leader);
            writeln!(child.stdin.as_ref().unwrap()).unwrap();
        }
    }
    assert!(child.wait().unwrap().success());
    assert_eq!(leaders.next(), None);
}

#[test]
fn clients_keep_their_address_while_their_tenant_moves_and_nodes_die() {
    let Some(mut program) = programs("../moving/relayed").into_iter().next() else { return };
    if Command::new("sidekiq").arg("--version").output().is_err() {
        return crate::harness::skip("sidekiq is not installed; .ci/run lists the packages");
    }
    let dir = tempdir().unwrap();
    let history = dir.path().join("history");
    program.args(["--insid", env!("CARGO_BIN_EXE_insid"), "--history"]).arg(&history);
    assert!(program.status().unwrap().success());
    let history = History::read(BufReader::new(File::open(history).unwrap())).unwrap();
    assert!(history.operations().len() > 12, "only the last reads and writes were recorded");
    history.check().unwrap();
}

/// Runs the program `sentinel`. A busy machine can give a client an error, so that gets a second try. A lost write
/// or a stale cache does not.
fn outlast(arguments: &str) {
    let Some(python) = programs("outlast").into_iter().next() else { return };
    let needed = ["php", "sidekiq", "go", "/usr/sbin/haproxy", "/usr/sbin/iptables"];
    if let Some(missing) = needed.iter().find(|program| Command::new(program).arg("--version").output().is_err()) {
        return crate::harness::skip(&format!("{missing} is not installed; .ci/run lists the packages"));
    }
    if !Command::new("unshare").args(["--net", "true"]).status().is_ok_and(|status| status.success()) {
        return crate::harness::skip("cutting a node off needs root");
    }
    let mut program = Command::new(python.get_program());
    program.args(["-B", "-m", "sentinel", "--insid", env!("CARGO_BIN_EXE_insid")]).args(arguments.split(' '));
    program.env("PYTHONPATH", Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/redis/clients"));
    let mut codes = (0..2).map(|_| program.status().unwrap().code());
    assert_eq!(codes.find(|code| *code != Some(1)), Some(Some(0)));
}

#[test]
fn libraries_outlast_a_kill_and_a_rolling_restart_through_sentinel() {
    outlast("kill restart");
}

#[test]
fn libraries_with_timeouts_leave_a_master_that_is_paused_or_cut_off() {
    outlast("--timeouts silence cut --library=redis-py --library=ioredis --library=node-redis --library=celery");
}

#[test]
fn libraries_outlast_all_faults_behind_haproxy() {
    let libraries = "--library=ioredis --library=sidekiq --library=celery --library=redis-py-cache --library=replay";
    outlast(&format!("--haproxy kill silence cut restart {libraries}"));
}
