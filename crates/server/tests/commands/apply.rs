//! `insic apply` and its file, and the metrics for billing, against real nodes.

mod checks;
mod revoked;

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    process::{Child, Command, Stdio},
};

use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use crate::{
    harness::{cluster::Cluster, events, wait_for},
    migrate::Ran,
    tour::programs,
};

const MATCHES: &str = "The cluster matches the file.";
const APPLIED: &str = "The plan is applied.";

/// A cluster, and the working directory of `insic`.
struct Site(Cluster, TempDir);

impl Site {
    fn start(nodes: usize) -> Self {
        Self(Cluster::start(nodes), tempdir().unwrap())
    }

    fn spawn(&self, node: usize, arguments: &[&str]) -> Child {
        let mut command = Command::new(programs().join("insic"));
        command.args(arguments).current_dir(&self.1).env("INSIDB_API_KEY", &self.0.root_key);
        command
            .env("INSIDB_ADMIN_URL", format!("http://{}", self.0.nodes[node].private))
            .env("XDG_CONFIG_HOME", self.1.path());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    fn run(&self, arguments: &[&str]) -> Ran {
        Ran::of(self.spawn(0, arguments))
    }

    fn write(&self, file: impl AsRef<[u8]>) {
        fs::write(self.1.path().join("tenants.toml"), file).unwrap();
    }

    fn apply(&self, entries: &str, options: &[&str]) -> Ran {
        self.write(format!("owner = \"team\"\n{entries}"));
        self.run(&[&["apply", "tenants.toml", "--secrets", "secrets"], options].concat())
    }

    fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.run(&[&["--json"], arguments].concat()).is(0, "").1).unwrap()
    }

    fn names(&self) -> Vec<String> {
        let list = self.json(&["keys", "list"]);
        let mut names =
            Vec::from_iter(list.as_array().unwrap().iter().map(|it| it["key_name"].as_str().unwrap().to_owned()));
        names.sort();
        names
    }

    fn secret(&self, file: &str) -> String {
        fs::read_to_string(self.1.path().join(file)).unwrap().trim().to_owned()
    }

    /// A secret and its hash.
    fn new_secret(&self) -> [String; 2] {
        let made = self.json(&["keys", "secret"]);
        ["key", "secret_sha256"].map(|field| made[field].as_str().unwrap().to_owned())
    }

    fn set(&self, key: &str, name: &str) -> u16 {
        self.0.client(0, key).post("/vs", json!({"key": name, "value": "v"})).status
    }
}

#[test]
fn the_cluster_comes_to_match_the_file_and_its_listing_changes_nothing() {
    let site = Site::start(1);
    let full = r#"[tenants.shop]
name = "Shop \"1\"\n值"
for = "redis"
bytes_on_disk = "5GiB"
bytes_in_memory = 1_000
rate_per_second = 500
cache_when_full = "evict"
connections = 40
patience = "2500ms"
cache_databases = [3]
expires_at = 2099-12-31T01:00:00+01:00
write = ["jobs/", "config/"]
[tenants.shop.aliases."../worker"]
write = ["jobs/"]
"#;
    site.apply(full, &["--dry-run"]).is(0, "its secret goes to secrets/team/shop.key");
    assert!(site.names().is_empty() && !site.1.path().join("secrets").exists());
    site.apply(full, &[]).is(0, APPLIED);
    let (key, alias) = (site.secret("secrets/team/shop.key"), site.secret("secrets/team/shop.%2E%2E%2Fworker.key"));
    for (path, mode) in [("secrets", 0o700), ("secrets/team/shop.key", 0o600)] {
        assert_eq!(fs::metadata(site.1.path().join(path)).unwrap().permissions().mode() & 0o777, mode);
    }
    let shown = site.json(&["keys", "show", &key]);
    let limits = json!({"bytes_on_disk": 5_u64 << 30, "bytes_in_memory": 1_000, "rate_per_second_data_limit": 500,
        "cache_when_full": "evict", "connections": 40, "patience_ms": 2_500, "max_value_size": 16 << 20, "databases": 16,
        "cache_databases": [3]});
    assert_eq!((&shown["usage"]["max_limits"], &shown["expires_at"]), (&limits, &json!("2099-12-31T00:00:00Z")));
    assert_eq!([site.set(&key, "a"), site.set(&key, "config/a"), site.set(&alias, "config/a")], [403, 200, 403]);
    assert_eq!(site.apply(full, &[]).is(0, MATCHES).1, "");

    let listed =
        site.run(&["keys", "list", "--format", "toml"]).is(0, "[tenants.shop.aliases.\"../worker\"]").1.clone();
    assert!(!listed.contains("secret") && !listed.contains("insi_"), "{listed}");
    site.write(listed);
    site.run(&["apply", "tenants.toml", "--prune"]).is(0, MATCHES);

    let plain = "[tenants.shop]\n[tenants.shop.aliases.\"../worker\"]\nwrite = [\"config/\"]\n";
    site.apply(plain, &[]).is(0, "connections = 0 (was 40)");
    site.apply(plain, &[]).is(0, MATCHES);
    assert_eq!([site.set(&key, "a"), site.set(&alias, "config/a"), site.set(&alias, "jobs/a")], [200, 200, 403]);
    assert_eq!(site.names(), ["shop"]);
    let changes = Vec::from_iter(events(&site.0.log(0), "audit").iter().map(Value::to_string));
    for change in ["new alias \\\"../worker", "rights of alias \\\"../worker"] {
        assert_eq!(changes.iter().filter(|event| event.contains(change)).count(), 1, "{changes:?}");
    }
}

