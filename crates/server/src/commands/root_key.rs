//! `insid root-key`: prints the root key, which is derived from the instance secret.

use std::{
    io::Write,
    net::{Ipv4Addr, SocketAddr},
    os::unix::process::CommandExt,
    path::PathBuf,
    process::Command,
};

use anyhow::Context;
use serde_json::json;

use crate::{
    cli::RootKeyArgs,
    commands::{
        Failure,
        run::{effective, instance_secret},
    },
    config::{Config, Environment},
    password,
    server::addresses::{ADDRESSES_FILE, ListenAddresses},
};

/// Prints the root key, and nothing else, on standard output, or hands it to a command.
pub(crate) fn root_key(arguments: &RootKeyArgs, environment: &Environment) -> Result<(), Failure> {
    let config = effective(&arguments.config, environment, &[])?;
    let key = instance_secret(&config, &arguments.config, environment)?.root_key();
    if let [program, words @ ..] = &arguments.command[..] {
        let error = Command::new(program).args(words).env("INSIDB_API_KEY", key).exec();
        return Err(Failure::Usage(format!("cannot run {}: {error}", program.display())));
    }
    let line = if arguments.for_insic { for_insic(&config, environment, &key)? } else { key };
    std::io::stdout().write_all(format!("{line}\n").as_bytes()).context("cannot write to standard output")?;
    Ok(())
}

fn for_insic(config: &Config, environment: &Environment, root_key: &str) -> Result<String, Failure> {
    let url = |address: SocketAddr, certificate: &Option<PathBuf>| {
        let ip = if address.ip().is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { address.ip() };
        format!("{}://{}", if certificate.is_some() { "https" } else { "http" }, SocketAddr::new(ip, address.port()))
    };
    // The settings may leave the ports to the system.
    let noted =
        std::fs::read(config.data_dir.join(ADDRESSES_FILE)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let (public, private) =
        noted.map_or((config.public_address, config.private_address), |it: ListenAddresses| (it.public, it.private));
    let (url, admin_url) = (url(public, &config.public_tls_certificate), url(private, &config.private_tls_certificate));
    let password = password::read(environment)?.map(|given| given.password);
    let certificates = [&config.public_tls_certificate, &config.private_tls_certificate];
    let certificates = certificates.map(|path| path.as_ref().and_then(|path| path.to_str()));
    Ok(json!({"url": url, "admin_url": admin_url, "root_key": root_key, "password": password, "certificates": certificates}).to_string())
}
