//! `insid init --from`: configures a further node of a cluster after the model of an existing node.
//!
//! 1. The new node takes every setting of the model, with its own addresses and a `join` list that names the model.
//! 2. It gets copies of the secret and of the other files that the settings name, and certificates for its own name.
//! 3. The certificates are checked as by `insid check-config`. After a failure, no file is left behind.
//!
//! No data directory is made, so the node cannot found a cluster.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::anyhow;
use host::tls::pem;
use node::data_dir::{DataDir, identity::is_recovered, restore_target::CONFIG_FILE};

use super::{DATA_DIR, check_certificate_names, files::Output, host_and_port, listen_ip};
use crate::{
    certificates::{Certificates, peer_host},
    cli::InitArgs,
    commands::{
        Failure,
        certificates::{
            Authority, CERTIFICATE_FILE, KEY_FILE, PEER_CA_FILE, PEER_CA_KEY_FILE, PEER_CERTIFICATE_FILE,
            PEER_KEY_FILE, PRIVATE_FILES, Pair,
        },
        create_dir, for_owner,
        run::missing_secret,
        unusable,
    },
    config::{Config, Environment, file},
    secret::{self, SECRET_FILE},
};

/// The names by which a machine reaches itself. A new certificate keeps those that the model's certificate has.
const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Writes the node's files into `dir`, and returns the instructions for the operator. `from` is the model's
/// configuration file.
pub(super) fn init(
    dir: &Path,
    from: &Path,
    arguments: &InitArgs,
    environment: &Environment,
) -> Result<String, Failure> {
    let [host] = arguments.node.as_slice() else {
        return Err(Failure::Usage("--from configures one node: give --node once".to_owned()));
    };
    let model = file::read(from)?;
    let mut output = Output::default();
    let mut config = with_addresses(&model, from, host, arguments, &mut output)?;
    config.cluster_id = model.cluster_id.or(DataDir::cluster_id(&model.data_dir)?.filter(is_recovered));
    config.instance_secret_file = match (environment.get(secret::VARIABLE), &model.instance_secret_file) {
        (Some(secret), _) => output.add(SECRET_FILE, secret),
        (None, Some(path)) => output.copy(SECRET_FILE, Some(path))?,
        (None, None) => return Err(Failure::Usage(missing_secret(from))),
    };
    output.copy_shared(&mut config)?;
    // A directory beside the model's configuration becomes one beside the new configuration.
    if let Some(relative) = model.backup_directory.as_ref().and_then(|it| it.strip_prefix(file::directory(from)).ok()) {
        config.backup_directory = Some(Path::new(".").join(relative));
    }
    listener_tls(&mut config, host, &arguments.certificate_for, &mut output)?;
    peer_tls(&mut config, from, host, arguments, &mut output)?;
    super::settle(&mut config, arguments)?;
    output.add(CONFIG_FILE, config.to_file());

    let existed = dir.exists();
    if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(anyhow!("{} is not empty; nothing was changed", dir.display()).into());
    }
    let names = output.names();
    let write = || {
        create_dir(dir)?;
        output.write(dir).map_err(unusable)?;
        Ok(Certificates::check(&file::read(&dir.join(CONFIG_FILE))?)?)
    };
    for_owner(dir, &names, write).inspect_err(|_| {
        names.iter().for_each(|name| drop(fs::remove_file(dir.join(name))));
        if !existed {
            drop(fs::remove_dir(dir));
        }
    })?;
    let (shown, name) = (dir.display(), dir.file_name().unwrap_or_default().display());
    let notes =
        String::from_iter(output.notes.iter().flat_map(|note| ["\n", note, "\n"])) + &super::lowered_limits(&config);
    Ok(format!(
        "Wrote {shown}. Move the directory to its machine, and start the node there:\n\n  \
         {host}:  insid run --config {name}/{CONFIG_FILE}\n{notes}"
    ))
}

