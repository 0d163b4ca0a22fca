//! `insid init`: writes configuration files, a secret and, if asked, certificates, ready to run.
//!
//! A single node's files go into `DIR` itself, and those of several nodes into `DIR/node1`, `DIR/node2` and so on. Each
//! directory is self-contained and uses relative paths, so it can be copied to the node's machine. Every configuration lists all
//! peers in `join`. On several machines, the first node founds the cluster once the others confirm that they are empty, so no copy
//! founds a second one. On one machine, its data directory is created at once, and the others are marked as joiners.
//!
//! If `insid restore` has already made the first node's data directory, that directory is kept.
//!
//! With `--from`, `further_node` configures one more node for an existing cluster.

mod files;
mod further_node;
mod template;

use std::{
    collections::BTreeSet,
    io::Write,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use consensus::env::System;
use host::files::{create_private_dir, write_durably};
use node::data_dir::{
    DataDir,
    restore_target::{CONFIG_FILE, founder_marker},
};

use self::files::Output;
use super::{
    Failure,
    addresses::one_after_another,
    certificates::{
        Authority, CERTIFICATE_FILE, KEY_FILE, PEER_CA_FILE, PEER_CA_KEY_FILE, PEER_CERTIFICATE_FILE, PEER_KEY_FILE,
        Pair,
    },
    create_dir, for_owner, history, prepare_data_dir,
    shell::{quoted, sentinel_settings},
};
use crate::{
    cli::InitArgs,
    config::{Config, Environment},
    password,
    secret::{self, InstanceSecret},
    server,
};

/// The data directory of a cluster's node, relative to its configuration file.
const DATA_DIR: &str = "data";
/// The files that `insid init` writes into a single node's data directory.
const NODE_FILES: [&str; 5] =
    [CONFIG_FILE, secret::SECRET_FILE, CERTIFICATE_FILE, KEY_FILE, password::history::DIRECTORY];
/// The most hosts that `--node` accepts.
const NODES_MAX: usize = 7;
/// The default port for connections between the nodes.
const PEER_PORT: u16 = 8082;
/// The default HTTP address for tenants.
pub(crate) const PUBLIC: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8080);
/// The default HTTP address for operators.
pub(crate) const PRIVATE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8081);

/// Creates the directory and its files. Fails without changes if it already holds a configuration.
pub(crate) fn init(arguments: &InitArgs, environment: &Environment) -> Result<(), Failure> {
    let dir = std::path::absolute(&arguments.data_dir).context("cannot find the data directory")?;
    let template = template::read(arguments)?;
    let said = match (&arguments.from, members(arguments)?) {
        (Some(from), _) => further_node::init(&dir, from, arguments, environment)?,
        (None, Some(members)) => init_cluster(&dir, arguments, &members, &template)?,
        (None, None) if arguments.peer_tls => {
            return Err(Failure::Usage("--peer-tls is for several nodes: give --nodes or --node too".to_owned()));
        }
        (None, None) => {
            for_owner(&dir, &[&NODE_FILES, &template.1.names()[..]].concat(), || init_node(&dir, arguments, &template))?
        }
    };
    std::io::stdout().write_all(said.as_bytes()).context("cannot write to standard output")?;
    Ok(())
}

fn init_node(dir: &Path, arguments: &InitArgs, (template, files): &(Config, Output)) -> Result<String, Failure> {
    let mut config = Config {
        data_dir: ".".into(),
        public_address: arguments.public.unwrap_or(PUBLIC),
        private_address: arguments.private.unwrap_or(PRIVATE),
        resp_address: arguments.resp,
        sentinel_address: arguments.sentinel,
        instance_secret_file: Some(secret::SECRET_FILE.into()),
        ..template.clone()
    };
    keep_history(&mut config, arguments, history::OWN_DIRECTORY.into())?;
    let names = &arguments.certificate_for;
    let listeners = listener_certificate(&mut config, names)?;
    settle(&mut config, arguments)?;
    let path = dir.join(CONFIG_FILE);
    refuse_existing(&path)?;
    prepare_data_dir(dir)?;
    // The node may be given a password.
    password::history::prepare(&Config { data_dir: dir.to_owned(), ..Config::default() })?;
    let env = System::new();
    if !DataDir::is_freshly_restored(dir) {
        server::create_data_dir(dir, &env)?;
    }
    files.write(dir)?;
    InstanceSecret::read_or_make(dir, &env)?;
    if let Some(pair) = listeners {
        pair.write(dir, CERTIFICATE_FILE, KEY_FILE)?;
    }
    write_durably(dir, CONFIG_FILE, config.to_file().as_bytes())?;
    let shown = path.display();
    let (path, clients) = (quoted(&path.to_string_lossy()), notes(&[&config]));
    Ok(format!("Wrote {shown}. Start the node with:\n\n  insid run --config {path}\n{clients}"))
}

