//! A follower's commands run on the leader, with the scripts, rights and protocol version of their connection.

use std::{
    io::{Read, Write},
    thread,
};

use serde_json::json;

use crate::{
    client::Redis,
    harness::{Client, cluster::Cluster, wait_for},
};

use super::{
    ENDLESS, FOLLOWER, INCREMENT, LEADER, ask, elect, pipelines::check, start_led, start_with, tenant, undisturbed,
};

#[test]
fn a_script_deletes_thousands_of_keys_between_other_commands() {
    let script = r#"EVAL "local keys = redis.call('KEYS', 'app:*')
        for _, key in ipairs(keys) do redis.call('DEL', key) end return #keys" 0"#;
    let cluster = start_led();
    for database in 0..2 {
        undisturbed(|| {
            let mut redis = cluster.redis(FOLLOWER, &tenant(&cluster), database);
            for part in 0..5 {
                let pairs: Vec<_> = (0..1_000).map(|n| format!("app:{part}:{n} 1")).collect();
                ask(&mut redis, &[format!("MSET {}", pairs.join(" "))])?;
            }
            check(
                &mut redis,
                &[(INCREMENT, "1"), ("PING", "PONG"), (script, "5000"), (INCREMENT, "2"), ("DBSIZE", "1")],
            )
        });
    }
}

