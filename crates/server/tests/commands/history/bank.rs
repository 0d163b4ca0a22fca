//! A bank whose transfers keep its sum, with an encrypted archive in S3's stand-in.

use std::{net::SocketAddr, time::Instant};

use serde_json::{Value, json};
use tempfile::tempdir;

use super::{identity, in_bucket, path_text, run, start_with, unix_ms};
use crate::{
    harness::{Client, Server, redis::meanwhile, wait_for},
    moto::Moto,
};

const ACCOUNTS: u64 = 10;
const OPENING: u64 = 1_000_000;
/// How far the time of an entry may be from the wall clock.
const MARGIN_MS: u64 = 1_000;

/// The number of transfers that a tenant has, after checking its sum.
fn transfers(mut client: Client) -> usize {
    let page =
        wait_for("the accounts", || Some(client.get("/vs/iterate?entries=true")).filter(|it| it.status == 200)).json();
    let number = |entry: &Value| entry["value"].as_str().unwrap().parse::<u64>().unwrap();
    let (count, accounts) = page["entries"].as_array().unwrap().split_last().unwrap();
    assert_eq!(accounts.iter().map(number).sum::<u64>(), ACCOUNTS * OPENING, "{page}");
    number(count) as usize
}

/// Makes the transfer with this number once, however often it is sent. Returns whether it is acknowledged.
fn transfer(node: SocketAddr, key: &str, number: usize) -> Option<()> {
    let bump = |key: String, by: i64| json!({"op": "bump", "key": key, "value": by.to_string()});
    let account = |factor: u64| (number as u64 * factor % ACCOUNTS).to_string();
    let body = json!({"writes": [bump(account(3), -7), bump(account(7), 7), bump("transfers".to_owned(), 1)]});
    let mut client = Client::try_connect(node).ok()?.key(key);
    let answer = client.try_request_with(
        "POST",
        "/vs/batch",
        &format!("Idempotency-Key: {number}\r\n"),
        body.to_string().as_bytes(),
    );
    (answer.ok()?.status == 200).then_some(())
}

fn pass_until(unix_ms_min: u64) {
    wait_for("time to pass", || (unix_ms() >= unix_ms_min).then_some(()));
}

#[test]
fn the_sum_holds_at_every_second_and_a_lost_site_loses_only_its_last_seconds() {
    let home = tempdir().unwrap();
    let Some((moto, (identity, recipients))) = Moto::start(home.path()).zip(identity(home.path())) else { return };
    let files = format!("backup_identity_file = {identity:?}\nbackup_ca_file = {:?}\n", moto.certificate);
    let settings = in_bucket(home.path(), &moto.url) + &recipients + &files;
    let (mut cluster, key) = start_with(3, &settings);
    (0..ACCOUNTS)
        .for_each(|account| cluster.set_until_done(0, &key, "/vs", &account.to_string(), &OPENING.to_string()));
    cluster.set_until_done(0, &key, "/vs", "transfers", "0");

    let (nodes, first_ms) =
        (Vec::from_iter(cluster.nodes.iter().map(|node| node.public)), unix_ms() / 1_000 * 1_000 + 2_000);
    let (mut acknowledged_ms, mut tries, mut copies) = (Vec::new(), 0, Vec::new());
    let work = || {
        tries += 1;
        acknowledged_ms.extend(transfer(nodes[tries % 3], &key, acknowledged_ms.len()).map(|()| unix_ms()));
        std::thread::park_timeout(std::time::Duration::from_millis(5));
    };
    let lost_ms = meanwhile(work, || {
        pass_until(first_ms + 3_000);
        let leader = cluster.leader();
        cluster.kill(leader);
        cluster.restart(leader);
        for at_ms in (0..10).map(|second| first_ms + second * 1_000) {
            pass_until(at_ms + MARGIN_MS);
            copies.push((at_ms, transfers(cluster.client(0, &cluster.copy_of("shop", &text::moment::show(at_ms))))));
        }
        pass_until(unix_ms() + 5_500);
        (0..3).for_each(|node| cluster.kill(node));
        unix_ms()
    });
    let until = |at_ms: u64| acknowledged_ms.partition_point(|ms| *ms <= at_ms);
    for (at_ms, count) in &copies {
        assert!(
            (until(at_ms - MARGIN_MS)..=until(at_ms + MARGIN_MS) + 1).contains(count),
            "{count} transfers at {at_ms}"
        );
    }

    let (config, began) = (home.path().join("lost.toml"), Instant::now());
    std::fs::write(&config, &settings).unwrap();
    let rebuild = |name: &str, more: &[&str]| {
        let dir = home.path().join(name);
        let arguments = ["restore", "s3://backups/db", "--config", path_text(&config), "--data-dir", path_text(&dir)];
        (run("insid", &[&arguments, more].concat(), &[]), dir)
    };
    let ((code, said), dir) = rebuild("end", &[]);
    assert_eq!(code, 0, "{said}");
    let count = transfers(Server::start(&dir).client(&key));
    let loss_ms = acknowledged_ms.get(count).map_or(0, |first_lost_ms| lost_ms.saturating_sub(*first_lost_ms));
    println!("lost the last {loss_ms} ms, and served again after {:?}", began.elapsed());
    assert!(count >= until(lost_ms - 10_000), "the last {loss_ms} ms are lost");

    // A cluster from the archive begins a line of its own in the same bucket.
    let ((code, said), dir) = rebuild("earlier", &["--at", &text::moment::show(copies[2].0)]);
    assert_eq!(code, 0, "{said}");
    let original = said.split_once(" of cluster ").unwrap().1.split_once(',').unwrap().0;
    let files_of_original = || moto.listing().matches(original).count();
    let (before, credentials) = (files_of_original(), home.path().join("credentials"));
    let successor = Server::start_with(
        &dir,
        &["--history", "1s"],
        &[
            ("INSIDB_BACKUP_BUCKET", "s3://backups/db"),
            ("INSIDB_BACKUP_ENDPOINT", &moto.url),
            ("INSIDB_BACKUP_CREDENTIALS_FILE", path_text(&credentials)),
            ("INSIDB_BACKUP_CA_FILE", path_text(&moto.certificate)),
            ("INSIDB_BACKUP_KEEP", "1"),
            ("NO_PROXY", "localhost"),
        ],
    );
    assert_eq!(transfers(successor.client(&key)), copies[2].1);
    wait_for("its own backup", || moto.listing().contains("Z.zst</Key>").then_some(()));
    let ((code, said), _) = rebuild("unclear", &[]);
    assert!(code == 2 && said.contains("give --cluster"), "{said}");
    assert_eq!((rebuild("chosen", &["--cluster", original]).0.0, files_of_original()), (0, before));
}
