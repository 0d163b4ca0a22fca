//! Deletes of many keys: atomic up to a bound, and in steps above it.

use state::bounds::DELETE_KEYS_MAX;
use tempfile::tempdir;

use crate::{
    client::{Redis, meanwhile},
    harness::{Server, wait_for},
};

/// Together these keys are larger than any other command may be.
fn names(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("app:{n:030}")).collect()
}

fn login(server: &Server, key: &str, database: &str) -> Redis {
    let mut redis = Redis::login(server, key);
    assert_eq!(redis.ask(&["SELECT", database]), "OK");
    redis
}

fn fill(redis: &mut Redis, names: &[String]) {
    for names in names.chunks(2_000) {
        let command: Vec<&str> = ["MSET"].into_iter().chain(names.iter().flat_map(|name| [name, "1"])).collect();
        wait_for("MSET", || (redis.ask(&command) == "OK").then_some(()));
    }
}

fn count(redis: &mut Redis) -> usize {
    wait_for("DBSIZE", || redis.ask(&["DBSIZE"]).parse().ok())
}

fn del(redis: &mut Redis, names: &[String]) -> String {
    redis.ask(&["DEL"].into_iter().chain(names.iter().map(String::as_str)).collect::<Vec<_>>())
}

/// Fills the database with so many keys, and checks that `delete` empties it in one step.
fn assert_atomic(database: &str, keys: usize, delete: impl FnOnce(&mut Redis, &[String])) {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, names) = (server.create_key("tenant"), names(keys));
    let [mut redis, mut observer] = [(); 2].map(|()| login(&server, &key, database));
    fill(&mut redis, &names);
    let observe = || {
        let left = count(&mut observer);
        assert!(left == 0 || left == keys, "{left} keys");
    };
    meanwhile(observe, || delete(&mut redis, &names));
    assert_eq!(count(&mut redis), 0);
}

#[test]
fn del_is_atomic_up_to_the_bound() {
    assert_atomic("0", DELETE_KEYS_MAX, |redis, names| assert_eq!(del(redis, names), names.len().to_string()));
}

#[test]
fn flushdb_is_atomic_above_the_bound() {
    assert_atomic("0", DELETE_KEYS_MAX + 10_000, |redis, _| {
        assert_eq!(redis.pipeline(&["FLUSHDB", "KEYS *"]), ["OK", "[]"]);
        assert_eq!(redis.pipeline(&["SELECT 1", "SET a 1", "KEYS *", "FLUSHDB", "SELECT 0"])[2..4], ["[a]", "OK"]);
    });
}

#[test]
fn a_transaction_of_single_deletes_is_atomic_up_to_the_bound() {
    assert_atomic("1", DELETE_KEYS_MAX, |redis, names| {
        assert_eq!(redis.ask(&["MULTI"]), "OK");
        for names in names.chunks(2_000) {
            let commands: Vec<_> = names.iter().map(|name| format!("DEL {name}")).collect();
            assert!(redis.pipeline(&commands).iter().all(|reply| reply == "QUEUED"));
        }
        let reply = redis.ask(&["EXEC"]);
        assert!(reply == format!("[{}]", vec!["1"; names.len()].join(" ")), "{reply:.200}");
    });
}

#[test]
fn above_the_bound_a_transaction_deletes_nothing_and_a_single_command_deletes_all() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (mut redis, mut names) = (login(&server, &server.create_key("tenant"), "1"), names(DELETE_KEYS_MAX + 1));
    fill(&mut redis, &names);
    let refused = redis.pipeline(&["MULTI", "SET other 1", "FLUSHDB", "EXEC"]).remove(3);
    assert!(refused.starts_with("-ERR too many keys"), "{refused}");
    assert_eq!(redis.ask(&["MULTI"]), "OK");
    assert_eq!(del(&mut redis, &names), "QUEUED");
    assert!(redis.ask(&["EXEC"]).starts_with("-ERR too many keys"));
    names.push(String::new());
    assert_eq!(del(&mut redis, &names), "-ERR Key is empty");
    assert_eq!(count(&mut redis), DELETE_KEYS_MAX + 1);

    assert_eq!(redis.ask(&["FLUSHDB"]), "OK");
    assert_eq!(count(&mut redis), 0);

    names.pop();
    let spread: Vec<_> = names.iter().step_by(10).cloned().collect();
    fill(&mut redis, &spread);
    assert_eq!(del(&mut redis, &names), spread.len().to_string());
    assert_eq!(count(&mut redis), 0);
}

#[test]
fn a_script_clears_a_large_prefix_while_its_keys_are_overwritten() {
    const SCRIPT: &str = "local keys = redis.call('KEYS', 'app:*')
        for _, key in ipairs(keys) do redis.call('DEL', key) end
        return #keys";
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, names) = (server.create_key("tenant"), names(10_001));
    let [mut redis, mut writer] = [(); 2].map(|()| login(&server, &key, "1"));
    fill(&mut redis, &names);
    let write = || drop(writer.pipeline(&["INCR other", &format!("SET {} 2 XX", names[0])]));
    let deleted: usize = meanwhile(write, || wait_for("the script", || redis.ask(&["EVAL", SCRIPT, "0"]).parse().ok()));
    assert_eq!(deleted, names.len());
    assert_eq!(redis.ask(&["KEYS", "app:*"]), "[]");
}

#[test]
fn a_key_that_is_being_renamed_does_not_survive_flushdb() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("tenant");
    let [mut redis, mut renamer] = [(); 2].map(|()| login(&server, &key, "1"));
    let rename = || drop(renamer.pipeline(&["RENAME a b", "RENAME b a"]));
    meanwhile(rename, || {
        for _ in 0..100 {
            assert_eq!(redis.pipeline(&["SET a 1", "FLUSHDB", "DBSIZE"]), ["OK", "OK", "0"]);
        }
    });
}

#[test]
fn a_delete_with_an_invalid_key_deletes_nothing_in_a_transaction() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.root_key);
    let replies = redis.pipeline(&["SET a 1", "MULTI", "DEL a ", "EXEC", "GET a"]);
    assert_eq!(replies[3..], ["-ERR Key is empty; nothing was done", "1"]);
}
