//! A node with `INSIDB_PASSWORD`. `deploy/checks/container.sh` runs the manual's snippets on the image.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
};

use serde_json::Value;

use crate::{harness::wait_for, site::Site};

const STRONG: &str = "0f9c41d7b2e85a36c0de";

fn site() -> Site {
    let site = Site::new();
    let settings =
        "data_dir = 'data'\nprivate_address = '127.0.0.1:0'\nresp_address = '127.0.0.1:0'\nslow_request_ms = 1";
    fs::write(site.path("insid.toml"), settings).unwrap();
    site
}

fn restart(site: &mut Site, variable: &'static str, value: &'static str) -> Value {
    site.kill_all();
    site.variables = vec![(variable, value)];
    site.serve(".", "127.0.0.1")
}

/// The replies to commands that are separated by semicolons.
fn redis(at: &Value, commands: &str) -> String {
    let (mut stream, mut replies) = (TcpStream::connect(at["resp"].as_str().unwrap()).unwrap(), String::new());
    stream.write_all(format!("{commands};QUIT;").replace(';', "\r\n").as_bytes()).unwrap();
    stream.read_to_string(&mut replies).unwrap();
    replies.replace("\r\n", " ")
}

#[test]
fn a_password_changes_and_returns_and_the_data_stays() {
    let mut site = site();
    fs::write(site.path("file"), format!("\u{feff}{STRONG}\r\n")).unwrap();
    let (weak, strong) =
        (("INSIDB_PASSWORD", "secret", ["secret", STRONG]), ("INSIDB_PASSWORD_FILE", "file", [STRONG, "secret"]));
    for (count, (variable, value, [right, wrong])) in (1..).zip([weak, strong, weak, weak]) {
        let at = restart(&mut site, variable, value);
        assert_eq!(redis(&at, &format!("AUTH default {right};SELECT 15;INCR n")), format!("+OK +OK :{count} +OK "));
        assert!(
            redis(&at, &format!("AUTH {wrong}")).starts_with("-WRONGPASS")
                && redis(&at, "GET n").starts_with("-NOAUTH")
        );
        assert_eq!(
            site.run(&format!("insic --url http://{} --key {right} --database 15 get n", at["public"])),
            count.to_string()
        );
        let (_, report) = site.try_run(&format!(
            "insid root-key --config insid.toml -- insic --admin-url http://{} doctor",
            at["private"]
        ));
        assert!(report.contains("single_voter") && report.contains("password_weak") == (right != STRONG), "{report}");
    }
}

#[test]
fn a_password_is_neither_stored_nor_shown_and_guesses_are_throttled() {
    let mut site = site();
    let at = restart(&mut site, "INSIDB_PASSWORD", STRONG);
    let slow = wait_for("a slow command", || {
        let replies = redis(&at, &format!("AUTH {STRONG};EVAL 'for i = 1, 1e6 do end' 0 x{STRONG};SLOWLOG GET"));
        replies.contains("1e6").then_some(replies)
    });
    assert!(slow.contains("x(redacted)") && !slow.contains(STRONG), "{slow}");
    site.run(&format!("curl -sH 'X-Request-Id: id-{STRONG}' http://{}/db/api/v1/ping", at["public"]));
    wait_for("the log", || site.text("..log").contains("id-(redacted)").then_some(()));
    assert_eq!(site.try_run(&format!("grep -rsl {STRONG} .")).1, "");

    // The guesses are forgotten every minute.
    wait_for("a refusal over both protocols", || {
        (0..20).for_each(|guess| drop(redis(&at, &format!("AUTH guess-{guess}"))));
        let http = site.run(&format!("curl -sH 'Authorization: {STRONG}' http://{}/db/api/v1/ping", at["public"]));
        [redis(&at, &format!("AUTH {STRONG}")), http]
            .iter()
            .all(|it| it.contains("Too many wrong passwords"))
            .then_some(())
    });
    site.run(&format!("insid root-key --config insid.toml -- insic --url http://{} set k v", at["public"]));
}

#[test]
fn an_unfit_password_is_refused_before_anything_is_written() {
    let site = site();
    for (variables, reason) in [
        ("INSIDB_PASSWORD=", "1 to 256"),
        ("INSIDB_PASSWORD='two words'", "no space"),
        ("INSIDB_PASSWORD=grün", "ASCII"),
        ("INSIDB_PASSWORD_FILE=absent", "INSIDB_PASSWORD_FILE"),
        ("INSIDB_PASSWORD=a INSIDB_PASSWORD_FILE=b", "remove one"),
        ("INSIDB_PASSWORD=a INSIDB_PEER_ADDRESS=127.0.0.1:0", "single node"),
        ("", "no instance secret"),
    ] {
        let (code, said) = site.try_run(&format!("{variables} insid run --config insid.toml --public 127.0.0.1:0"));
        assert!(code == Some(2) && said.contains(reason) && !site.path("data").exists(), "{variables}: {said}");
    }
}
