//! Moves between this release and 944e4c7, which has no streams. `just upgrade` runs this.

use std::path::Path;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use super::{Fault, Pair, SOURCE, TARGET, large_sorted_set};
use crate::harness::{cluster::Cluster, wait_for};

impl Pair {
    /// Sends one step to the first node of a cluster.
    fn step(&self, side: usize, mut body: Value) -> (u16, Value) {
        body["key_uuid"] = "shop".into();
        let answer = self.clusters[side].admin(0, "POST", "/admin/api/move", &body.to_string());
        (answer.status, serde_json::from_str(answer.text()).unwrap_or_default())
    }

    fn status(&self, side: usize, field: &str) -> String {
        self.step(side, json!({"step": "status"})).1[field].as_str().unwrap().to_owned()
    }

    fn restart_first_target(&mut self, program: &str) {
        let target = &mut self.clusters[TARGET];
        assert_eq!(target.stop(0), Some(0));
        target.program = program.into();
        target.restart(0);
        target.await_voters();
    }

    fn is_refused(&mut self, key: &str) {
        let (exit, printed) = self.carry("shop", &[], None);
        assert!(exit == Some(3) && printed.contains("Upgrade all nodes of the target"), "{printed}");
        assert_eq!(self.statuses(SOURCE, key), [200].into());
    }
}

#[test]
#[ignore = "needs the insid of the release before, in EARLIER_INSID: run `just upgrade`"]
fn a_tenant_moves_to_the_release_before_and_back_unless_it_has_a_stream() {
    let earlier = std::env::var("EARLIER_INSID").unwrap();
    let mut pair = Pair::of([Cluster::start(1), Cluster::start_by(3, Path::new(&earlier))]);
    let (key, id) = pair.clusters[SOURCE].create_key(0, "shop");
    let ask = |pair: &Pair, side, command| pair.client(side, &key).post("/redis/0", command).json()["result"].take();
    wait_for("the feature level", || ask(&pair, SOURCE, large_sorted_set()).as_u64());
    let scores = |pair: &Pair, side| ask(pair, side, json!(["ZRANGE", "top", 0, -1, "WITHSCORES"]));
    let before = scores(&pair, SOURCE);

    // The first stream comes when the copy is current, just before the freeze.
    pair.carry("shop", &[], Some((&["write"], Fault::KillCommand)));
    assert_eq!(ask(&pair, SOURCE, json!(["XADD", "jobs", "1-1", "a", 1])), "1-1");
    let (status, _) = pair.step(SOURCE, json!({"step": "freeze", "bookmark": pair.status(TARGET, "bookmark")}));
    assert_eq!((status, &*pair.status(SOURCE, "state")), (409, "leaving"));
    pair.is_refused(&key);

    // A half-upgraded target refuses the stream itself, if the source was told a wrong level.
    pair.restart_first_target(env!("CARGO_BIN_EXE_insid"));
    pair.carry("shop", &[], Some((&["leave"], Fault::KillCommand)));
    let mut bookmark = STANDARD.decode(pair.status(TARGET, "bookmark")).unwrap();
    assert_eq!(std::mem::replace(bookmark.last_mut().unwrap(), 7), 6);
    let (_, read) = pair.step(SOURCE, json!({"step": "read", "bookmark": STANDARD.encode(bookmark)}));
    assert_eq!(pair.step(TARGET, json!({"step": "write", "parcel": read["parcel"]})).0, 503);
    pair.is_refused(&key);
    pair.restart_first_target(&earlier);

    ask(&pair, SOURCE, json!(["DEL", "jobs"]));
    pair.succeed("shop", &[]);
    assert!(before == scores(&pair, TARGET));
    assert_eq!(pair.run(&["--profile", "source", "keys", "delete", "--if-moved", &id], None).0, Some(0));
    let (exit, printed) = pair.run(&["--profile", "target", "keys", "move", "shop", "--to", "source"], None);
    assert!(exit == Some(0) && before == scores(&pair, SOURCE), "{printed}");
}
