//! A password that was revoked stays revoked, and none is stored without a salt.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use serde_json::Value;
use service::admission::{callers::hash_api_key, password::derive};

use super::{STRONG, is_wrong, redis, restart, site};
use crate::{harness::wait_for, site::Site};

const VARIABLE: &str = "INSIDB_PASSWORD";

fn insic(site: &Site, words: &str) -> String {
    site.run(&format!("INSIDB_CONFIG=insid.toml insic {words}"))
}

fn secret_in(printed: &str) -> String {
    printed.split_whitespace().find(|word| word.starts_with("insi_")).unwrap().to_owned()
}

fn alias(site: &Site, at: &Value, password: &str) -> String {
    secret_in(&site.run(&format!("insic --url http://{} --key {password} alias create", at["public"])))
}

/// Whether a backup of the node has the hash that this password has in every cluster.
fn is_unsalted(site: &Site, password: &str) -> bool {
    insic(site, "backup - >state.zst");
    let (state, hash) =
        (zstd::decode_all(&fs::read(site.path("state.zst")).unwrap()[..]).unwrap(), hash_api_key(&derive(password)));
    state.windows(hash.0.len()).any(|bytes| bytes == hash.0)
}

#[test]
fn a_restored_node_takes_its_own_password_unless_the_backup_knows_it_as_revoked() {
    let mut site = site();
    restart(&mut site, VARIABLE, "revoked");
    insic(&site, "keys rotate default --grace 0s");
    let at = restart(&mut site, VARIABLE, "leaked");
    let made = alias(&site, &at, "leaked");
    redis(&at, "AUTH leaked;SET order paid");
    insic(&site, "backup backup.zst");
    for (given, works) in [("leaked", true), (STRONG, true), ("revoked", false)] {
        site.kill_all();
        site.run("rm -r data; insid restore backup.zst --data-dir data");
        for start in 0..2 {
            let at = restart(&mut site, VARIABLE, given);
            assert_eq!(redis(&at, &format!("AUTH {given};GET order")).contains("paid"), works, "{given}");
            assert_eq!([is_wrong(&at, "leaked"), is_wrong(&at, &made)], [given != "leaked"; 2], "{given}");
            if !works && start == 0 {
                wait_for("the reason", || site.text("..log").contains("So neither works").then_some(()));
            }
        }
    }
    assert!(redis(&restart(&mut site, VARIABLE, "never-used"), "AUTH never-used;GET order").contains("paid"));
}

#[test]
fn a_new_password_ends_the_aliases_of_the_former_and_deleted_keys_are_no_guesses() {
    let mut site = site();
    let at = restart(&mut site, VARIABLE, "leaked");
    let made = alias(&site, &at, "leaked");
    assert!(!is_wrong(&restart(&mut site, VARIABLE, "leaked"), &made));
    let at = restart(&mut site, VARIABLE, STRONG);
    assert!(is_wrong(&at, &made) && !is_unsalted(&site, STRONG));

    // A guess counts while it waits for the slow hash.
    let waiting = Vec::from_iter((0..25).map(|number| {
        let mut stream = TcpStream::connect(at["resp"].as_str().unwrap()).unwrap();
        stream.write_all(format!("AUTH insi_{number:043}\r\n").as_bytes()).unwrap();
        stream
    }));
    let mut reply = String::new();
    BufReader::new(waiting.last().unwrap()).read_line(&mut reply).unwrap();
    assert!(reply.starts_with('-') && !reply.contains("Too many wrong passwords"), "{reply}");
    assert_eq!(redis(&at, &format!("AUTH {STRONG}")), "+OK +OK ");
}

#[test]
fn a_password_of_level_10_gets_a_salt_and_one_that_was_revoked_there_stays_revoked() {
    let mut site = site();
    for password in ["revoked", STRONG] {
        site.kill_all();
        site.variables = vec![(VARIABLE, password), ("INSIDB_FEATURE_LEVEL_MAX", "10")];
        site.serve(".", "127.0.0.1");
        if password == "revoked" {
            insic(&site, "keys rotate default --grace 0s");
        }
    }
    assert!(is_unsalted(&site, STRONG));
    let unsalted = site.text("data/password.json");
    assert!(!is_wrong(&restart(&mut site, VARIABLE, STRONG), STRONG));
    assert!(!is_unsalted(&site, STRONG) && site.text("data/password.json") != unsalted);
    let at = restart(&mut site, VARIABLE, "revoked");
    assert!(is_wrong(&at, "revoked") && !is_wrong(&at, STRONG));
}
