//! A node with `INSIDB_PASSWORD`. `deploy/checks/life.sh` follows the manual on the image.

mod revoked;

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
};

use serde_json::Value;

use crate::{
    harness::{metric, wait_for},
    site::Site,
};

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

/// A busy machine may leave the slow hash no time, and then the node asks for another try.
fn is_wrong(at: &Value, password: &str) -> bool {
    let reply = || Some(redis(at, &format!("AUTH {password}"))).filter(|reply| !reply.contains("try again"));
    wait_for("a verdict", reply).starts_with("-WRONGPASS")
}

#[test]
fn a_password_changes_and_the_data_stays() {
    let mut site = site();
    fs::write(site.path("file"), format!("\u{feff}{STRONG}\r\n")).unwrap();
    let (weak, strong) =
        (("INSIDB_PASSWORD", "secret", ["secret", STRONG]), ("INSIDB_PASSWORD_FILE", "file", [STRONG, "secret"]));
    // The former password does not return with its variable.
    let former = (weak.0, weak.1, strong.2);
    for (count, (variable, value, [right, wrong])) in (1..).zip([weak, strong, former, strong]) {
        let at = restart(&mut site, variable, value);
        assert_eq!(redis(&at, &format!("AUTH default {right};SELECT 15;INCR n")), format!("+OK +OK :{count} +OK "));
        assert!(is_wrong(&at, wrong) && redis(&at, "GET n").starts_with("-NOAUTH"));
        assert_eq!(
            site.run(&format!("insic --url http://{} --key {right} --database 15 get n", at["public"])),
            count.to_string()
        );
        let (_, report) = site.try_run(&format!(
            "insid root-key --config insid.toml -- insic --admin-url http://{} doctor",
            at["private"]
        ));
        assert!(report.contains("single_voter") && report.contains("password_weak") == (value == weak.1), "{report}");
        assert_eq!(report.contains("variable_ignored"), count == 3, "{report}");
    }
}

#[test]
fn a_revoked_password_does_not_return_with_an_older_environment() {
    let mut site = site();
    restart(&mut site, "INSIDB_PASSWORD", "leaked");
    site.run("INSIDB_CONFIG=insid.toml insic keys rotate default --grace 0s");
    for variable in [STRONG, "leaked", "leaked", STRONG] {
        let at = restart(&mut site, "INSIDB_PASSWORD", variable);
        assert!(is_wrong(&at, "leaked") && !is_wrong(&at, STRONG), "{variable}");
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
        // A guess counts while it waits for the slow hash.
        let guess = |number| {
            TcpStream::connect(at["resp"].as_str().unwrap())?.write_all(format!("AUTH guess-{number}\r\n").as_bytes())
        };
        (0..20).try_for_each(guess).unwrap();
        let http = site.run(&format!("curl -sH 'Authorization: {STRONG}' http://{}/db/api/v1/ping", at["public"]));
        [redis(&at, &format!("AUTH {STRONG}")), http]
            .iter()
            .all(|it| it.contains("Too many wrong passwords"))
            .then_some(())
    });
    site.run(&format!("insid root-key --config insid.toml -- insic --url http://{} set k v", at["public"]));
}

#[test]
fn an_api_key_in_the_variable_keeps_its_meaning_and_a_history_that_was_off_misses_nothing() {
    let mut site = site();
    let insic = |site: &Site, words: &str| site.run(&format!("INSIDB_CONFIG=insid.toml insic {words}"));
    let await_undo = |site: &Site| {
        wait_for("an undo", || {
            site.try_run("INSIDB_CONFIG=insid.toml insic keys history default").1.contains("restorable").then_some(())
        });
    };
    let at = restart(&mut site, "INSIDB_PASSWORD", STRONG);
    await_undo(&site);
    let key = insic(&site, "keys create blog | grep -o 'insi_[^ ]*'").lines().next().unwrap().to_owned();
    let key: &str = key.leak();
    redis(&at, &format!("AUTH {key};SET owner blog;AUTH {STRONG};SET owner default"));
    site.kill_all();
    site.variables = vec![("INSIDB_PASSWORD", key), ("INSIDB_HISTORY", "off")];
    let at = site.serve(".", "127.0.0.1");
    wait_for("both tenants", || {
        let found = redis(&at, &format!("AUTH {key};GET owner;AUTH {STRONG};GET owner"));
        (found == "+OK $4 blog +OK $7 default +OK ").then_some(())
    });
    insic(&site, "keys rotate blog --grace 0s");
    site.kill_all();
    assert!(is_wrong(&site.serve(".", "127.0.0.1"), key));
    wait_for("the files to go", || site.run("find data/history -type f").is_empty().then_some(()));
    restart(&mut site, "INSIDB_PASSWORD", STRONG);
    await_undo(&site);
    assert!(!site.text("..log").contains("missing or damaged"), "{}", site.text("..log"));
}

