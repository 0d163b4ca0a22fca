//! Tests `insid init --from` by the steps of "Add a node" in `docs/clusters.md`, and the certificates of `insid init`.

use std::{fs, net::TcpListener, os::unix::fs::PermissionsExt, path::Path, process::Command};

use serde_json::Value;

use crate::{
    harness::{skip, wait_for},
    site::Site,
};

/// The `sh` blocks of the section "Add a node".
fn documented_steps() -> Vec<String> {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/clusters.md")).unwrap();
    let section = page.split_once("\n### Add a node\n").unwrap().1.split_once("\n### ").unwrap().0;
    section.split("```sh\n").skip(1).map(|block| block.split_once("```").unwrap().0.trim().to_owned()).collect()
}

#[test]
fn a_node_that_is_added_as_documented_is_like_the_others_and_one_that_differs_is_named() {
    // Each machine is an address on loopback.
    let (db1, db2, db4) = ("127.0.0.11", "127.0.0.12", "127.0.0.14");
    let port = TcpListener::bind((db1, 0)).unwrap().local_addr().unwrap().port();
    let mut site = Site::new();
    site.run(&format!(
        "insid init --data-dir cluster --node {db1} --node {db2} --peer-tls --certificate-for {db1},{db2},127.0.0.1 \
         --peer-port {port} --public 127.0.0.1:0 --private 127.0.0.1:0 --resp 127.0.0.1:0"
    ));
    let first = site.serve_cluster("cluster", &[db1, db2]);

    let [init, trust, start] = &documented_steps()[..] else { panic!("the steps have changed") };
    let said = site.run(&init.replace("db4", db4));
    assert!(said.contains(&format!("new self-signed certificate for {db4}, 127.0.0.1")), "{said}");
    for file in fs::read_dir(site.path("node4")).unwrap().map(Result::unwrap) {
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{file:?}");
        assert_ne!(file.file_name(), "peer-ca.key");
    }
    site.run("cp cluster/node1/tls.crt trusted.crt");
    site.run(trust);
    assert_eq!(start, "insid run --config node4/insid.toml");
    let new = site.serve("node4", db4);
    assert!(new["resp"].is_string(), "{new}");

    let insic = |node: &Value, command: &str| {
        let [public, private] = ["public", "private"].map(|listener| node[listener].as_str().unwrap());
        format!(
            "export INSIDB_API_KEY=$(insid root-key --config cluster/node1/insid.toml)
             insic --ca trusted.crt --url https://{public} --admin-url https://{private} {command}"
        )
    };
    site.run(&insic(&first, "set greeting hello"));
    assert_eq!(site.run(&insic(&new, "get greeting")).trim(), "hello");
    let status = site.run(&insic(&new, "cluster status --check"));
    assert!(status.contains(&format!("{db4}:{port}")) && !status.contains("unlike"), "{status}");

    let mut stopped = site.nodes.pop().unwrap();
    stopped.kill().unwrap();
    stopped.wait().unwrap();
    site.run("sed -i -E '/^(public_tls_|resp_address)/d' node4/insid.toml");
    site.serve("node4", db4);
    wait_for("the status to name the node", || {
        let (_, status) = site.try_run(&insic(&first, "cluster status"));
        let names =
            |what: &str| status.contains(&format!("at {db4}:{port} has no {what}, unlike 2 of the other nodes"));
        (names("TLS on its public listener") && names("Redis listener")).then_some(())
    });
}

