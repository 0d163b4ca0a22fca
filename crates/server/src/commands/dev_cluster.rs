//! `insid dev --nodes N`: a cluster of real processes on one machine, for trying failover.
//!
//! ```text
//! DIR/cluster.json     every node's addresses: chosen once, so that a restarted node is found again
//! DIR/instance_secret  what the root key is derived from
//! DIR/root.key
//! DIR/node1/           a node's configuration and its data, and so on
//! ```
//!
//! 1. The first start creates node 1's data directory as the cluster's founder, and then writes `cluster.json`. Once
//!    that file exists, no directory is created as a founder again. A node whose directory is missing later joins as a
//!    new member, even node 1.
//! 2. [`Supervisor`] starts a process for each node, forwards their logs, and reports when one exits.
//! 3. SIGTERM or SIGINT shuts the nodes down cleanly, and a second signal kills them. SIGUSR1 restarts nodes that have
//!    exited.

mod directory;
mod process;
mod supervisor;
mod watch;

use std::path::Path;

use anyhow::{Context, bail, ensure};
use consensus::env::System;
use host::files::{self, write_durably};
use node::data_dir::DataDir;
use serde::{Deserialize, Serialize};

use self::{
    directory::{Cluster, node_dir},
    supervisor::Supervisor,
};
use super::{
    Failure,
    addresses::{NodeAddresses, one_after_another},
    init::{PRIVATE, PUBLIC},
    prepare_data_dir,
    shell::sentinel_settings,
};
use crate::{
    cli::DevArgs,
    config::{Config, Environment},
    secret::{self, InstanceSecret},
    server,
};

/// The file that marks a directory as a development cluster.
const CLUSTER_FILE: &str = "cluster.json";
/// The format version of [`CLUSTER_FILE`].
const FORMAT: u32 = 1;

/// The contents of `cluster.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Plan {
    format: u32,
    nodes: Vec<NodeAddresses>,
}

/// Runs the cluster until a signal stops it. `config` has the settings that all nodes take from the environment.
pub(crate) fn run(arguments: &DevArgs, config: &Config, environment: &Environment) -> Result<(), Failure> {
    let dir = std::path::absolute(&arguments.data_dir).context("cannot find the data directory")?;
    if DataDir::exists(&dir) {
        return Err(Failure::Usage(format!(
            "{} holds a single node, made by `insid dev` without --nodes: choose another directory with --data-dir",
            dir.display()
        )));
    }
    let given = InstanceSecret::of_environment(environment)?;
    prepare_data_dir(&dir)?;
    let lock = files::lock(&dir)?;
    let plan = plan(&dir, arguments)?;
    let secret = match given {
        Some(secret) => secret,
        None => InstanceSecret::read_or_make(&dir, &System::new())?,
    };
    let root_key = secret.root_key();
    write_durably(&dir, secret::ROOT_KEY_FILE, root_key.as_bytes())?;
    let for_clients = sentinel_settings(plan.nodes.iter().filter_map(|node| Some(node.sentinel?.to_string())), config);
    let cluster = Cluster {
        dir,
        nodes: plan.nodes,
        root_key,
        for_clients,
        shared_settings: super::history::settings(config),
        _lock: lock,
    };
    supervise(cluster, environment, arguments.log_level.as_deref())?;
    Ok(())
}

/// Refuses to start a single node in the directory of a development cluster.
pub(crate) fn refuse_cluster(dir: &Path) -> Result<(), Failure> {
    if !dir.join(CLUSTER_FILE).exists() {
        return Ok(());
    }
    let count = read_plan(dir)?.map_or(0, |plan| plan.nodes.len());
    Err(Failure::Usage(format!(
        "{} holds a cluster of {count} nodes: start it with --nodes {count}, or choose another directory with --data-dir",
        dir.display()
    )))
}

fn supervise(cluster: Cluster, environment: &Environment, log_level: Option<&str>) -> anyhow::Result<()> {
    let count = cluster.nodes.len();
    if count.is_multiple_of(2) {
        process::say(&format!(
            "{count} nodes go on when {} of them fail, as {} would: take an odd number, 3 to see failover",
            count / 2 - 1,
            count - 1
        ));
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start the runtime")?;
    runtime.block_on(Supervisor::new(cluster, environment, log_level).run())
}

/// Reads the nodes' addresses from `cluster.json`. On the first start, assigns them and creates the founder's
/// directory.
fn plan(dir: &Path, arguments: &DevArgs) -> Result<Plan, Failure> {
    let count = arguments.nodes;
    if let Some(plan) = read_plan(dir)? {
        check(&plan, dir, arguments)?;
        return Ok(plan);
    }
    let first = node_dir(dir, 1);
    let used = (1..=usize::from(count)).map(|number| node_dir(dir, number)).find(|node| {
        // An interrupted first start leaves node 1's directory unused, and it can be reused.
        DataDir::exists(node) && !(*node == first && DataDir::is_unfounded(node))
    });
    if let Some(used) = used {
        return Err(Failure::Usage(format!(
            "{} is a node's data directory, but {CLUSTER_FILE} above it is missing: restore it, or choose another \
             directory with --data-dir",
            used.display()
        )));
    }
    if arguments.sentinel.is_some() && arguments.resp.is_none() {
        return Err(Failure::Usage("--sentinel sends clients to the Redis ports: give --resp too".to_owned()));
    }
    let env = System::new();
    let (public, private) = (arguments.public.unwrap_or(PUBLIC), arguments.private.unwrap_or(PRIVATE));
    let plan = Plan {
        format: FORMAT,
        nodes: one_after_another(public, private, [arguments.resp, arguments.sentinel], count, &env)?,
    };
    if !DataDir::exists(&first) {
        server::create_data_dir(&first, &env)?;
    }
    let json = serde_json::to_vec_pretty(&plan).context("encoding the nodes' addresses")?;
    write_durably(dir, CLUSTER_FILE, &json)?;
    Ok(plan)
}

fn read_plan(dir: &Path) -> anyhow::Result<Option<Plan>> {
    let path = dir.join(CLUSTER_FILE);
    let shown = path.display();
    let json = match std::fs::read(&path) {
        Ok(json) => json,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("cannot read {shown}")),
    };
    let Ok(plan) = serde_json::from_slice::<Plan>(&json) else {
        bail!("{shown} is damaged, or another program's: restore it, or choose another directory with --data-dir")
    };
    ensure!(plan.format == FORMAT, "{shown} has format {}; this program reads format {FORMAT}", plan.format);
    ensure!(!plan.nodes.is_empty(), "{shown} names no node");
    Ok(Some(plan))
}