/// Applies `--memory`, and checks the settings.
fn settle(config: &mut Config, arguments: &InitArgs) -> Result<(), Failure> {
    let flags = [("--memory", "memory", arguments.memory.clone())];
    config.apply_flags(&flags)?;
    Ok(config.settle(&Environment::default(), &flags)?)
}

/// Names the limits that `memory` lowers.
fn lowered_limits(config: &Config) -> String {
    let (lines, mib) = (config.lowered_limits().join("\n  "), config.budget() >> 20);
    if lines.is_empty() {
        lines
    } else {
        format!("\nWith {mib} MiB of memory, these limits are lower than usual:\n\n  {lines}\n")
    }
}

/// Applies `--history`. `own` is the directory of its archive on one machine.
fn keep_history(config: &mut Config, arguments: &InitArgs, own: PathBuf) -> Result<(), Failure> {
    if arguments.history.is_some()
        && arguments.node.len() > 1
        && arguments.backup_directory.is_none()
        && config.backup_every.is_none()
    {
        let advice = "give --backup-directory, or --settings with a bucket in its table [backup]";
        return Err(Failure::Usage(format!(
            "the history of several machines needs a destination that all share: {advice}"
        )));
    }
    if arguments.backup_directory.as_ref().is_some_and(|path| path.starts_with("s3:")) {
        return Err(Failure::Usage(
            "--backup-directory names a bucket: set `bucket` and `history` in the table [backup] instead".to_owned(),
        ));
    }
    let directory = arguments.backup_directory.as_deref().map(std::path::absolute).transpose();
    config.backup_directory = directory.context("cannot find the backup directory")?.or(config.backup_directory.take());
    history::turn_on(config, arguments.history, own);
    Ok(())
}

/// The addresses of one node of the new cluster.
struct Member {
    /// The node's host, or `None` for this machine.
    host: Option<String>,
    public: SocketAddr,
    private: SocketAddr,
    resp: Option<SocketAddr>,
    sentinel: Option<SocketAddr>,
    /// The address on which it listens for the other nodes.
    peer: SocketAddr,
    /// The address at which the other nodes connect to it, as `host:port`.
    advertised: String,
}

/// The nodes that `--nodes` or `--node` describes. `None` means a single node in `DIR` itself.
fn members(arguments: &InitArgs) -> Result<Option<Vec<Member>>, Failure> {
    let local = |count| -> Result<Vec<Member>, Failure> {
        let (public, private) = (arguments.public.unwrap_or(PUBLIC), arguments.private.unwrap_or(PRIVATE));
        let nodes = one_after_another(public, private, [arguments.resp, arguments.sentinel], count, &System::new())?;
        let member = |node: super::addresses::NodeAddresses| Member {
            host: None,
            public: node.public,
            private: node.private,
            resp: node.resp,
            sentinel: node.sentinel,
            peer: node.peer,
            advertised: node.peer.to_string(),
        };
        Ok(nodes.into_iter().map(member).collect())
    };
    match (arguments.nodes, arguments.node.as_slice()) {
        (None | Some(1), []) => Ok(None),
        (Some(count), _) => local(count).map(Some),
        (None, hosts) => remote(arguments, hosts).map(Some),
    }
}

fn is_name(host: &str) -> bool {
    !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_'))
}