#[test]
fn a_further_node_takes_the_settings_and_files_of_an_existing_one() {
    let site = Site::new();
    site.run(
        "insid init --data-dir cluster --node 10.0.0.1,10.0.0.2 --peer-port 9000 --resp 10.0.0.1:6380 --peer-tls \
           --certificate-for '*.db.example' 10.0.0.1
         cd cluster/node1
         echo former > previous
         sed -i -E 's/^(scans_max) = .*/\\1 = 7/; s/^(instance_secret_previous_file) = .*/\\1 = \"previous\"/
           s/^(backup_every) = .*/\\1 = \"1d\"/; s/^(backup_directory) = .*/\\1 = \"backups\"/' insid.toml",
    );
    let said = site.run("insid init --data-dir new --from cluster/node1/insid.toml --node n3.db.example");
    assert!(!said.contains("self-signed") && !said.contains("public_url"), "{said}");
    site.assert_settings(
        "new",
        &[
            "scans_max = 7",
            r#"data_dir = "data""#,
            r#"public_address = "0.0.0.0:8080""#,
            r#"private_address = "127.0.0.1:8081""#,
            r#"resp_address = "0.0.0.0:6380""#,
            r#"public_url = "https://n3.db.example:8080""#,
            r#"peer_advertise = "n3.db.example:9000""#,
            r#"join = ["10.0.0.1:9000", "10.0.0.2:9000", "n3.db.example:9000"]"#,
            r#"private_tls_certificate = "tls.crt""#,
            r#"backup_directory = "./backups""#,
        ],
    );
    assert_eq!(site.text("new/tls.crt"), site.text("cluster/node1/tls.crt"), "the wildcard covers the new node");
    assert_eq!(site.text("new/instance_secret_previous"), "former\n");
    // A certificate from the operator's own authority needs no key of a CA, and the directory needs no other file.
    site.run(
        "rm cluster/peer-ca.key
         insid init --data-dir own --from cluster/node1/insid.toml --node n3.db.example \
           --peer-certificate new/peer.crt --peer-key new/peer.key
         rm -r cluster new && mv own moved && insid check-config moved/insid.toml",
    );
}

#[test]
fn a_further_node_that_could_not_work_is_refused_and_leaves_no_files() {
    let site = Site::new();
    site.run(
        "insid init --data-dir tls --node db1,db2 --peer-tls
         insid init --data-dir other --node db1,db2 --peer-tls
         insid init --data-dir local --nodes 2
         insid init --data-dir single",
    );
    for (model, flags, reason) in [
        ("single", "--node db3", "set `peer_address`"),
        ("missing", "--node db3", "missing/insid.toml"),
        ("tls/node1", "--node db3,db4", "give --node once"),
        ("tls/node1", "--node db3:1", "without a port"),
        ("tls/node1", "--node db3 --certificate-for db3", "has no TLS for clients"),
        ("tls/node1", "--node db3 --peer-ca-key missing.key", "Give --peer-ca-key"),
        ("tls/node1", "--node db3 --peer-ca-key other/peer-ca.key", "is not the key of"),
        (
            "tls/node1",
            "--node db3 --peer-certificate tls/node2/peer.crt --peer-key tls/node2/peer.key",
            "will be refused",
        ),
        ("local/node1", "--node db3 --peer-ca-key tls/peer-ca.key", "has no peer TLS"),
        ("local/node1", "--node 127.0.0.1 --public 127.0.0.1:9000", "give --private, --peer-port"),
    ] {
        let (code, said) = site.try_run(&format!("insid init --data-dir new --from {model}/insid.toml {flags}"));
        assert!(code == Some(2) && said.contains(reason), "{flags}: {code:?} {said}");
        assert!(!site.path("new").exists(), "{flags}");
    }
    let (code, said) = site.try_run("insid init --data-dir tls/node2 --from tls/node1/insid.toml --node db3");
    assert!(code == Some(1) && said.contains("nothing was changed"), "{said}");
}

/// Python, Node.js and curl use OpenSSL, which finds a trusted certificate by its subject and tries only one.
#[test]
fn openssl_trusts_the_certificates_of_two_clusters_from_one_file() {
    if Command::new("openssl").arg("version").output().is_err() {
        return skip("openssl is not installed");
    }
    Site::new().run(
        "for name in west east; do insid init --data-dir $name --node db1,db2 --peer-tls --certificate-for db1; done
         cat west/node1/tls.crt east/node1/tls.crt > both.crt
         cat west/peer-ca.crt east/peer-ca.crt > both-ca.crt
         for name in west east; do
           openssl verify -x509_strict -CAfile both.crt -purpose sslserver -verify_hostname db1 $name/node1/tls.crt
           openssl verify -x509_strict -CAfile both-ca.crt $name/node1/peer.crt
         done",
    );
}