#[test]
fn a_new_tenant_is_durable_and_an_existing_one_keeps_its_stores() {
    let mut site = Site::start(1);
    let old = "[tenants.old]\n";
    site.apply(old, &[]).is(0, APPLIED);
    site.0.add_settings("new_key_cache_databases = []");
    site.0.stop(0);
    site.0.restart(0);
    site.apply(old, &[]).is(0, MATCHES);
    let all = "[tenants.old]\n[tenants.new]\n[tenants.more]\ndatabases = 4\n[tenants.cache]\ncache_databases = [1]\n";
    site.apply(all, &[]).is(0, APPLIED);
    site.apply(all, &[]).is(0, MATCHES);
    site.run(&["keys", "create", "plain"]).is(0, "");
    site.run(&["keys", "create", "wide", "--databases", "4"]).is(0, "");
    let in_cache = ["old", "cache", "new", "more", "plain", "wide"]
        .map(|name| site.json(&["keys", "show", name])["usage"]["max_limits"]["cache_databases"].take());
    assert_eq!(json!(in_cache), json!([null, [1], [], [], [], []]));
}

#[test]
fn runs_at_once_on_three_nodes_make_no_doubles_and_each_secret_is_kept_once() {
    let site = Site::start(3);
    let entries = (0..12).map(|number| format!("[tenants.t{number}]\n[tenants.t{number}.aliases.a]\n"));
    site.write(format!("owner = \"team\"\n{}", String::from_iter(entries)));
    let runs = ["one", "one", "two"].iter().enumerate();
    let runs = Vec::from_iter(runs.map(|(node, dir)| site.spawn(node, &["apply", "tenants.toml", "--secrets", dir])));
    for run in runs {
        Ran::of(run).is(0, "");
    }
    assert_eq!(site.names().len(), 12);
    site.run(&["apply", "tenants.toml"]).is(0, MATCHES);
    for file in (0..12).flat_map(|number| [format!("t{number}.key"), format!("t{number}.a.key")]) {
        let paths = ["one", "two"].map(|dir| format!("{dir}/team/{file}"));
        let kept = Vec::from_iter(paths.iter().filter(|path| site.1.path().join(path).exists()));
        assert_eq!(Vec::from_iter(kept.iter().map(|path| site.set(&site.secret(path), "k"))), [200], "{file}");
    }
}

