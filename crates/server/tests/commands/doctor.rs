//! `insic doctor` on real nodes. Each finding is planted, and mended by its remedy. The simulator's transcripts have those that take time or distance.

use std::{fs, net::TcpListener};

use serde_json::{Value, json};

use crate::{
    harness::{cluster::Cluster, skip, wait_for},
    minio::{Minio, SECRET, write_credentials},
    site::Site,
};

/// These depend on the machine that runs the test.
const OF_THE_MACHINE: &str = "disk_low,slow_syncs,long_round_trips,data_in_memory";
const OPENSSL: &str = r#"issue() {
  name=$1 days=$2; shift 2
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$name -keyout $name.key -out $name.crt -days $days "$@"
}
leaf() { issue tls $2 -CA $1.crt -CAkey $1.key -addext basicConstraints=CA:FALSE -addext subjectAltName=$3 -addext extendedKeyUsage=${4:-serverAuth}; }
"#;

/// One node, which is restarted for each change of its settings.
struct Node {
    site: Site,
    environment: String,
}

impl Node {
    fn start(settings: &str) -> Self {
        let mut node = Self { site: Site::new(), environment: String::new() };
        node.run("umask 077; head -c 32 /dev/urandom | base64 > secret");
        node.restart(settings);
        node
    }

    fn restart(&mut self, settings: &str) {
        self.site.kill_all();
        let base = "data_dir = 'data'\ninstance_secret_file = 'secret'\nprivate_address = '127.0.0.1:0'";
        fs::write(self.site.path("insid.toml"), format!("{base}\n{}\n", settings.replace("; ", "\n"))).unwrap();
        let at = self.site.serve(".", "127.0.0.1");
        self.environment = format!(
            "export INSIDB_URL=http://{} INSIDB_ADMIN_URL=http://{} INSIDB_API_KEY=$(insid root-key --config insid.toml)",
            at["public"], at["private"]
        );
    }

    fn try_run(&self, script: &str) -> (Option<i32>, String) {
        self.site.try_run(&format!("{OPENSSL}{}\n{script}", self.environment))
    }

    fn run(&self, script: &str) -> String {
        self.site.run(&format!("{OPENSSL}{}\n{script}", self.environment))
    }

    /// Waits until the report has each of these texts, or none.
    fn expect(&self, is_found: bool, texts: &[&str]) {
        wait_for(&format!("{texts:?} to be {is_found}"), || {
            let (_, said) = self.try_run("insic doctor");
            (said.contains("for production") && texts.iter().all(|text| said.contains(text) == is_found)).then_some(())
        });
    }
}