/// The IP address on which the node of `--node HOST` listens. A host name may resolve to any interface, so the node then
/// listens on all of them.
fn listen_ip(host: &str) -> Result<IpAddr, Failure> {
    match host.parse() {
        Ok(address) => Ok(address),
        Err(_) if is_name(host) => Ok(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
        Err(_) => Err(Failure::Usage(format!("--node takes a host's name or address without a port, not `{host}`"))),
    }
}

/// `host:port`, with an IPv6 address in brackets.
fn host_and_port(host: &str, port: u16) -> String {
    host.parse().map_or_else(|_| format!("{host}:{port}"), |address| SocketAddr::new(address, port).to_string())
}

/// One node for each host, all with the same ports.
fn remote(arguments: &InitArgs, hosts: &[String]) -> Result<Vec<Member>, Failure> {
    if hosts.len() > NODES_MAX || hosts.iter().collect::<BTreeSet<_>>().len() < hosts.len() {
        return Err(Failure::Usage(format!("--node names each machine once, {NODES_MAX} at most")));
    }
    let member = |host: &String| {
        let (listen, peer_port) = (listen_ip(host)?, arguments.peer_port.unwrap_or(PEER_PORT));
        Ok(Member {
            host: Some(host.clone()),
            public: arguments.public.unwrap_or(SocketAddr::new(listen, PUBLIC.port())),
            private: arguments.private.unwrap_or(PRIVATE),
            resp: arguments.resp,
            sentinel: arguments.sentinel,
            peer: SocketAddr::new(listen, peer_port),
            advertised: host_and_port(host, peer_port),
        })
    };
    hosts.iter().map(member).collect()
}

fn init_cluster(
    dir: &Path,
    arguments: &InitArgs,
    members: &[Member],
    (template, files): &(Config, Output),
) -> Result<String, Failure> {
    let join: Vec<String> = members.iter().map(|member| member.advertised.clone()).collect();
    let first_data_dir = dir.join("node1").join(DATA_DIR);
    if DataDir::is_freshly_restored(dir) {
        return Err(Failure::Usage(format!(
            "{} holds restored data, which the nodes would not use; nothing was changed. For several nodes, restore into \
             DIR/node1/{DATA_DIR}, and run `insid init` with --data-dir DIR",
            dir.display()
        )));
    }
    let restored_cluster =
        if DataDir::is_freshly_restored(&first_data_dir) { DataDir::cluster_id(&first_data_dir)? } else { None };
    let mut nodes = Vec::new();
    let mut listeners = None;
    for (number, member) in (1..).zip(members) {
        let path = dir.join(format!("node{number}"));
        if number == 1 && restored_cluster.is_some() {
            refuse_existing(&path.join(CONFIG_FILE))?;
            refuse_existing(&path.join(secret::SECRET_FILE))?;
        } else {
            refuse_existing(&path)?;
        }
        let mut config = Config { cluster_id: restored_cluster, ..config(member, &join, arguments.peer_tls, template) };
        keep_history(&mut config, arguments, Path::new("..").join(history::OWN_DIRECTORY))?;
        // All nodes share the first certificate, since it lists all names.
        let made = listener_certificate(&mut config, &arguments.certificate_for)?;
        listeners = listeners.or(made);
        settle(&mut config, arguments)?;
        nodes.push((path, config));
    }
    let authority = if arguments.peer_tls { Some(Authority::make()?) } else { None };
    let env = System::new();
    create_dir(dir)?;
    if let Some(authority) = &authority {
        authority.write(dir)?;
    }
    let secret = InstanceSecret::make(&env);
    for ((path, config), member) in nodes.iter().zip(members) {
        create_private_dir(path)?;
        secret.write(path)?;
        // That includes the operator's own secret, if any.
        files.write(path)?;
        if let Some(pair) = &listeners {
            pair.write(path, CERTIFICATE_FILE, KEY_FILE)?;
        }
        if let Some(authority) = &authority {
            authority.write_certificate(path)?;
            authority.sign(&names(member))?.write(path, PEER_CERTIFICATE_FILE, PEER_KEY_FILE)?;
        }
        write_durably(path, CONFIG_FILE, config.to_file().as_bytes())?;
    }
    let mark = |path: &Path, marker: fn(&Path) -> PathBuf, role: &str| {
        let text = format!("this node {role}; its first start removes this file\n");
        write_durably(path, &marker(Path::new(DATA_DIR)).to_string_lossy(), text.as_bytes())
    };
    match (restored_cluster, &nodes[0]) {
        (Some(_), _) => {}
        (None, (path, _)) if members[0].host.is_some() => mark(path, founder_marker, "founds the cluster")?,
        (None, _) => {
            nodes[1..].iter().try_for_each(|(path, _)| mark(path, server::joiner_marker, "joins node1"))?;
            server::create_data_dir(&first_data_dir, &env)?;
        }
    }
    Ok(instructions(dir, members, &nodes, authority.is_some()))
}

fn config(member: &Member, join: &[String], peer_tls: bool, template: &Config) -> Config {
    let file = |name: &str| peer_tls.then(|| PathBuf::from(name));
    let scheme = if template.public_tls_certificate.is_some() { "https" } else { "http" };
    let url = |host: &String| format!("{scheme}://{}", host_and_port(host, member.public.port()));
    // A wildcard is no address for clients.
    let advertise = |address: Option<SocketAddr>| match (&member.host, address) {
        (Some(host), Some(address)) if address.ip().is_unspecified() => host_and_port(host, address.port()),
        _ => String::new(),
    };
    Config {
        data_dir: DATA_DIR.into(),
        public_address: member.public,
        private_address: member.private,
        resp_address: member.resp,
        resp_advertise: advertise(member.resp),
        sentinel_address: member.sentinel,
        sentinel_advertise: advertise(member.sentinel),
        public_url: member.host.as_ref().map_or_else(String::new, url),
        peer_address: Some(member.peer),
        peer_advertise: if member.host.is_some() { member.advertised.clone() } else { String::new() },
        join: join.to_vec(),
        peer_tls_certificate: file(PEER_CERTIFICATE_FILE),
        peer_tls_key: file(PEER_KEY_FILE),
        peer_tls_ca: file(PEER_CA_FILE),
        instance_secret_file: Some(secret::SECRET_FILE.into()),
        ..template.clone()
    }
}

/// The host names and IP addresses for a node's peer certificate.
fn names(member: &Member) -> Vec<String> {
    match &member.host {
        Some(host) => vec![host.clone()],
        None => vec![member.peer.ip().to_string(), "localhost".to_owned()],
    }
}

/// Generates a certificate for these names, and enables TLS in `config`. Does nothing if `names` is empty.
fn listener_certificate(config: &mut Config, names: &[String]) -> Result<Option<Pair>, Failure> {
    if names.is_empty() {
        return Ok(None);
    }
    check_certificate_names(names)?;
    check_sentinel_hosts(config, names)?;
    let (certificate, key) = (Some(PathBuf::from(CERTIFICATE_FILE)), Some(PathBuf::from(KEY_FILE)));
    (config.public_tls_certificate, config.public_tls_key) = (certificate.clone(), key.clone());
    (config.private_tls_certificate, config.private_tls_key) = (certificate, key);
    if let Some(rest) = config.public_url.strip_prefix("http://") {
        config.public_url = format!("https://{rest}");
    }
    Ok(Some(Pair::self_signed(names)?))
}

/// Clients check the certificate against the hosts that Sentinel tells them. A wildcard address gets a warning elsewhere.
fn check_sentinel_hosts(config: &Config, names: &[String]) -> Result<(), Failure> {
    let told = config.advertised(config.sentinel_address.and(config.resp_address), config.sentinel_address);
    for (host, _) in [&told.resp, &told.sentinel].into_iter().flatten().filter_map(|it| host::address::split(it)) {
        let pattern = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
        let is_named = names.iter().any(|name| name.eq_ignore_ascii_case(host) || Some(name) == pattern.as_ref());
        if !is_named && !host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
            return Err(Failure::Usage(format!("Sentinel sends clients to {host}: add that to --certificate-for")));
        }
    }
    Ok(())
}