/// The model's settings, with the addresses of the new node.
fn with_addresses(
    model: &Config,
    from: &Path,
    host: &str,
    arguments: &InitArgs,
    output: &mut Output,
) -> Result<Config, Failure> {
    let (Some(model_peer), Some(model_host)) = (model.peer_address, peer_host(model)) else {
        return Err(Failure::Usage(format!(
            "{} configures a single node, which no other can join: set `peer_address` in it, and restart that node",
            from.display()
        )));
    };
    let listen = listen_ip(host)?;
    // Loopback and wildcard addresses are valid on every machine. Any other address is the model's own.
    let moved = |address: SocketAddr| match address.ip() {
        ip if ip.is_loopback() || ip.is_unspecified() => address,
        _ => SocketAddr::new(listen, address.port()),
    };
    let model_advertised =
        if model.peer_advertise.is_empty() { model_peer.to_string() } else { model.peer_advertise.clone() };
    let advertised_port = model_advertised.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    let advertised = host_and_port(host, arguments.peer_port.or(advertised_port).unwrap_or(model_peer.port()));
    let resp = arguments.resp.or(model.resp_address.map(moved));
    let sentinel = arguments.sentinel.or(model.sentinel_address.map(moved));
    // Behind NAT the model advertises another port than it listens on.
    let advertise = |address: Option<SocketAddr>, model_address, model_advertise| {
        let Some(address) = address else { return String::new() };
        match host::address::split(model_advertise).filter(|_| model_address == Some(address.port())) {
            Some((_, port)) => host_and_port(host, port),
            None if address.ip().is_unspecified() => host_and_port(host, address.port()),
            None => String::new(),
        }
    };
    let mut config = Config {
        data_dir: DATA_DIR.into(),
        public_address: arguments.public.unwrap_or(moved(model.public_address)),
        private_address: arguments.private.unwrap_or(moved(model.private_address)),
        resp_address: resp,
        resp_advertise: advertise(resp, model.resp_address.map(|it| it.port()), &model.resp_advertise),
        sentinel_address: sentinel,
        sentinel_advertise: advertise(sentinel, model.sentinel_address.map(|it| it.port()), &model.sentinel_advertise),
        peer_address: Some(SocketAddr::new(listen, arguments.peer_port.unwrap_or(model_peer.port()))),
        peer_advertise: advertised.clone(),
        founder: String::new(),
        ..model.clone()
    };
    for address in [model_advertised, advertised] {
        if !config.join.contains(&address) {
            config.join.push(address);
        }
    }
    if model.declaration().would_found {
        output.notes.push(format!(
            "Set `join = {:?}` in {} too. Otherwise that node founds a new cluster if it loses its data.",
            config.join,
            from.display()
        ));
    }
    if host == model_host || host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) {
        refuse_shared_ports(model, &config)?;
    }
    if !model.public_url.is_empty() {
        let url = |config: &Config, host| {
            let scheme = if config.public_tls_certificate.is_some() { "https" } else { "http" };
            format!("{scheme}://{}", host_and_port(host, config.public_address.port()))
        };
        config.public_url = url(&config, host);
        if model.public_url != url(model, &model_host) {
            let (own, other) = (&config.public_url, &model.public_url);
            output.notes.push(format!("Check `public_url`: it is {own}, and the existing node's is {other}."));
        }
    }
    Ok(config)
}

/// Refuses an address that the model uses on the same machine.
fn refuse_shared_ports(model: &Config, config: &Config) -> Result<(), Failure> {
    let addresses = |it: &Config| {
        [Some(it.public_address), Some(it.private_address), it.resp_address, it.sentinel_address, it.peer_address]
    };
    let is_taken = |own: &Option<SocketAddr>| own.is_some_and(|it| it.port() != 0) && addresses(model).contains(own);
    let flags = ["--public", "--private", "--resp", "--sentinel", "--peer-port"].into_iter().zip(addresses(config));
    let needed: Vec<&str> = flags.filter(|(_, own)| is_taken(own)).map(|(flag, _)| flag).collect();
    if needed.is_empty() {
        return Ok(());
    }
    Err(Failure::Usage(format!(
        "the new node is on the existing node's machine, and needs other ports: give {}",
        needed.join(", ")
    )))
}

