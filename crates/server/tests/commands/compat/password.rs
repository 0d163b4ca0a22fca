//! A node with `INSIDB_PASSWORD` and a budget keeps its password, its data and its limits. `record_password.py` stores it.

use serde_json::Value;

use super::{
    data::{unpack, until_served},
    requests::fits,
};
use crate::harness::{Server, redis::Redis};

#[test]
fn a_node_with_a_password_and_a_budget_opens_with_its_data_and_limits() {
    for file in super::files("password.json") {
        let stored: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        let [password, memory] = ["password", "memory"].map(|name| stored[name].as_str().unwrap());
        let dir = unpack(file.parent().unwrap(), "password.tar.gz");
        let server = Server::start_with(dir.path(), &[], &[("INSIDB_PASSWORD", password), ("INSIDB_MEMORY", memory)]);
        let limits = until_served(|| server.client(password).get("/limits")).json();
        assert!(fits(&stored["limits"], &limits), "{limits}");

        let mut redis = Redis::login(&server, password);
        let reads = ["GET greeting", "HGET hash a", "SELECT 15", "LRANGE list 0 -1"];
        assert_eq!(redis.pipeline(&reads), ["hello", "1", "OK", "[a b]"]);
        let largest = redis.ask(&["GET", "largest"]);
        assert_eq!(stored["largest_bytes"], largest.len());
        assert!(largest.bytes().all(|byte| byte == b'v'));
        assert_eq!(redis.ask(&["SET", "later", &largest]), "OK");
        assert_eq!(
            crate::harness::books::until_served(|| server.client("another-password").get("/limits")).status,
            401
        );
        let history = server.admin("POST", "/admin/history", r#"{"key_uuid":"default"}"#);
        assert!(history.status == 409 && limits["max_limits"]["auto_quotas"].is_null(), "{}", history.text());
    }
}
