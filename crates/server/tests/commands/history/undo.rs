//! `insic keys undo`.

use std::time::Duration;

use super::{insic, start};

#[test]
fn the_last_flush_is_undone_once_and_only_in_its_databases() {
    let (cluster, key, _archive) = start(1, "");
    let limits = serde_json::json!({"key_uuid": "shop", "limits": {"databases": 4, "cache_databases": [1]}});
    assert_eq!(cluster.admin(0, "POST", "/admin/limits/set", &limits.to_string()).status, 200);
    let mut redis = cluster.redis(0, &key, 0);
    let undo = |options: &[&str], code: i32, text: &str| {
        let (found, said) = insic(&cluster, &[&["keys", "undo", "shop"], options].concat());
        assert!(found == code && said.contains(text), "{found}: {said}");
    };
    undo(&[], 1, "no last flush");
    for value in ["apples", "pears"] {
        redis.pipeline(&[&format!("SET cart {value}"), "FLUSHALL"]);
        undo(&["--yes"], 0, "1 key came back");
        assert_eq!(redis.ask(&["GET", "cart"]), value);
    }
    redis.ask(&["DEL", "cart"]);
    undo(&[], 1, "is undone already");

    redis.pipeline(&["RPUSH jobs a", "SELECT 2", "MSET a 1 b 2", "FLUSHDB", "SET b new", "SELECT 0", "LPOP jobs"]);
    let plan = "1 key would come back\n  a  (database 2)\n1 key would keep what was written since\n  b  (database 2)";
    undo(&["--dry-run"], 0, plan);
    undo(&[], 0, "left as they are: 1 key");
    assert_eq!(redis.pipeline(&["DBSIZE", "SELECT 2", "MGET a b", "FLUSHDB"]), ["0", "OK", "[1 new]", "OK"]);

    // Flushes without a pause count as one.
    std::thread::park_timeout(Duration::from_millis(2_200));
    redis.pipeline(&["SELECT 1", "SET page cached", "FLUSHDB", "SELECT 2"]);
    undo(&[], 1, "only the Cache");
    assert_eq!(redis.ask(&["DBSIZE"]), "0");
}