#[test]
fn secrets_backups_memory_and_a_held_upgrade_are_found_until_they_are_mended() {
    let (mut node, other_disk) = (Node::start("feature_level_max = 10"), tempfile::tempdir_in("/dev/shm").unwrap());
    node.expect(true, &["backups_missing (serious)", "single_voter (serious)", "feature level 10 of 11"]);
    assert!(node.site.text("data/node.json").contains("\"format\": 14"));

    node.run("mv secret long; echo guessable > secret; chmod o+r secret");
    node.restart("feature_level_max = 10; instance_secret_previous_file = 'long'; memory = '9000GiB'; preferred_leader = 'db9'; backup_every = '1d'; backup_directory = 'backups'");
    let planted = [
        "upgrade_unfinished",
        "secret_short",
        "secret_readable",
        "secret_left_over",
        "limits_beyond_memory",
        "preferred_leader_unknown",
        "backups_on_data_disk",
    ];
    node.expect(true, &planted);
    node.run("chmod o-r secret; openssl rand -base64 32 > secret");
    let mended = format!("memory = 'auto'; backup_every = '1d'; backup_directory = {:?}", other_disk.path());
    node.restart(&mended);
    node.expect(false, &[&planted[..], &["backups_missing"]].concat());
    node.restart(&format!("{mended}; feature_level_max = 10"));
    node.expect(true, &["upgrade_not_held"]);
    node.restart(&mended);

    let observer = node.run("insic operators create ada --role observer 2>/dev/null");
    let doctor = |options: &str| {
        node.try_run(&format!("insic --key {} doctor --ignore {OF_THE_MACHINE} {options}", observer.trim()))
    };
    let (Some(1), report) = doctor("--json") else { panic!("{:?}", doctor("")) };
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(
        json!([report["is_fit"], report["findings"][0]["name"], report["findings"][1]]),
        json!([false, "single_voter", null])
    );
    assert_eq!(["--ignore single_voter", "--ignore single_vote"].map(|options| doctor(options).0), [Some(0), Some(2)]);
    assert!(
        node.run("curl -s $INSIDB_ADMIN_URL/metrics")
            .contains(r#"insidb_findings{name="single_voter",severity="serious"} 1"#)
    );
}

#[test]
fn a_budget_admits_no_value_that_it_could_not_read() {
    let node = Node::start("memory = '192MiB'");
    node.run("insic keys create shop --for redis | grep -o 'insi_.*' > key");
    let redis = |command: String| node.try_run(&format!("insic --key $(cat key) redis {command}"));
    wait_for("a refusal", || (redis(format!("SETRANGE larger {} x", 5 << 20)).0 != Some(0)).then_some(()));
    node.run("head -c 5242880 /dev/zero | tr '\\0' v > value; export INSIDB_API_KEY=$(cat key); insic set k - < value; insic get k | cmp value");
    assert_eq!(redis("GET k".to_owned()).0, Some(0));
}

#[test]
fn a_lowered_budget_names_the_values_and_quotas_beyond_it() {
    let mut node = Node::start("memory = '512MiB'");
    node.run("insic keys create shop --for redis --cache-when-full evict | grep -o 'insi_.*' > key");
    node.run("insic --key $(cat key) redis SETRANGE report 5999999 x");
    let planted = ["`shop` has a value or member of 6000000 bytes", "`shop` cannot reach its quota"];
    node.expect(false, &planted);
    node.restart("memory = '128m'");
    node.expect(true, &planted);
    assert!(node.run("insic cluster status 2>&1").contains("limits: budget 128, "));
    assert!(node.run("insic --key $(cat key) redis INFO").contains("insidb_max_value_size:2097152"));
    assert!(
        node.run("curl -s $INSIDB_ADMIN_URL/metrics").contains(r#"insidb_memory_limit_bytes{limit="value"} 2097152"#)
    );
}

#[test]
fn the_budget_of_a_new_node_bounds_the_values_of_open_connections() {
    let mut cluster = Cluster::start(1);
    let (key, _) = cluster.create_key(0, "shop");
    cluster.admin(
        0,
        "POST",
        "/admin/limits/set",
        &json!({"api_key": key, "limits": {"max_value_size": 16 << 20}}).to_string(),
    );
    let mut redis = cluster.redis(0, &key, 0);
    let mut fits = || redis.pipeline(&["SETRANGE large 9000000 x", "DEL large"])[0].contains("9000001");
    assert!(fits());
    cluster.replace_settings("memory = '192MiB'");
    let small = cluster.reserve();
    cluster.restart(small);
    wait_for("a refusal", || (!fits()).then_some(()));
}

#[test]
fn an_old_backup_is_found_until_the_destination_works() {
    let node = Node::start("backup_every = '1s'; backup_directory = 'share/backups'");
    node.expect(false, &["backups_missing"]);
    node.run("until [ -f share ]; do rm -rf share && touch share; done");
    node.expect(true, &["backup_old", "backup_failed", "Not a directory"]);
    node.run("rm share");
    node.expect(false, &["backup_old", "backup_failed"]);
}

#[test]
fn an_identity_that_opens_no_backup_is_found_until_it_has_the_key() {
    let mut node = Node::start("");
    if node.try_run("age-keygen -o identity && age-keygen -o lost").0 != Some(0) {
        return skip("age-keygen is not installed");
    }
    node.restart(&format!(
        "backup_every = '1d'; backup_directory = 'backups'; backup_identity_file = 'identity'; backup_recipients = ['{}']",
        node.run("age-keygen -y lost").trim()
    ));
    node.expect(true, &["identity_unfit (serious)"]);
    node.run("cat lost >> identity");
    node.expect(false, &["identity_unfit"]);
}

#[test]
fn an_empty_cluster_is_told_of_the_backups_of_a_lost_one() {
    let settings = "backup_every = '1d'; backup_directory = 'backups'";
    let mut node = Node::start(settings);
    node.expect(false, &["backups_missing", "archive_unrestored"]);
    node.site.kill_all();
    node.run("rm -r data");
    node.restart(settings);
    node.expect(true, &["archive_unrestored (serious)"]);
    node.run("rm backups/insidb-*");
    node.expect(false, &["archive_unrestored"]);
}

#[test]
fn a_wrong_password_of_the_bucket_is_found_while_no_backup_is_due() {
    let mut node = Node::start("");
    let Some(minio) = Minio::start(&node.site.path(".")) else { return };
    minio.put("backups", &[]);
    let credentials = write_credentials(&node.site.path("."), "");
    let settings = format!(
        "backup_every = '365d'; backup_bucket = 's3://backups'; backup_endpoint = '{}'; backup_credentials_file = {credentials:?}",
        minio.url
    );
    node.restart(&settings);
    node.expect(false, &["backups_missing", "destination_unusable"]);
    node.run(&format!("sed -i 's|{SECRET}|mistyped|' credentials"));
    node.restart(&settings);
    node.expect(true, &["destination_unusable (serious)", "SignatureDoesNotMatch"]);
    write_credentials(&node.site.path("."), "");
    node.expect(false, &["destination_unusable"]);
}

#[test]
fn data_in_memory_and_keys_that_expire_soon_are_named() {
    let (mut node, memory) = (Node::start(""), tempfile::tempdir_in("/dev/shm").unwrap());
    node.site.kill_all();
    node.run(&format!("mv data {0} && ln -s {0}/data data", memory.path().display()));
    node.restart("");
    node.run("soon=$(date -u -d '2 days' +%FT%TZ); insic keys create shop --expires-at $soon; insic operators create ada --role admin --expires-at $soon");
    node.expect(true, &["data_in_memory (serious)", "tenant `shop` expires within 48 h", "operator `ada` expires"]);
    node.run("insic keys expiry shop never; insic operators delete ada");
    node.expect(false, &["key_expiring"]);
}

#[test]
fn quotas_and_volatile_queues_are_found_until_they_are_mended() {
    let node = Node::start("memory = '512MiB'");
    node.run("insic keys create large --bytes-on-disk 9000000GiB; insic keys create shop --cache-databases 1 --bytes-on-disk 10 --bytes-in-memory 1GiB | grep -o 'insi_.*' > key");
    node.run("export INSIDB_API_KEY=$(cat key); insic set k 12345678; insic cache set queue-length 1");
    let planted =
        ["quotas_beyond_disk", "quotas_beyond_cache", "`shop` uses 9 of its 10 bytes", "job queue in database 1"];
    node.expect(true, &planted[..3]);
    node.expect(false, &planted[3..]);
    node.run("insic --key $(cat key) --database 1 redis LPUSH bull:mail:wait 1");
    node.expect(true, &planted);
    node.run("insic --key $(cat key) --database 1 redis RPOP bull:mail:wait");
    node.run("for name in large shop; do insic limits set $name --bytes-on-disk 1MiB --bytes-in-memory 1MiB; done");
    node.expect(false, &planted);
}

#[test]
fn a_certificate_that_clients_would_refuse_replaces_no_good_one_and_is_named() {
    let mut node = Node::start("");
    let good = "leaf middle 300 DNS:db.test,DNS:proxy.test; cat middle.crt >> tls.crt";
    node.run(&format!("issue root 900; issue middle 600 -CA root.crt -CAkey root.key; issue brief 5 -CA root.crt -CAkey root.key; {good}"));
    let settings = "public_tls_certificate = 'tls.crt'; public_tls_key = 'tls.key'; resp_address = '127.0.0.1:0'; sentinel_address = '127.0.0.1:0'; resp_advertise = 'db.test:1'; sentinel_advertise = 'db.test:2'";
    node.restart(settings);
    let misnamed = "leaf root 300 DNS:other.test";
    for (renewal, is_taken, text) in [
        (misnamed, false, "is not valid for db.test"),
        ("issue tls 300 -addext subjectAltName=DNS:db.test", false, "CA:FALSE"),
        ("leaf root 300 DNS:db.test clientAuth", false, "is not for servers"),
        ("leaf middle 300 DNS:db.test; cat brief.crt >> tls.crt", false, "is not signed by"),
        ("leaf middle 300 DNS:db.test", true, "certificate_authority_changed"),
        ("leaf root 300 DNS:db.test", true, "certificate without proxy.test"),
        ("leaf brief 300 DNS:db.test; cat brief.crt >> tls.crt", true, "certificate_expiring"),
    ] {
        node.run(renewal);
        assert_eq!(node.try_run("insic reload").0 == Some(0), is_taken, "{renewal}");
        node.expect(true, &[text]);
        node.run(&format!("{good}; insic reload"));
        node.expect(false, &["certificate", "reload_failed"]);
    }
    node.run(misnamed);
    node.restart(settings);
    node.expect(true, &["certificate_refused (serious)"]);
    node.run(good);
    node.expect(false, &["certificate_refused"]);
}

#[test]
fn a_node_without_join_is_named_before_and_after_it_founds_a_second_cluster() {
    let mut cluster = Cluster::start(2);
    cluster.await_finding(1, "even_voters", true);
    let third = cluster.reserve();
    cluster.restart(third);
    cluster.await_whole();
    cluster.await_finding(1, "even_voters", false);
    cluster.await_finding(1, "would_found_cluster", true);
    cluster.stop(0);
    ["node_down", "would_found_cluster"].iter().for_each(|name| cluster.await_finding(1, name, true));
    cluster.wipe(0);
    cluster.spawn(0);
    cluster.await_ready(0);
    (0..2).for_each(|node| cluster.await_finding(node, "second_cluster", true));
    cluster.kill(0);
    cluster.wipe(0);
    cluster.restart(0);
    ["node_down", "would_found_cluster", "second_cluster"]
        .iter()
        .for_each(|name| cluster.await_finding(1, name, false));
}

#[test]
fn one_node_holds_the_level_and_the_formats_of_all() {
    let mut cluster = Cluster::start_with(3, "feature_level_max = 10");
    cluster.replace_settings("");
    for node in 0..3 {
        wait_for("the held level", || (cluster.status(0)["feature_level"] == 10).then_some(()));
        assert!(
            cluster
                .nodes
                .iter()
                .all(|it| fs::read_to_string(it.dir.join("node.json")).unwrap().contains("\"format\": 14"))
        );
        cluster.stop(node);
        cluster.restart(node);
        cluster.await_whole();
        cluster.await_finding(0, "settings_differ", node < 2);
    }
    cluster.await_finding(0, "upgrade_unfinished", false);
}

/// The steps of "Rebuild a lost site" in `docs/history.md`.
#[test]
fn a_new_site_and_a_rebuilt_one_have_no_finding() {
    let (mut site, archive) = (Site::new(), tempfile::tempdir_in("/dev/shm").unwrap());
    let settings =
        format!("memory = '512MiB'\n[backup]\nevery = '1d'\nhistory = '7d'\ndirectory = {:?}\n", archive.path());
    fs::write(site.path("site.toml"), settings).unwrap();
    let (hosts, restore) =
        ("127.0.0.1,127.0.0.2,127.0.0.3", format!("insid restore {:?} --config site.toml --data-dir", archive.path()));
    for name in ["lost", "new"] {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let said = site.run(&format!("insid init --data-dir {name} --settings site.toml --node {hosts} --peer-tls --certificate-for {hosts} --private 127.0.0.1:0 --peer-port {port}"));
        assert!(said.contains("cache_bytes_max: ") && said.contains("instead of 1024 MiB"), "{said}");
        if name == "new" {
            site.run(&format!("{restore} new/node1/data"));
        }
        let at = site.serve_cluster(name, &Vec::from_iter(hosts.split(',')));
        let insic = format!(
            "INSIDB_API_KEY=$(insid root-key --config {name}/node1/insid.toml) insic --ca {name}/node1/tls.crt --url https://{} --admin-url https://{}",
            at["public"], at["private"]
        );
        if name == "lost" {
            site.run(&format!(
                "{insic} keys create shop --bytes-on-disk 1MB | grep -o 'insi_.*' > key; {insic} --key $(cat key) set order paid"
            ));
        }
        wait_for("a content doctor", || {
            let (_, said) = site.try_run(&format!("{insic} doctor --ignore {OF_THE_MACHINE}"));
            said.contains("0 serious, 0 other").then_some(())
        });
        assert_eq!(site.run(&format!("{insic} --key $(cat key) get order")), "paid");
        let expected = if name == "lost" { "Restored 1 keys" } else { " (backups from 20" };
        wait_for(expected, || {
            site.try_run(&format!("rm -rf trial; {restore} trial")).1.contains(expected).then_some(())
        });
        site.kill_all();
    }
}

#[test]
fn a_limit_on_values_that_memory_lowers_gets_a_warning() {
    let node = Node::start("memory = '128MiB'");
    node.run("insic keys create shop");
    let set = |size: &str| node.run(&format!("insic limits set shop --max-value-size {size} 2>&1"));
    assert!(set("16MiB").contains("`memory` allows values of only 2"));
    assert!(!set("2MiB").contains("warning"));
}
