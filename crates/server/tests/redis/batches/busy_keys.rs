//! Clients at all nodes increment one key. None fails or starves, and every increment counts once.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use serde_json::json;

use super::{
    ENDLESS, FOLLOWER, INCREMENT, LEADER, Round, applied_index, ask, elect, has_few_entries, in_one_round, start,
    start_led, tenant, undisturbed,
};
use crate::{client::meanwhile, harness::cluster::Cluster};

/// Clients go on until each has done so many increments.
const EACH: usize = 5;

/// A way to increment the key `n`.
#[derive(Clone, Copy)]
enum Way {
    Script,
    Transaction,
    Float,
    Pipeline,
    Plain,
    Http,
}

/// The ways that need the executor.
const IN_TURNS: [Way; 4] = [Way::Script, Way::Transaction, Way::Float, Way::Pipeline];

/// Writes the key. Returns its new value, if the write was an increment.
type Client = Box<dyn FnMut() -> Round<Option<usize>> + Send>;

impl Way {
    fn client(self, cluster: &Cluster, node: usize, key: &str, database: usize) -> Client {
        // The commands, and the position of the reply that has the new value.
        let (commands, at): (&[&str], usize) = match self {
            Self::Script => (&[INCREMENT], 0),
            Self::Transaction => (&["MULTI", "INCR n", "EXEC"], 2),
            Self::Float => (&["INCRBYFLOAT n 1"], 0),
            Self::Pipeline => (&["SET other 1", "PING", "INCR n", "GET n"], 2),
            Self::Plain => (&["INCR n"], 0),
            Self::Http => return http_client(cluster, node, key, database),
        };
        let mut redis = cluster.redis(node, key, database);
        Box::new(move || {
            let replies = ask(&mut redis, commands)?;
            Ok(Some(replies[at].trim_matches(['[', ']']).parse().expect(&replies[at])))
        })
    }
}

/// The Cache has no increment over HTTP, so its client changes the key's expiry.
fn http_client(cluster: &Cluster, node: usize, key: &str, database: usize) -> Client {
    let mut http = cluster.client(node, key);
    Box::new(move || {
        let answer = match database {
            0 => http.post("/vs/bump", json!({"key": "n", "value": "1"})),
            _ => http.post("/cache/touch", json!({"key": "n", "ttl_ms": 1_000_000})),
        };
        match (database, answer.status) {
            (0, 200) => Ok(Some(answer.json()["data"].as_str().unwrap().parse().unwrap())),
            (1, 200 | 404) => Ok(None),
            (_, 503) => Err(answer.text().to_owned()),
            (_, status) => panic!("{status}: {}", answer.text()),
        }
    })
}

/// Runs the clients until each has done [`EACH`] increments, so the fast ones keep competing with the slow ones. Checks
/// that they saw every count once, and returns the last.
fn count(clients: Vec<Client>) -> Round<usize> {
    /// Counts its client as unfinished until it is dropped, also by an error or a panic.
    struct Unfinished<'a>(&'a AtomicUsize);
    impl Drop for Unfinished<'_> {
        fn drop(&mut self) {
            self.0.fetch_sub(1, Ordering::SeqCst);
        }
    }
    let unfinished = AtomicUsize::new(clients.len());
    let run = |mut client: Client| {
        let own = Unfinished(&unfinished);
        let mut counts = (0..EACH).map(|_| client()).collect::<Round<Vec<_>>>()?;
        drop(own);
        while unfinished.load(Ordering::SeqCst) > 0 {
            counts.push(client()?);
        }
        Ok(counts)
    };
    let counts = thread::scope(|scope| {
        let threads: Vec<_> = clients.into_iter().map(|client| scope.spawn(|| run(client))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Round<Vec<_>>>()
    });
    let mut counts: Vec<usize> = counts?.into_iter().flatten().flatten().collect();
    counts.sort_unstable();
    assert_eq!(counts, (1..=counts.len()).collect::<Vec<_>>());
    Ok(counts.len())
}

/// Runs one client for each node, API key and way. Checks the counter, and returns its value.
fn count_at(cluster: &Cluster, nodes: &[usize], keys: &[String], ways: &[Way], database: usize) -> Round<usize> {
    let mut clients = Vec::new();
    for (node, key) in nodes.iter().flat_map(|node| keys.iter().map(move |key| (*node, key))) {
        clients.extend(ways.iter().map(|way| way.client(cluster, node, key, database)));
    }
    let total = count(clients)?;
    for node in nodes {
        assert_eq!(ask(&mut cluster.redis(*node, &keys[0], database), &["GET n"])?, [total.to_string()]);
    }
    Ok(total)
}