#[test]
fn a_run_that_is_killed_loses_no_secret() {
    let site = Site::start(1);
    let entries = String::from_iter((0..40).map(|number| format!("[tenants.t{number}]\n")));
    site.write(format!("owner = \"team\"\n{entries}"));
    for number in [3, 14, 25] {
        let mut run = site.spawn(0, &["apply", "tenants.toml", "--secrets", "secrets"]);
        wait_for("a secret", || site.1.path().join(format!("secrets/team/t{number}.key")).exists().then_some(()));
        run.kill().unwrap();
        run.wait().unwrap();
    }
    site.apply(&entries, &[]).is(0, "");
    assert_eq!(site.names().len(), 40);
    (0..40).for_each(|number| assert_eq!(site.set(&site.secret(&format!("secrets/team/t{number}.key")), "k"), 200));
}

#[test]
fn a_tenant_is_adopted_only_by_its_uuid_and_pruned_only_by_its_owner() {
    let site = Site::start(1);
    let [(key, id), (_, twin)] = ["shop", "shop"].map(|name| site.0.create_key(0, name));
    site.0.client(0, &key).post("/alias/grant", json!({"name": "own", "read": [""]}));
    site.apply("[tenants.blog]\n[tenants.shop]\n", &[])
        .is(2, "tenants.toml:3: the name `shop` would be ambiguous")
        .is(2, &twin);
    site.apply("[tenants.a]\nuuid = \"11111111-1111-4111-8111-111111111111\"\n", &[]).is(2, "no tenant has the UUID");
    assert_eq!(site.names(), ["shop", "shop"]);
    let shop = format!("[tenants.shop]\nuuid = \"{id}\"\n");
    site.apply(&format!("{shop}[tenants.shop.aliases.worker]\n[tenants.blog]\n"), &[]).is(0, "adopt   shop");
    site.write("owner = \"other\"\n[tenants.wiki]\n");
    site.run(&["apply", "tenants.toml", "--secrets", "secrets", "--prune"]).is(0, APPLIED);
    site.run(&["keys", "list", "--format", "toml"]).is(2, "several owners: other, team");

    site.write(format!("owner = \"other\"\n{shop}"));
    site.run(&["apply", "tenants.toml"]).is(2, "takes a tenant from another owner");

    site.apply(&shop, &[]).is(0, "--prune deletes it");
    site.apply(&shop, &["--prune"]).is(2, "add --yes");
    assert_eq!(site.names(), ["blog", "shop", "shop", "wiki"]);
    let renamed = shop.replace("tenants.shop", "tenants.store");
    site.apply(&renamed, &["--prune", "--yes"]).is(0, "its label was team/shop");
    assert_eq!(site.names(), ["shop", "store", "wiki"]);
    assert_eq!([site.set(&key, "k"), site.set(&site.secret("secrets/team/shop.worker.key"), "k")], [200, 401]);
    assert_eq!(site.json(&["keys", "rights", "store"])["aliases"][0]["name"], "own");
}

#[test]
fn a_hash_counts_once_and_never_grants_another_key() {
    let site = Site::start(1);
    let ([key, hash], [alias, alias_hash]) = (site.new_secret(), site.new_secret());
    let file = format!(
        "[tenants.shop]\nsecret_sha256 = \"{hash}\"\n[tenants.shop.aliases.a]\nsecret_sha256 = \"{alias_hash}\"\n"
    );
    site.apply(&file, &[]).is(0, APPLIED);
    assert_eq!([site.set(&key, "k"), site.set(&alias, "k")], [200, 200]);
    assert!(!site.1.path().join("secrets").exists());
    site.run(&["keys", "rotate", "shop", "--grace", "0s", "--delete-aliases"]).is(0, "insi_");
    site.apply(&file, &[]).is(2, "tenants.toml:4: cannot create `shop alias a`: The secret with this hash is in use");
    assert_eq!([site.set(&key, "k"), site.set(&alias, "k")], [401, 401]);

    let operator = site.json(&["operators", "create", "ada", "--role", "admin"])["key"].as_str().unwrap().to_owned();
    for (secret, cause) in
        [(&*site.0.root_key, "in use"), (&operator, "in use"), (&site.0.create_key(0, "x").0, "in use"), ("", "empty")]
    {
        let hash =
            String::from_iter(<sha2::Sha256 as sha2::Digest>::digest(secret).iter().map(|byte| format!("{byte:02x}")));
        site.apply(&format!("[tenants.blog]\nsecret_sha256 = \"{hash}\"\n"), &[]).is(2, cause);
    }
    site.apply("[tenants.blog]\n", &[]).is(0, APPLIED);
    site.run(&["keys", "delete", "blog"]).is(0, "");
    site.apply("[tenants.blog]\n", &[]).is(2, "secrets/team/blog.key: move that file away");
}

