//! A dry run and the import agree at each limit of a write.

use serde_json::{Value, json};

use super::Tenant;

fn list(key: &str, members: usize, member: &str) -> String {
    json!({"key": key, "type": "list", "members": vec![member; members]}).to_string() + "\n"
}

fn value(key: &str, bytes: usize) -> String {
    json!({"key": key, "value": "x".repeat(bytes)}).to_string() + "\n"
}

impl Tenant {
    /// Makes a dry run and then the import, and checks the exit code and some words of each.
    #[track_caller]
    fn foresees(&self, file: &str, dry: (i32, &str), real: (i32, &str)) {
        self.import(file, &["--dry-run"]).is(dry.0, dry.1);
        self.import(file, &[]).is(real.0, real.1);
    }
}

#[test]
fn the_limit_on_members_counts_existing_and_new_large_collections() {
    let tenant = Tenant::start();
    tenant.limit(json!({"bytes_on_disk": 500_000}));
    // 93 of these elements fit into a collection's head, and do not count.
    let file = list("most", 99_000, "1") + &list("small", 93, "1") + &list("large", 94, "1");
    tenant.foresees(&file, (0, "suffices"), (0, "3 keys imported"));
    tenant.foresees(&list("more", 907, "1"), (1, "100001 of 100000 members"), (3, "insic limits set"));
    // The members of an overwritten collection count until they are freed, which the import waits for.
    let file = list("large", 900, "1") + &list("large", 1, "1") + &list("more", 900, "1");
    tenant.import(&file, &[]).is(0, "3 keys imported; 2 were overwritten");
    let file = list("more", 1, "1") + &list("other", 1_000, "1");
    tenant.foresees(&file, (0, "suffices"), (0, "2 keys imported"));
}

#[test]
fn the_quota_holds_at_every_step() {
    let tenant = Tenant::start();
    tenant.limit(json!({"bytes_on_disk": 10_000}));
    tenant.import(value("old", 9_000), &[]).is(0, "");
    let many = String::from_iter((0..600).map(|key| value(&key.to_string(), 5)));
    tenant.foresees(&(many + &value("old", 1)), (1, "does not suffice"), (3, "insic limits set"));
    // A tenant above its quota may shrink.
    tenant.limit(json!({"bytes_on_disk": 100}));
    tenant.foresees(&value("old", 8_000), (0, "suffices"), (0, "1 keys imported"));
}

#[test]
fn rights_sizes_and_scores_are_foreseen() {
    let mut tenant = Tenant::start_with(&[("INSIDB_MAX_VALUE_SIZE", "2000")]);
    let long = |bytes| "x".repeat(bytes);
    let hash = |bytes| json!({"key": long(bytes), "type": "hash", "members": [[long(bytes), long(bytes)]]}).to_string();
    let too_large = (1, "larger than max_value_size");
    tenant.foresees(&value("a", 2_001), too_large, too_large);
    tenant.foresees(&hash(1_700), (0, "suffices"), (0, "1 keys imported"));
    tenant.foresees(&hash(1_900), (3, "three times max_value_size"), (3, "line 1"));
    tenant.foresees(&list(&long(1_100), 500, "1"), (0, "suffices"), (0, "1 keys imported"));
    tenant.foresees(&list(&long(1_200), 500, "1"), (3, "three times max_value_size"), (3, "line 1"));
    let stream = |fields| {
        let entry = |id| json!({"entry": {"id": id, "fields": vec![("a", long(1_500)); fields]}});
        json!({"key": "s", "type": "stream", "members": [entry("1-0"), entry("2-0")]}).to_string()
    };
    tenant.foresees(&stream(2), (0, "suffices"), (0, "1 keys imported"));
    tenant.foresees(&stream(3), (1, "too large a stream entry"), (1, "too large a stream entry"));
    let score = r#"{"key":"z","type":"zset","members":[["m","1e999"]]}"#;
    tenant.foresees(score, (2, "line 1"), (2, "line 1"));

    let rights = json!({"read": [""], "write": ["mine/"]});
    let alias: Value = tenant.server.client(&tenant.key).post("/alias/grant", rights).json();
    tenant.key = alias["alias"].as_str().unwrap().to_owned();
    tenant.foresees(&value("mine/a", 1), (0, "suffices"), (0, "1 keys imported"));
    tenant.foresees(&(value("mine/a", 1) + &value("theirs", 1)), (3, "line 2: NOPERM"), (3, "rights"));
}
