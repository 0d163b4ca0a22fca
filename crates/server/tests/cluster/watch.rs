//! Tests watchers while nodes fail.

use crate::harness::{cluster::Cluster, metric, wait_for, watcher::Watcher};

fn resume(cluster: &Cluster, number: usize, key: &str, store: &str, id: u64) -> Watcher {
    let (path, header) = (format!("{store}/watch"), format!("Last-Event-ID: {id}\r\n"));
    wait_for("a stream", || cluster.client(number, key).try_watch(&path, &header).ok()).1
}

/// Reads up to the change of `key`, and returns its id. A write that was retried may come twice, but no revision does.
fn read_up_to(watcher: &mut Watcher, mut id: u64, key: &str) -> Option<u64> {
    watcher.find_map(|event| {
        id += 1;
        assert_eq!((event.name(), event.id()), ("set", id), "{event:?}");
        (event.data()["key"] == key).then_some(id)
    })
}

#[test]
fn a_watcher_resumes_on_another_node_until_the_cache_is_lost() {
    let mut cluster = Cluster::start(3);
    let (key, _) = cluster.create_key(0, "tenant");
    let first = cluster.leader();
    let [second, third] = cluster.others(first)[..] else { unreachable!("there are three nodes") };
    let stores = ["/vs", "/cache"];
    let ids = stores.map(|store| {
        let mut watcher = cluster.client(first, &key).watch(&format!("{store}/watch"));
        let id = watcher.next_any().unwrap().id();
        wait_for("the other node to keep the history", || {
            cluster.set_until_done(second, &key, store, "early", "");
            let name = format!("insidb_watch_history_bytes{{store=\"{}\"}}", &store[1..]);
            (metric(cluster.nodes[second].private, &name) > 0.0).then_some(())
        });
        cluster.set_until_done(second, &key, store, "seen", "");
        let id = read_up_to(&mut watcher, id, "seen").unwrap();
        cluster.set_until_done(second, &key, store, "in flight", "");
        id
    });

    cluster.kill(first);
    for store in stores {
        cluster.set_until_done(third, &key, store, "meanwhile", "");
    }
    let [_, cache_id] = [0, 1].map(|at| {
        // A stream also ends if its node's lease lapses during the election.
        let read = || read_up_to(&mut resume(&cluster, second, &key, stores[at], ids[at]), ids[at], "meanwhile");
        wait_for("the missed changes", read)
    });

    let without_majority = resume(&cluster, second, &key, "/cache", cache_id);
    cluster.kill(third);
    // The stream ends with the lease of its node.
    without_majority.for_each(|event| assert_ne!(event.name(), "delete"));
    cluster.restart(first);
    cluster.set_until_done(second, &key, "/cache", "in the new generation", "");
    let told = wait_for("an event", || resume(&cluster, second, &key, "/cache", cache_id).next());
    assert_eq!(told.name(), "reset");
}