fn check_certificate_names(names: &[String]) -> Result<(), Failure> {
    let is_good = |name: &str| name.parse::<IpAddr>().is_ok() || is_name(name.strip_prefix("*.").unwrap_or(name));
    if let Some(wrong) = names.iter().find(|name| !is_good(name)) {
        return Err(Failure::Usage(format!("--certificate-for takes hosts' names and addresses, not `{wrong}`")));
    }
    Ok(())
}

fn refuse_existing(path: &Path) -> anyhow::Result<()> {
    ensure!(!path.exists(), "{} exists already; nothing was changed", path.display());
    Ok(())
}

fn instructions(dir: &Path, members: &[Member], nodes: &[(PathBuf, Config)], has_authority: bool) -> String {
    let shown = dir.display();
    let mut said = format!("Wrote {} configurations below {shown}.", nodes.len());
    let are_remote = members.iter().any(|member| member.host.is_some());
    if are_remote {
        said += " Copy each directory to its machine, and start the nodes there,\nin any order:\n\n";
    } else {
        said += " Start the nodes, in any order:\n\n";
    }
    for ((path, _), member) in nodes.iter().zip(members) {
        let config = path.join(CONFIG_FILE);
        match (&member.host, path.file_name()) {
            (Some(host), Some(name)) => {
                let name = name.display();
                said += &format!("  {host}:  insid run --config {name}/{CONFIG_FILE}\n");
            }
            _ => said += &format!("  insid run --config {}\n", quoted(&config.to_string_lossy())),
        }
    }
    said += if nodes.iter().any(|(_, config)| config.cluster_id.is_some()) {
        "\nnode1 holds the restored data, and the other nodes copy it from there. Move its directory, do not copy it.\n"
    } else if are_remote {
        "\nThe cluster forms once all nodes run. Keep a copy of each directory, which sets its node up again after a lost disk.\n"
    } else {
        "\nnode1 founds the cluster at its first start.\n"
    };
    if has_authority {
        said +=
            &format!("{shown}/{PEER_CA_KEY_FILE} signs certificates for further nodes: keep it away from the nodes.\n");
    }
    said + &notes(&Vec::from_iter(nodes.iter().map(|(_, config)| config)))
}

/// The settings for a client of these nodes' Sentinels, and the first node's limits and warnings.
fn notes(nodes: &[&Config]) -> String {
    let sentinels = nodes.iter().filter_map(|node| node.advertised(None, node.sentinel_address).sentinel);
    let warnings = nodes[0].warnings().into_iter().map(|warning| format!("\nWarning: {warning}.\n"));
    sentinel_settings(sentinels, nodes[0]) + &lowered_limits(nodes[0]) + &String::from_iter(warnings)
}
