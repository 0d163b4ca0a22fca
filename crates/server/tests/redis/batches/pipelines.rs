//! The commands of a mixed pipeline share a log entry, and each still has its own reply, revision and quota check.

use serde_json::json;

use super::{FOLLOWER, INCREMENT, LEADER, Round, applied_index, ask, has_few_entries, in_one_round, start_led};
use crate::{client::Redis, harness::cluster::Cluster};

/// Runs a round with a new tenant in each database, at the leader and at a follower.
fn everywhere(round: impl Fn(&Cluster, &mut Redis, &(String, String), usize) -> Round) {
    measured_everywhere("success", |cluster, redis, tenant, database| {
        round(cluster, redis, tenant, database).map(|()| true)
    });
}

/// As [`everywhere`], with a measure that must be as expected [in one round](in_one_round).
fn measured_everywhere(what: &str, round: impl Fn(&Cluster, &mut Redis, &(String, String), usize) -> Round<bool>) {
    let cluster = start_led();
    for (node, database) in [(LEADER, 0), (LEADER, 1), (FOLLOWER, 0), (FOLLOWER, 1)] {
        in_one_round(what, || {
            let tenant = cluster.create_key(LEADER, "tenant");
            round(&cluster, &mut cluster.redis(node, &tenant.0, database), &tenant, database)
        });
    }
}

/// Sends the commands as one pipeline, and checks each reply. An expected error is given by its first words.
pub(super) fn check(redis: &mut Redis, transcript: &[(&str, &str)]) -> Round {
    let commands: Vec<&str> = transcript.iter().map(|(command, _)| *command).collect();
    for (at, (reply, (command, expected))) in ask(redis, &commands)?.iter().zip(transcript).enumerate() {
        let is_expected = if expected.starts_with('-') { reply.starts_with(expected) } else { reply == expected };
        assert!(is_expected, "command {at}, {command:.80}: {reply:.200} instead of {expected:.200}");
    }
    Ok(())
}

#[test]
fn a_mixed_pipeline_takes_few_log_entries_and_is_answered_in_order() {
    let transcript = [
        ("SET n 1", "OK"),
        ("GET n", "1"),
        ("PING", "PONG"),
        (INCREMENT, "2"),
        ("NOSUCH", "-ERR unknown command"),
        ("MULTI", "OK"),
        ("INCR n", "QUEUED"),
        ("SET text x", "QUEUED"),
        ("EXEC", "[3 OK]"),
        ("INCR text", "-ERR value is not an integer"),
        ("GET", "-ERR wrong number of arguments"),
        ("INCRBYFLOAT n 0.5", "3.5"),
        ("ECHO between", "between"),
        ("MGET n text", "[3.5 x]"),
        ("DEL n text", "2"),
    ]
    .repeat(5);
    measured_everywhere("few log entries", |cluster, redis, _, database| {
        let index = applied_index(cluster, database);
        check(redis, &transcript)?;
        Ok(has_few_entries(cluster, database, index, 3))
    });
}

#[test]
fn a_later_delete_frees_no_quota_for_an_earlier_write() {
    // A key counts with its name and its value.
    let [a, b, c] =
        [("a", 50), ("b", 60), ("c", 40)].map(|(key, bytes)| format!("SET {key} {}", "v".repeat(bytes - 1)));
    everywhere(|cluster, redis, (_, id), _| {
        let limits = json!({"key_uuid": id, "limits": {"bytes_on_disk": 100, "bytes_in_memory": 100}});
        assert_eq!(cluster.admin(LEADER, "POST", "/admin/limits/set", &limits.to_string()).status, 200);
        check(
            redis,
            &[
                (&a, "OK"),
                ("STRLEN a", "49"),
                (&b, "-OOM"),
                (&c, "OK"),
                ("EXISTS b", "0"),
                ("DEL a", "1"),
                (&b, "OK"),
                ("APPEND c v", "-OOM"),
                (INCREMENT, "-OOM"),
                ("GETDEL absent", "nil"),
                ("DEL b", "1"),
                (INCREMENT, "1"),
                ("STRLEN c", "39"),
            ],
        )
    });
}

#[test]
fn each_write_of_a_turn_has_its_own_revision() {
    everywhere(|cluster, redis, (key, _), database| {
        let mut http = cluster.client(LEADER, key);
        let mut revision = |key: &str| {
            let answer = http.get(&format!("{}?key={key}", ["/vs", "/cache"][database]));
            answer.header("x-insidb-revision").map(|it| it.parse::<u64>().unwrap()).ok_or(answer.text().to_owned())
        };
        ask(redis, &["SET first 1", "GET first", INCREMENT, INCREMENT, "APPEND a x", "SET b 1", "SET b 1", "SET c 1"])?;
        let first = revision("first")?;
        for (key, later) in [("n", 2), ("a", 3), ("b", 5), ("c", 6)] {
            assert_eq!(revision(key)?, first + later, "{key}");
        }
        Ok(())
    });
}

#[test]
fn writes_in_a_turn_do_not_move_an_expiry_that_they_keep() {
    let script = r#"EVAL "redis.call('SET', 'n', 1, 'KEEPTTL')" 0"#;
    let writes = ["INCR n", "APPEND n 0", "SET n 2 KEEPTTL", "INCRBYFLOAT n 1", script, "GET n"].repeat(3);
    measured_everywhere("an expiry that stays", |_, redis, _, _| {
        ask(redis, &["SET n 1 EX 1000"])?;
        let expires_at = ask(redis, &["PEXPIRETIME n"])?;
        for _ in 0..5 {
            ask(redis, &writes)?;
        }
        // A node's estimate of the store's time may change meanwhile. A drift would show in every round.
        let has_stayed = ask(redis, &["PEXPIRETIME n"])? == expires_at;
        // The expiry that is kept may also come from an earlier write of the same batch.
        ask(redis, &[&["SET n 1 EX 5000"], &writes[..]].concat())?;
        let ttl: u64 = ask(redis, &["TTL n"])?[0].parse().unwrap();
        assert!((4_000..=5_000).contains(&ttl), "{ttl}");
        Ok(has_stayed)
    });
}
