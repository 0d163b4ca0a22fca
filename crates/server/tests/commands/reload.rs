//! Tests reloading settings and certificates while nodes serve.

use std::{
    fs,
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
    thread,
};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use serde_json::json;
use tempfile::tempdir;

use crate::{
    configuration::output,
    harness::{Client, Server, cluster::Cluster, events, https, metric, wait_for},
};

const RELOAD: &str = "/admin/reload";
const SUCCESSFUL: &str = "insidb_last_reload_successful";

fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes `crt` and `key` into `dir`, and returns the certificate's expiry time.
fn issue(authority: &CertifiedIssuer<'_, KeyPair>, year: i32, dir: &Path) -> f64 {
    issue_with(authority, dir, |params| params.not_after = rcgen::date_time_ymd(year, 1, 1))
}

fn issue_with(authority: &CertifiedIssuer<'_, KeyPair>, dir: &Path, change: impl Fn(&mut CertificateParams)) -> f64 {
    let mut params = CertificateParams::new(["localhost", "127.0.0.1"].map(str::to_owned)).unwrap();
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    fs::write(dir.join("crt"), params.signed_by(&key, authority).unwrap().pem()).unwrap();
    fs::write(dir.join("key"), key.serialize_pem()).unwrap();
    params.not_after.unix_timestamp() as f64
}

/// Repeats `request` until `changes` returns. `changes` gets a function that waits for some more requests.
fn under_load(mut request: impl FnMut(), changes: impl FnOnce(&dyn Fn()) + Send) {
    let done = AtomicU64::new(0);
    let await_more = || {
        let enough = done.load(Ordering::Relaxed) + 20;
        wait_for("requests", || (done.load(Ordering::Relaxed) > enough).then_some(()));
    };
    thread::scope(|scope| {
        let changing = scope.spawn(|| changes(&await_more));
        while !changing.is_finished() {
            request();
            done.fetch_add(1, Ordering::Relaxed);
        }
    });
}

#[test]
fn a_listeners_certificate_is_replaced_under_load_without_a_failed_request() {
    let home = tempdir().unwrap();
    let [crt, key, both, newest] = ["crt", "key", "both", "newest"].map(|name| home.path().join(name));
    let (old, new) = (authority("old"), authority("new"));
    fs::write(&both, old.pem() + &new.pem()).unwrap();
    fs::write(&newest, new.pem()).unwrap();
    issue(&old, 2100, home.path());
    let settings =
        [("INSIDB_PUBLIC_TLS_CERTIFICATE", crt.to_str().unwrap()), ("INSIDB_PUBLIC_TLS_KEY", key.to_str().unwrap())];
    let server = Server::start_with(&home.path().join("data"), &[], &settings);
    let expiry = || metric(server.private, "insidb_certificate_expiry_timestamp_seconds{listener=\"public\"}");
    let ask = |trusted: &Path| assert!(https(server.public, trusted).contains("Give an API key"));
    under_load(
        || ask(&both),
        |await_more| {
            for year in 2101..2106 {
                let ends = issue(&old, year, home.path());
                assert_eq!((server.admin("POST", RELOAD, "").status, expiry()), (200, ends));
                await_more();
            }
            // A renewal that got halfway.
            fs::write(&key, KeyPair::generate().unwrap().serialize_pem()).unwrap();
            assert!(server.admin("POST", RELOAD, "").text().contains("do not fit together"));
            assert_eq!(metric(server.private, SUCCESSFUL), 0.0);
            await_more();
            let ends = issue(&new, 2110, home.path());
            wait_for("the node to notice by itself", || (expiry() == ends).then_some(()));
            await_more();
        },
    );
    ask(&newest);
    assert_eq!(metric(server.private, SUCCESSFUL), 1.0);
}

#[test]
fn the_nodes_change_their_authority_under_load_without_a_failed_write() {
    let home = tempdir().unwrap();
    let [crt, key, ca] = ["crt", "key", "ca"].map(|name| home.path().join(name));
    let (old, new) = (authority("old"), authority("new"));
    fs::write(&ca, old.pem()).unwrap();
    issue(&old, 2100, home.path());
    let settings = format!("peer_tls_certificate = {crt:?}\npeer_tls_key = {key:?}\npeer_tls_ca = {ca:?}");
    let mut cluster = Cluster::start_with(3, &settings);
    let follower = cluster.others(cluster.leader())[0];
    let mut client = cluster.root(follower);
    let write = || {
        let answer = client.post("/vs/bump", json!({"key": "n", "value": "1"}));
        assert_eq!(answer.status, 200, "{}", answer.text());
    };
    under_load(write, |await_more| {
        let reload_all = |status: u16| {
            for node in 0..3 {
                assert_eq!(cluster.admin(node, "POST", RELOAD, "").status, status);
                await_more();
            }
        };
        issue(&new, 2100, home.path());
        reload_all(400);
        issue(&old, 2100, home.path());
        fs::write(&ca, old.pem() + &new.pem()).unwrap();
        reload_all(200);
        issue(&new, 2100, home.path());
        reload_all(200);
        fs::write(&ca, new.pem()).unwrap();
        reload_all(200);
    });
    // This process has never known the old authority.
    cluster.kill(follower);
    cluster.restart(follower);
    cluster.await_whole();
}