#[test]
fn an_error_names_its_line_and_a_file_from_windows_is_none() {
    let site = Site::start(1);
    let secret = site.new_secret()[0].clone();
    for (entry, line, words) in [
        ("bytes_on_disc = 1", 4, "did you mean `bytes_on_disk`?"),
        ("bytes_on_disk = \"5 gigs\"", 4, "invalid `bytes_on_disk`"),
        ("connections = -1", 4, "0 or more"),
        ("patience = 5", 4, "with its unit"),
        ("cache_databases = [2]", 4, "numbers below 2"),
        ("read = \"jobs/\"", 4, "a list"),
        ("read = []", 3, "allow nothing"),
        ("expires_at = 2030-01-01", 4, "such as 2030-12-31T00:00:00Z"),
        ("name = “shop”", 4, "plain quotes"),
        ("[tenants.shop]", 4, "duplicate key"),
        ("[tenants.\"a b\"]", 4, "invalid label"),
        ("[tenants.shop.alias.a]", 4, "did you mean `aliases`?"),
        ("[tenants.shop.aliases.a]\nwrit = [\"a\"]", 5, "did you mean `write`?"),
        ("[tenant.blog]", 4, "did you mean `tenants`?"),
        (&format!("secret_sha256 = \"{secret}\""), 4, "never the secret itself"),
        (&format!("secret = {secret}"), 4, "must be TOML"),
    ] {
        let ran = site.apply(&format!("[tenants.good]\n[tenants.shop]\n{entry}\n"), &[]);
        assert!(!ran.is(2, &format!("tenants.toml:{line}: ")).is(2, words).2.contains(&secret));
    }
    site.write("");
    site.run(&["apply", "tenants.toml", "--prune", "--yes"]).is(2, "`owner` is missing");
    let file = "\u{feff}owner = \"team\"\r\n\r\n[tenants.shop]\r\nname = \"Müller\"\r\n";
    site.write(file);
    site.run(&["apply", "tenants.toml"]).is(2, "tenants.toml:3: the new entry needs a secret");
    assert!(site.names().is_empty());
    site.run(&["apply", "tenants.toml", "--secrets", "secrets"]).is(0, APPLIED);
    site.write(Vec::from_iter(file.encode_utf16().flat_map(u16::to_le_bytes)));
    site.run(&["apply", "tenants.toml"]).is(0, MATCHES);
    assert_eq!(site.names(), ["Müller"]);
}

#[test]
fn an_observer_gets_the_usage_of_every_tenant() {
    let site = Site::start(1);
    let tenants = Vec::from_iter((0..30).map(|number| site.0.create_key(0, &format!("t{number} \"\\\n"))));
    (0..3).for_each(|_| assert_eq!(site.set(&tenants[7].0, "key"), 200));
    let observer =
        site.json(&["operators", "create", "billing", "--role", "observer"])["key"].as_str().unwrap().to_owned();
    let get = |key: &str| crate::harness::Client::connect(site.0.nodes[0].private).key(key).get("/admin/metrics/usage");
    let page = get(&observer).text().to_owned();
    for (number, (_, id)) in tenants.iter().enumerate() {
        let labels = format!(r#"key_uuid="{id}",key_name="t{number} \"\\\n""#);
        let [requests, bytes] = if number == 7 { [3, 4] } else { [0, 0] };
        assert!(page.contains(&format!("insidb_usage_requests_total{{{labels}}} {requests}\n")), "{page}");
        assert!(page.contains(&format!("insidb_usage_stored_bytes{{{labels},store=\"vs\"}} {bytes}\n")), "{page}");
    }
    assert!([get("").status, get(&tenants[0].0).status].iter().all(|status| matches!(status, 401 | 403)));
}