/// As [`count_at`]. Returns whether a log entry had at least three increments, on average.
fn count_in_few_entries(
    cluster: &Cluster,
    nodes: &[usize],
    keys: &[String],
    ways: &[Way],
    database: usize,
) -> Round<bool> {
    let index = applied_index(cluster, database);
    let total = count_at(cluster, nodes, keys, ways, database)?;
    Ok(has_few_entries(cluster, database, index, total / 3))
}

#[test]
fn commands_on_one_key_share_log_entries_from_all_nodes() {
    let cluster = start();
    for database in 0..2 {
        for way in IN_TURNS {
            in_one_round("few log entries", || {
                count_in_few_entries(&cluster, &[0, 1, 2], &[tenant(&cluster)], &[way; 8], database)
            });
        }
        in_one_round("few log entries", || {
            let mut owner = cluster.client(LEADER, &tenant(&cluster));
            let grant = |()| owner.post("/alias/grant", json!({"write": [""]})).json();
            let aliases = [(); 2].map(grant).map(|granted| granted["alias"].as_str().unwrap().to_owned());
            count_in_few_entries(&cluster, &[0, 1, 2], &aliases, &[IN_TURNS; 2].concat(), database)
        });
    }
}

#[test]
fn turns_and_plain_writes_to_one_key_do_not_starve_each_other() {
    let cluster = start();
    let ways = [IN_TURNS, [Way::Plain, Way::Plain, Way::Http, Way::Http]].concat();
    for database in 0..2 {
        undisturbed(|| count_at(&cluster, &[0, 1, 2], &[tenant(&cluster)], &ways, database));
    }
}

#[test]
fn blind_writes_of_many_clients_each_get_their_own_reply() {
    let cluster = start();
    let client = |key: &str, number: usize, database| -> Client {
        let mut redis = cluster.redis(number % 3, key, database);
        let own =
            ["SET # a NX", "SET # b NX", "INCR #", "DEL #", "DEL #"].map(|it| it.replace('#', &format!("own{number}")));
        Box::new(move || {
            let commands = Vec::from_iter(own.iter().map(String::as_str).chain(["INCR n"]));
            let replies = redis.pipeline(&commands);
            if replies.iter().any(|reply| reply.starts_with('-') && !reply.contains("not an integer")) {
                return Err(replies.join(", "));
            }
            assert!(replies[1] != "OK" && replies[2].contains("not an integer"), "{replies:?}");
            assert_eq!([&*replies[0], &replies[3], &replies[4]], ["OK", "1", "0"]);
            Ok(Some(replies[5].parse().unwrap()))
        })
    };
    for database in 0..2 {
        undisturbed(|| {
            let key = tenant(&cluster);
            count(Vec::from_iter((0..24).map(|number| client(&key, number, database))))
        });
    }
}

#[test]
fn a_leader_without_a_redis_listener_executes_the_commands_of_its_followers() {
    let mut cluster = start();
    cluster.stop(2);
    cluster.has_resp = false;
    cluster.restart(2);
    cluster.await_voters();
    elect(&cluster, 2);
    let ways = [IN_TURNS; 3].concat();
    for database in 0..2 {
        in_one_round("few log entries", || {
            count_in_few_entries(&cluster, &[0, 1], &[tenant(&cluster)], &ways, database)
        });
    }
}

#[test]
fn endless_scripts_do_not_make_the_commands_of_another_tenant_fail() {
    let cluster = start_led();
    let key = tenant(&cluster);
    let ended = AtomicUsize::new(0);
    let endless = |node| {
        let (mut redis, ended) = (cluster.redis(node, &key, 0), &ended);
        move || {
            let said = redis.pipeline(&[ENDLESS]).remove(0);
            assert!(said.starts_with('-'), "{said}");
            ended.fetch_add(1, Ordering::SeqCst);
        }
    };
    let round = || {
        // Both endless clients get a reply meanwhile, so these commands meet their scripts.
        let until = ended.load(Ordering::SeqCst) + 3;
        while ended.load(Ordering::SeqCst) < until {
            count_at(&cluster, &[LEADER, FOLLOWER], &[tenant(&cluster)], &IN_TURNS, 0)?;
        }
        Ok(())
    };
    meanwhile(endless(LEADER), || meanwhile(endless(FOLLOWER), || undisturbed(round)));
}