#[test]
fn a_certificate_that_would_be_refused_is_named_at_the_check_and_at_a_reload() {
    type Flaw = fn(&mut CertificateParams);
    let (home, own) = (tempdir().unwrap(), authority("own"));
    let [public, peer] = ["public", "peer"].map(|listener| home.path().join(listener));
    let mut settings = format!("peer_tls_ca = {:?}\n", home.path().join("ca"));
    fs::write(home.path().join("ca"), own.pem()).unwrap();
    for (listener, dir) in [("public", &public), ("peer", &peer)] {
        fs::create_dir(dir).unwrap();
        issue(&own, 2100, dir);
        settings += &format!(
            "{listener}_tls_certificate = {:?}\n{listener}_tls_key = {:?}\n",
            dir.join("crt"),
            dir.join("key")
        );
    }
    let mut cluster = Cluster::start_with(1, &settings);
    let check = |cluster: &Cluster| output(&["check-config", cluster.config(0).to_str().unwrap()], &[]);
    assert_eq!(check(&cluster).0, Some(0));

    let expired: Flaw = |it| it.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let flaws: [(&Path, _, Flaw, &str); 7] = [
        (&public, &own, expired, "expired at 2020-01-01T00:00:00Z"),
        (&public, &own, |it| it.not_before = rcgen::date_time_ymd(2999, 1, 1), "not valid before 2999-01-01"),
        (&peer, &own, expired, "expired at 2020-01-01T00:00:00Z"),
        (&peer, &own, |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth], "serverAuth,clientAuth"),
        (&peer, &own, |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth], "serverAuth,clientAuth"),
        (&peer, &own, |it| it.subject_alt_names.truncate(1), "subjectAltName"),
        (&peer, &authority("foreign"), |_| (), "no authority in `peer_tls_ca`"),
    ];
    for (dir, authority, flaw, expected) in flaws {
        issue_with(authority, dir, flaw);
        let is_named = |said: &str| said.contains(dir.join("crt").to_str().unwrap()) && said.contains(expected);
        let ((code, _, said), reloaded) = (check(&cluster), cluster.admin(0, "POST", RELOAD, ""));
        assert!(code == Some(2) && is_named(&said), "{expected}: {said}");
        assert!(reloaded.status == 400 && is_named(reloaded.text()), "{expected}: {}", reloaded.text());
        issue(&own, 2100, dir);
    }

    // An expired certificate prevents neither a start nor a reload of other settings.
    cluster.stop(0);
    issue_with(&own, &public, expired);
    cluster.restart(0);
    let warning = wait_for("the warning", || events(&cluster.log(0), "a certificate in force is not valid").pop());
    assert!(warning["reason"].as_str().unwrap().contains("expired at 2020"), "{warning}");
    assert_eq!(cluster.admin(0, "POST", RELOAD, "").status, 200);
}

#[test]
fn a_reload_applies_what_it_can_and_names_the_rest() {
    let mut cluster = Cluster::start(1);
    cluster.stop(0);
    cluster.restart(0);
    let mut open = cluster.root(0);
    let mut configure = |settings: &str| {
        cluster.replace_settings(settings);
        cluster.configure(0);
        cluster.admin(0, "POST", RELOAD, "")
    };
    let refused = configure("permitted_ips = ['127.0.0.2']\nscans_max = 'many'");
    assert!(refused.status == 400 && refused.text().contains("`scans_max` must be"), "{}", refused.text());
    assert_eq!(open.get("/ping").status, 200);
    let done = configure("permitted_ips = ['127.0.0.2']\nscans_max = 2").json();
    assert_eq!([&done["applied"], &done["needs_restart"]], [&json!(["permitted_ips"]), &json!(["scans_max"])]);
    assert_eq!(open.get("/ping").status, 403);
    for probe in ["/livez", "/readyz"] {
        assert_eq!(Client::connect(cluster.nodes[0].public).get(probe).text(), "ok", "from every address");
    }

    // The operator is now locked out of the API, but can still reload with SIGHUP.
    cluster.replace_settings("scans_max = 2");
    cluster.configure(0);
    cluster.signal(0, "HUP");
    wait_for("the reload", || (open.get("/ping").status == 200).then_some(()));
    let warning = wait_for("the warning", || events(&cluster.log(0), "these changes need a restart").get(1).cloned());
    assert_eq!(warning["settings"], "scans_max");
}