/// Refuses flags that contradict `cluster.json`: the number of nodes and their ports are fixed at the first start.
fn check(plan: &Plan, dir: &Path, arguments: &DevArgs) -> Result<(), Failure> {
    let found = plan.nodes.len();
    if usize::from(arguments.nodes) != found {
        return Err(Failure::Usage(format!(
            "{} holds a cluster of {found} nodes: start it with --nodes {found}, or choose another directory with \
             --data-dir",
            dir.display()
        )));
    }
    let first = &plan.nodes[0];
    for (flag, asked, kept) in [
        ("--public", arguments.public, Some(first.public)),
        ("--private", arguments.private, Some(first.private)),
        ("--resp", arguments.resp, first.resp),
        ("--sentinel", arguments.sentinel, first.sentinel),
    ] {
        if asked.is_some_and(|asked| Some(asked) != kept && (asked.port() != 0 || kept.is_none())) {
            let kept = kept.map_or_else(|| "no address for it".to_owned(), |kept| format!("the address {kept}"));
            return Err(Failure::Usage(format!(
                "the cluster in {} keeps {kept}: leave {flag} out, or choose another directory with --data-dir",
                dir.display()
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(dir: &Path, nodes: u16, public: Option<&str>) -> DevArgs {
        let public = public.map(|address| address.parse().unwrap());
        let private = Some("127.0.0.1:0".parse().unwrap());
        DevArgs {
            data_dir: dir.to_owned(),
            nodes,
            public,
            private,
            resp: None,
            sentinel: None,
            history: None,
            log_level: None,
        }
    }

    fn refusal<T: std::fmt::Debug>(result: Result<T, Failure>) -> String {
        result.unwrap_err().line()
    }

    #[test]
    fn addresses_are_chosen_once_and_only_the_first_start_may_found() {
        let dir = tempfile::tempdir().unwrap();
        let made = plan(dir.path(), &arguments(dir.path(), 3, Some("127.0.0.1:0"))).unwrap();
        assert!(DataDir::is_unfounded(&node_dir(dir.path(), 1)));
        assert!(!DataDir::exists(&node_dir(dir.path(), 2)));
        // When node 1's directory is lost, it is not recreated as a founder.
        std::fs::remove_dir_all(node_dir(dir.path(), 1)).unwrap();
        for public in [None, Some("127.0.0.1:0"), Some(made.nodes[0].public.to_string().as_str())] {
            assert_eq!(plan(dir.path(), &arguments(dir.path(), 3, public)).unwrap(), made);
        }
        assert!(!DataDir::exists(&node_dir(dir.path(), 1)));
    }

    #[test]
    fn a_first_start_that_was_cut_off_is_gone_on_with() {
        let dir = tempfile::tempdir().unwrap();
        server::create_data_dir(&node_dir(dir.path(), 1), &System::new()).unwrap();
        plan(dir.path(), &arguments(dir.path(), 3, Some("127.0.0.1:0"))).unwrap();
        // A directory that has founded a cluster is not reused when `cluster.json` is missing.
        DataDir::open(&node_dir(dir.path(), 1)).unwrap().consume_marker().unwrap();
        std::fs::remove_file(dir.path().join(CLUSTER_FILE)).unwrap();
        let said = refusal(plan(dir.path(), &arguments(dir.path(), 3, Some("127.0.0.1:0"))));
        assert!(said.contains("cluster.json above it is missing"), "{said}");
    }

    #[test]
    fn what_does_not_fit_the_directory_is_refused_with_the_reason() {
        let dir = tempfile::tempdir().unwrap();
        plan(dir.path(), &arguments(dir.path(), 3, Some("127.0.0.1:0"))).unwrap();
        let said = refusal(plan(dir.path(), &arguments(dir.path(), 5, None)));
        assert!(said.contains("holds a cluster of 3 nodes: start it with --nodes 3"), "{said}");
        let said = refusal(plan(dir.path(), &arguments(dir.path(), 3, Some("127.0.0.1:9"))));
        assert!(said.contains("leave --public out"), "{said}");
        let said = refusal(refuse_cluster(dir.path()));
        assert!(said.contains("holds a cluster of 3 nodes: start it with --nodes 3"), "{said}");
        std::fs::write(dir.path().join(CLUSTER_FILE), "{").unwrap();
        let said = refusal(plan(dir.path(), &arguments(dir.path(), 3, None)));
        assert!(said.contains("is damaged"), "{said}");
    }
}