#[test]
fn a_node_from_insid_init_has_the_defaults_of_a_password() {
    let mut site = Site::new();
    site.run("insid init --data-dir data --private 127.0.0.1:0 --resp 127.0.0.1:0");
    site.run("sed 's/^data_dir = .*/data_dir = \"data\"/; s|\"instance_secret\"|\"data/instance_secret\"|' data/insid.toml >insid.toml");
    let at = restart(&mut site, "INSIDB_PASSWORD", STRONG);
    let private = at["private"].as_str().unwrap().parse().unwrap();
    wait_for("a history that is counted", || {
        (metric(private, "insidb_volume_bytes{use=\"history\"}") > 0.0).then_some(())
    });
    let tenants = site.run("INSIDB_CONFIG=insid.toml insic keys list --json");
    assert!(tenants.replace(' ', "").contains(r#""auto_quotas":"both""#), "{tenants}");
}

#[test]
fn a_database_goes_into_the_cache_only_while_it_is_empty() {
    let mut site = site();
    for (in_cache, commands, replies, is_ignored) in [
        ("1", "SET durable 1;SELECT 1;SET cached 1", "+OK +OK +OK", false),
        ("all", "EXISTS durable;SELECT 1;EXISTS cached", ":1 +OK :0", true),
        ("2", "SELECT 1;SET durable 1;SELECT 2;SET cached 1", "+OK +OK +OK +OK", false),
        ("2", "SELECT 1;EXISTS durable;SELECT 2;EXISTS cached", "+OK :1 +OK :0", false),
    ] {
        site.kill_all();
        site.variables =
            vec![("INSIDB_PASSWORD", STRONG), ("INSIDB_CACHE_DATABASES", in_cache), ("INSIDB_EVICTION", "")];
        let at = site.serve(".", "127.0.0.1");
        assert_eq!(redis(&at, &format!("AUTH {STRONG};{commands}")), format!("+OK {replies} +OK "));
        // The log is buffered. Warnings about variables come before the line "listening".
        let log = wait_for("the log", || Some(site.text("..log")).filter(|log| log.contains(r#""listening""#)));
        assert!(log.contains("differs from its tenant's databases") == is_ignored, "{log}");
        assert!(log.contains("INSIDB_EVICTION is no setting") && !log.contains("redis connection"), "{log}");
    }
}

#[test]
fn a_variable_shows_the_tenant_a_redis_cluster_until_it_is_removed() {
    let mut site = site();
    for is_cluster in [true, false] {
        site.kill_all();
        site.variables = vec![("INSIDB_PASSWORD", STRONG)];
        site.variables.extend(is_cluster.then_some(("INSIDB_REDIS_CLUSTER", "true")));
        let replies = redis(&site.serve(".", "127.0.0.1"), &format!("AUTH {STRONG};CLUSTER KEYSLOT a"));
        assert!(replies.starts_with(if is_cluster { "+OK :15495" } else { "+OK -ERR unknown command" }), "{replies}");
    }
}

#[test]
fn insic_finds_its_nodes_credentials_and_sends_them_nowhere_else() {
    let mut site = site();
    restart(&mut site, "INSIDB_PASSWORD", STRONG);
    site.variables.push(("INSIDB_CONFIG", "insid.toml"));
    assert_eq!(site.run("insic set owner tenant; insic get owner"), "tenant");
    let said = site.run("insic keys create default");
    assert!(said.contains("has had the nodes to itself") && said.contains("is called default too"), "{said}");

    let other = crate::harness::scripted::Server::start([]);
    for command in [format!("--url {} get owner", other.url()), format!("--admin-url {} doctor", other.url())] {
        assert!(site.try_run(&format!("insic {command}")).0 == Some(2) && other.requests().is_empty(), "{command}");
    }
    site.variables =
        vec![("INSIDB_INSTANCE_SECRET", "0123456789abcdef0123456789abcdef0123"), ("INSIDB_CONFIG", "insid.toml")];
    assert_eq!(site.try_run("insic get owner").0, Some(2), "it has fallen back to the root key");
}

#[test]
fn insic_finds_its_node_behind_tls_despite_the_urls_of_the_image() {
    let mut site = site();
    let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    fs::write(site.path("tls.crt"), pair.cert.pem()).unwrap();
    fs::write(site.path("tls.key"), pair.signing_key.serialize_pem()).unwrap();
    let tls = ["public", "private"].map(|it| format!("\n{it}_tls_certificate = 'tls.crt'\n{it}_tls_key = 'tls.key'"));
    fs::write(site.path("insid.toml"), site.text("insid.toml") + &tls.concat()).unwrap();
    let at = restart(&mut site, "INSIDB_PASSWORD", STRONG);
    let urls = format!(
        "export INSIDB_CONFIG=insid.toml INSIDB_URL=http://{} INSIDB_ADMIN_URL=http://{}",
        at["public"], at["private"]
    );
    assert_eq!(site.run(&format!("{urls}; insic set owner tenant; insic get owner")), "tenant");
    assert!(site.run(&format!("{urls}; insic keys list")).contains("default"));
}

#[test]
fn a_mistyped_variable_is_named_before_the_missing_secret() {
    let (code, said) = site().try_run("INSIDB_PASWORD=secret insid run --config insid.toml");
    assert!(code == Some(2) && said.contains("the nearest is INSIDB_PASSWORD"), "{said}");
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
        ("INSIDB_PASSWORD='a\n'", "line end"),
        ("INSIDB_PASSWORD=a INSIDB_REDIS_CLUSTER=maybe", "`true` or `false`"),
        ("INSIDB_PASSWORD=a INSIDB_CACHE_DATABASES=16", "0 to 15"),
        ("INSIDB_PASSWORD=a INSIDB_HISTORY=soon", "as in 7d"),
        ("INSIDB_PASSWORD=a INSIDB_PEER_ADDRESS=127.0.0.1:0 INSIDB_JOIN=127.0.0.1:1", "INSIDB_INSTANCE_SECRET"),
        ("", "no instance secret"),
    ] {
        let (code, said) = site.try_run(&format!("{variables} insid run --config insid.toml --public 127.0.0.1:0"));
        assert!(code == Some(2) && said.contains(reason) && !site.path("data").exists(), "{variables}: {said}");
    }
}