#[test]
fn a_script_is_loaded_and_flushed_on_all_nodes() {
    let cluster = start_led();
    undisturbed(|| {
        let key = tenant(&cluster);
        let [mut leader, mut follower] = [LEADER, FOLLOWER].map(|node| cluster.redis(node, &key, 0));
        let digest = ask(&mut follower, &[r#"SCRIPT LOAD "return redis.call('INCR', 'n')""#])?.remove(0);
        let call = format!("EVALSHA {digest} 0");

        check(&mut follower, &[(&call, "1"), ("MULTI", "OK"), (&call, "QUEUED"), ("EXEC", "[2]")])?;
        check(&mut leader, &[(&call, "3"), ("SCRIPT FLUSH", "OK"), (&call, "-NOSCRIPT")])?;
        check(&mut follower, &[(&call, "-NOSCRIPT")])
    });
}

/// With the script's source in each call, this transaction would be larger than a message between nodes may be.
#[test]
fn a_transaction_calls_a_long_script_many_times() {
    const CALLS: usize = 600;
    let cluster = start_led();
    undisturbed(|| {
        let mut redis = cluster.redis(FOLLOWER, &tenant(&cluster), 0);
        let load = format!(r#"SCRIPT LOAD "redis.call('INCR', 'n') --{}""#, "x".repeat(250_000));
        let call = format!("EVALSHA {} 0", ask(&mut redis, &[load])?[0]);
        ask(&mut redis, &[&["MULTI"], &[call.as_str(); CALLS][..], &["EXEC"]].concat())?;
        check(&mut redis, &[("GET n", &CALLS.to_string())])
    });
}

#[test]
fn commands_after_a_stopped_script_have_their_own_time_budget() {
    let cluster = start_led();
    undisturbed(|| {
        let mut redis = cluster.redis(FOLLOWER, &tenant(&cluster), 0);
        let stopped = (ENDLESS, "-ERR the script took too long");
        check(&mut redis, &[(INCREMENT, "1"), stopped, (INCREMENT, "2"), stopped, ("KEYS *", "[n]")])?;
        check(
            &mut redis,
            &[stopped, ("MULTI", "OK"), ("SELECT 0", "QUEUED"), (INCREMENT, "QUEUED"), ("EXEC", "[OK 3]")],
        )
    });
}

#[test]
fn narrowed_rights_and_a_deleted_api_key_bind_an_open_connection() {
    let cluster = start_led();
    let admin = |path: &str, body: serde_json::Value| {
        let answer = cluster.admin(LEADER, "POST", path, &body.to_string());
        if answer.status == 200 { Ok(()) } else { Err(answer.text().to_owned()) }
    };
    let script = |key: &str| format!(r#"EVAL "return redis.pcall('INCR', '{key}')" 0"#);
    let (job, secret) = (script("jobs/n"), script("secret"));
    for database in 0..2 {
        undisturbed(|| {
            let (key, id) = cluster.create_key(LEADER, "tenant");
            let mut redis = cluster.redis(FOLLOWER, &key, database);
            check(&mut redis, &[(&job, "1"), (&secret, "1")])?;
            admin("/admin/rights/set", json!({"key_uuid": id, "rights": {"read": [""], "write": ["jobs/"]}}))?;
            check(&mut redis, &[(&job, "2"), (&secret, "-NOPERM"), ("GET secret", "1"), (&job, "3")])?;
            admin("/admin/api/delete", json!({ "key_uuid": id }))?;
            check(&mut redis, &[(&job, "-NOAUTH"), ("GET secret", "-NOAUTH")])
        });
    }
}

#[test]
fn replies_have_the_protocol_version_of_their_connection() {
    let cluster = start_led();
    let expected = [("2", "$-1\r\n*2\r\n$1\r\na\r\n:1\r\n"), ("3", "_\r\n%1\r\n$1\r\na\r\n:1\r\n")];
    for (version, expected) in expected {
        undisturbed(|| {
            let mut redis = cluster.redis(FOLLOWER, &tenant(&cluster), 0);
            ask(&mut redis, &[format!("HELLO {version}")])?;
            redis.send(b"GETDEL absent\r\nEVAL \"return {map = {a = redis.call('INCR', 'n')}}\" 0\r\nQUIT\r\n");
            let mut replies = String::new();
            redis.stream.read_to_string(&mut replies).unwrap();
            if replies.lines().any(|line| line.starts_with('-')) {
                return Err(replies);
            }
            assert_eq!(replies, format!("{expected}+OK\r\n"));
            Ok(())
        });
    }
}

#[test]
fn scripts_of_ioredis_outlast_failovers_and_run_once() {
    increments_outlast(fail_over, start_led(), FOLLOWER, "ioredis", scripts);
}

#[test]
fn scripts_of_ioredis_outlast_a_slow_commit_at_the_leader_and_run_once() {
    increments_outlast(pause_followers, start_led(), LEADER, "ioredis", scripts);
}

#[test]
fn transactions_of_redis_py_outlast_failovers_and_run_once() {
    let cluster = start_with("sentinel_address = \"127.0.0.1:0\"");
    elect(&cluster, LEADER);
    increments_outlast(fail_over, cluster, FOLLOWER, "redis-py", |redis| {
        let reply = ["MULTI", "INCR n", "EXEC"].into_iter().map_while(|command| try_ask(redis, command)).nth(2);
        vec![reply.as_deref().unwrap_or("-closed").trim_matches(['[', ']']).to_owned()]
    });
}

/// With Sentinel on, a node that is out of touch closes the connection.
fn try_ask(redis: &mut Redis, command: &str) -> Option<String> {
    redis.stream.write_all(format!("{command}\r\n").as_bytes()).ok()?;
    redis.stream.peek(&mut [0]).ok()?;
    redis.read()
}

fn scripts(redis: &mut Redis) -> Vec<String> {
    [&[INCREMENT][..], &[INCREMENT; 3]].map(|it| redis.pipeline(it)).concat()
}

/// A paused leader has the forwarded commands, and does not reply.
fn fail_over(cluster: &mut Cluster) {
    for signal in ["STOP", "KILL"] {
        cluster.signal(LEADER, signal);
        let probe = || cluster.root(FOLLOWER).request("POST", "/vs", r#"{"key": "probe", "value": "1"}"#).status;
        wait_for("the next leader", || (probe() == 200).then_some(()));
        cluster.kill(LEADER);
        cluster.restart(LEADER);
        elect(cluster, LEADER);
    }
}

/// Stops commits until ordinary writes have run out of time.
fn pause_followers(cluster: &mut Cluster) {
    let mut observer = cluster.redis(LEADER, &cluster.root_key, 0);
    let signal = |signal| (0..3).filter(|node| *node != LEADER).for_each(|node| cluster.signal(node, signal));
    signal("STOP");
    for _ in 0..2 {
        wait_for("a failed write", || (observer.pipeline(&["SET probe 1"]) != ["OK"]).then_some(()));
    }
    signal("CONT");
    elect(cluster, LEADER);
}

fn increments_outlast(
    fault: fn(&mut Cluster),
    mut cluster: Cluster,
    node: usize,
    library: &str,
    increment: fn(&mut Redis) -> Vec<String>,
) {
    undisturbed(|| {
        wait_for("a ready node", || {
            (Client::connect(cluster.nodes[node].public).get("/readyz").status == 200).then_some(())
        });
        let (mut redis, mut replies) = (cluster.redis(node, &tenant(&cluster), 0), Vec::<String>::new());
        redis.pipeline(&[format!("CLIENT SETINFO LIB-NAME {library}")]);
        thread::scope(|scope| {
            let fault = scope.spawn(|| fault(&mut cluster));
            while !fault.is_finished() && replies.last().is_none_or(|reply| !reply.starts_with('-')) {
                replies.extend(increment(&mut redis));
            }
        });
        let counted = replies.iter().take_while(|reply| !reply.starts_with('-'));
        (1..).zip(counted).for_each(|(count, reply)| assert_eq!(*reply, count.to_string()));
        replies.into_iter().find(|reply| reply.starts_with('-')).map_or(Ok(()), Err)
    });
}

/// Clients that do not read have filled the tenant's memory for replies at the follower, but not at the leader.
#[test]
fn a_pop_whose_reply_does_not_fit_is_refused_before_its_commit() {
    const JOBS: usize = 6;
    let cluster = start_with("answer_bytes_in_flight_max = 33554432\n");
    elect(&cluster, LEADER);
    let job = "j".repeat(1_000_000);
    undisturbed(|| {
        let key = tenant(&cluster);
        let (mut leader, mut worker) = (cluster.redis(LEADER, &key, 0), cluster.redis(FOLLOWER, &key, 0));
        for command in ["RPUSH jobs"; JOBS].into_iter().chain(["SET report"]) {
            ask(&mut leader, &[format!("{command} {job}")])?;
        }
        // Each reply is larger than the sockets' buffers, and they leave less of the share than three jobs take.
        let mut readers = [(); 2].map(|()| cluster.redis(FOLLOWER, &key, 0));
        for reader in &mut readers {
            reader.send(format!("MGET{}\r\n", " report".repeat(8)).as_bytes());
            reader.stream.peek(&mut [0]).unwrap();
        }
        let refusal = worker.ask(&["RPOP", "jobs", "3"]);
        check(&mut leader, &[("LLEN jobs", &JOBS.to_string())])?;
        assert!(refusal.contains("nothing was done"), "{refusal:.200}");

        readers.iter_mut().for_each(|reader| drop(reader.read()));
        let jobs = wait_for("memory", || {
            Some(worker.ask(&["RPOP", "jobs", "3"])).filter(|it| !it.contains("nothing was done"))
        });
        if jobs.len() < 3 * job.len() {
            return Err(jobs);
        }
        check(&mut leader, &[("LLEN jobs", "3")])
    });
}

/// The reply passes through several buffers on its way, and the share has room for only one of them.
#[test]
fn a_pop_over_http_needs_memory_for_its_reply_only_once() {
    let cluster = start_with("answer_bytes_in_flight_max = 16777216\n");
    elect(&cluster, LEADER);
    let push = format!("RPUSH jobs {}", "j".repeat(1_000_000));
    for node in [LEADER, FOLLOWER] {
        undisturbed(|| {
            let key = tenant(&cluster);
            (0..7).try_for_each(|_| ask(&mut cluster.redis(LEADER, &key, 0), &[&push]).map(drop))?;
            let answer = cluster.client(node, &key).post("/redis/0", json!(["RPOP", "jobs", 7]));
            let jobs = answer.json()["result"].as_array().map(Vec::len);
            if jobs == Some(7) { Ok(()) } else { Err(format!("{:.200}", answer.json().to_string())) }
        });
    }
}
