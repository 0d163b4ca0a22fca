//! Tests pipelines, slow readers, and malformed input.

use std::{io::Write, thread};

use resp::request;
use tempfile::tempdir;

use crate::{client::Redis, harness::Server};

#[test]
fn a_pipeline_is_longer_than_every_buffer_and_keeps_its_order() {
    const COMMANDS: usize = 30_000;
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    redis.ask(&["SELECT", "1"]);
    let mut sender = redis.stream.try_clone().unwrap();
    let sending = thread::spawn(move || {
        let value = "v".repeat(100);
        let mut bytes = Vec::new();
        for n in 0..COMMANDS {
            request::write(&mut bytes, &["SET", &format!("k{}", n % 100), &format!("{n}{value}")]);
            request::write(&mut bytes, &["GET", &format!("k{}", n % 100)]);
        }
        sender.write_all(&bytes).unwrap();
    });
    let value = "v".repeat(100);
    for n in 0..COMMANDS {
        assert_eq!(redis.read().unwrap(), "OK", "{n}");
        assert_eq!(redis.read().unwrap(), format!("{n}{value}"));
    }
    sending.join().unwrap();
}

/// Sends `INCR n` and then so many `ECHO`s of 10 kB, before it reads the first reply. Returns the replies until the connection ends.
fn send_before_reading(redis: &mut Redis, echoes: usize) -> Vec<String> {
    let (mut pipeline, mut echo) = (Vec::new(), Vec::new());
    request::write(&mut pipeline, &["INCR", "n"]);
    request::write(&mut echo, &["ECHO", &"e".repeat(10_000)]);
    redis.send(&[pipeline, echo.repeat(echoes)].concat());
    (0..=echoes).map_while(|_| redis.read()).collect()
}

#[test]
fn a_client_may_send_a_whole_pipeline_before_it_reads() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    let replies = send_before_reading(&mut redis, 5_000);
    assert_eq!(replies.iter().filter(|reply| reply.len() == 10_000).count(), 5_000);
    assert_eq!(redis.ask(&["GET", "n"]), "1");
}

#[test]
fn a_pipeline_beyond_the_tenants_memory_gets_a_reply_for_each_command_and_ends_the_connection() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_BODY_BYTES_IN_FLIGHT_MAX", "33554432")]);
    let key = server.create_key("tenant");
    let mut redis = Redis::login(&server, &key);
    let replies = send_before_reading(&mut redis, 8_000);
    assert_eq!((replies.len(), &*replies[0]), (8_001, "1"));
    let refused = Vec::from_iter(replies[1..].iter().skip_while(|reply| reply.len() == 10_000));
    assert!(!refused.is_empty() && refused.iter().all(|reply| reply.contains("body_bytes_in_flight_max")));
    assert_eq!(redis.read(), None);
    // The memory is free again.
    let replies = send_before_reading(&mut Redis::login(&server, &key), 1_500);
    assert_eq!((&*replies[0], replies[1_500].len()), ("2", 10_000));
}

#[test]
fn the_replies_to_a_client_that_reads_nothing_are_not_buffered() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    let value = "v".repeat(1 << 20);
    assert_eq!(redis.ask(&["SET", "long", &value]), "OK");
    let mut get = Vec::new();
    request::write(&mut get, &["GET", "long"]);
    // The replies would take a gigabyte if the node buffered them all.
    let asked = 1_000;
    redis.send(&get.repeat(asked));
    let mut other = Redis::login(&server, &server.create_key("other"));
    assert_eq!(other.ask(&["GET", "long"]), "nil");
    if let Ok(status) = std::fs::read_to_string(format!("/proc/{}/status", server.pid())) {
        let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
        let kib: u64 = line.split_whitespace().nth(1).unwrap().parse().unwrap();
        assert!(kib < 512 * 1024, "{line}");
    }
    for _ in 0..asked {
        assert_eq!(redis.read().unwrap().len(), value.len());
    }
}

#[test]
fn a_command_may_be_typed() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let mut redis = Redis::connect(server.resp.unwrap());
    redis.send(format!("AUTH {}\r\n", server.root_key).as_bytes());
    assert_eq!(redis.read().unwrap(), "OK");
    redis.send(b"\r\nset typed \"two words\"\nGET typed\r\n");
    assert_eq!(redis.read().unwrap(), "OK");
    assert_eq!(redis.read().unwrap(), "two words");
}

#[test]
fn what_is_no_command_is_answered_and_ends_the_connection() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    for (sent, said) in [
        (&b"*1\r\n+PING\r\n"[..], "-ERR Protocol error: expected '$', got '+'"),
        (b"*x\r\n", "-ERR Protocol error: invalid multibulk length"),
        (b"GET \"k\r\n", "-ERR Protocol error: unbalanced quotes in request"),
        (b"*11\r\n", "-ERR Protocol error: unauthenticated multibulk length"),
    ] {
        let mut redis = Redis::connect(server.resp.unwrap());
        redis.send(sent);
        assert_eq!(redis.read().unwrap(), said);
        assert_eq!(redis.read(), None);
    }
}

#[test]
fn a_command_that_is_too_large_is_refused_and_the_next_one_is_served() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_MAX_VALUE_SIZE", "65536")]);
    let mut redis = Redis::login(&server, &server.create_key("tenant"));
    for bytes in [65_537, 1 << 20] {
        let refused = redis.ask(&["SET", "k", &"v".repeat(bytes)]);
        assert!(refused.starts_with("-ERR "), "{refused}");
        assert_eq!(redis.ask(&["GET", "k"]), "nil");
    }
    assert_eq!(redis.ask(&["SET", "k", &"v".repeat(65_536)]), "OK");
}

#[test]
fn one_connection_too_many_is_told_so() {
    let dir = tempdir().unwrap();
    let server = Server::start_with(dir.path(), &[], &[("INSIDB_CONNECTIONS_MAX", "1")]);
    let mut redis = Redis::login(&server, &server.root_key);
    let mut surplus = Redis::connect(server.resp.unwrap());
    assert_eq!(surplus.read().unwrap(), "-ERR max number of clients reached");
    assert_eq!(surplus.read(), None);
    assert_eq!(redis.ask(&["PING"]), "PONG");
}