/// Gives a certificate to each listener for clients on which the model has TLS. The model's certificate is copied if it
/// is valid for `host`, because clients trust it already.
fn listener_tls(config: &mut Config, host: &str, wanted: &[String], output: &mut Output) -> Result<(), Failure> {
    check_certificate_names(wanted)?;
    let listeners = [
        (&mut config.public_tls_certificate, &mut config.public_tls_key, [CERTIFICATE_FILE, KEY_FILE]),
        (&mut config.private_tls_certificate, &mut config.private_tls_key, PRIVATE_FILES),
    ];
    // The previous listener's certificate on the model, and the files that replace it.
    let mut previous: Option<(PathBuf, [&str; 2])> = None;
    for (certificate, key, own_files) in listeners {
        let Some(source) = certificate.take() else { continue };
        let shared_files = previous.take().filter(|(other, _)| *other == source).map(|(_, files)| files);
        let files @ [certificate_file, key_file] = shared_files.unwrap_or(own_files);
        if shared_files.is_none() {
            let chain = pem::certificates(&pem::read(&source).map_err(usage)?, &source).map_err(usage)?;
            let is_valid_for = |name: &&str| host::tls::is_valid_for(&chain[0], name);
            if wanted.is_empty() && is_valid_for(&host) {
                output.copy(certificate_file, Some(&source))?;
                output.copy(key_file, key.as_deref())?;
            } else {
                let local = LOOPBACK_NAMES.into_iter().filter(is_valid_for);
                let usual: Vec<String> = [host].into_iter().chain(local).map(str::to_owned).collect();
                let names = if wanted.is_empty() { &usual } else { wanted };
                let pair = Pair::self_signed(names)?;
                output.add(certificate_file, pair.certificate);
                output.add(key_file, pair.key);
                output.notes.push(format!(
                    "{certificate_file} is a new self-signed certificate for {}. Append it to the file that your \
                     clients trust,\nor replace it and {key_file} with a certificate from your own authority.",
                    names.join(", ")
                ));
            }
        }
        (*certificate, *key) = (Some(certificate_file.into()), Some(key_file.into()));
        previous = Some((source, files));
    }
    if previous.is_none() && !wanted.is_empty() {
        let reason = "the existing node has no TLS for clients, and all nodes should be alike: omit --certificate-for";
        return Err(Failure::Usage(reason.to_owned()));
    }
    Ok(())
}

/// Gives the node a peer certificate if the model has one: the operator's, or one that the cluster's CA signs.
fn peer_tls(
    config: &mut Config,
    from: &Path,
    host: &str,
    arguments: &InitArgs,
    output: &mut Output,
) -> Result<(), Failure> {
    let Some(ca) = config.peer_tls_ca.take() else {
        if arguments.peer_ca_key.is_some() || arguments.peer_certificate.is_some() {
            let reason = "the existing node has no peer TLS: omit --peer-ca-key, --peer-certificate and --peer-key";
            return Err(Failure::Usage(reason.to_owned()));
        }
        return Ok(());
    };
    config.peer_tls_ca = output.copy(PEER_CA_FILE, Some(&ca))?;
    if arguments.peer_certificate.is_some() {
        config.peer_tls_certificate = output.copy(PEER_CERTIFICATE_FILE, arguments.peer_certificate.as_deref())?;
        config.peer_tls_key = output.copy(PEER_KEY_FILE, arguments.peer_key.as_deref())?;
        return Ok(());
    }
    // `insid init` writes the key beside the nodes' directories.
    let model_dir = file::directory(from);
    let usual = model_dir.parent().unwrap_or(&model_dir).join(PEER_CA_KEY_FILE);
    let authority = Authority::open(&ca, arguments.peer_ca_key.as_deref().unwrap_or(&usual)).map_err(|error| {
        Failure::Usage(format!(
            "cannot issue the peer certificate: {error:#}. Give --peer-ca-key with the {PEER_CA_KEY_FILE} that `insid \
             init` wrote for this cluster, or --peer-certificate and --peer-key from your own authority"
        ))
    })?;
    let pair = authority.sign(&[host.to_owned()])?;
    config.peer_tls_certificate = output.add(PEER_CERTIFICATE_FILE, pair.certificate);
    config.peer_tls_key = output.add(PEER_KEY_FILE, pair.key);
    Ok(())
}

#[allow(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn usage(error: anyhow::Error) -> Failure {
    Failure::Usage(format!("{error:#}"))
}
