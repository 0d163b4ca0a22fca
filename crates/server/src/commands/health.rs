//! `insid health`: requests the local node's health check, for container images that have no HTTP client.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use anyhow::{Context, ensure};
use host::tls;

use super::{Failure, run::effective};
use crate::{
    cli::HealthArgs,
    config::{Config, Environment},
    server::addresses::{ADDRESSES_FILE, ListenAddresses},
};

const WAIT_MAX: Duration = Duration::from_secs(3);

/// Succeeds if the node is ready or, with `--live`, if it responds at all.
pub(crate) fn health(arguments: &HealthArgs, environment: &Environment) -> Result<(), Failure> {
    let config = effective(&arguments.config, environment, &[])?;
    let scheme = if config.public_tls_certificate.is_some() { "https" } else { "http" };
    let path = if arguments.live { api::path::LIVEZ } else { api::path::READYZ };
    let url = format!("{scheme}://{}{path}", address(&config)?);
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start a runtime")?;
    Ok(runtime.block_on(ask(&url))?)
}

async fn ask(url: &str) -> anyhow::Result<()> {
    tls::install_provider();
    // The certificate is for the node's public name, not for loopback. Skipping verification is safe, since the request
    // holds no secret.
    let client =
        reqwest::Client::builder().no_proxy().tls_danger_accept_invalid_certs(true).timeout(WAIT_MAX).build()?;
    let status = client.get(url).send().await.context("the node does not answer")?.status();
    ensure!(status.is_success(), "the node is not ready: {url} answers {status}");
    Ok(())
}

fn address(config: &Config) -> anyhow::Result<SocketAddr> {
    let mut address = config.public_address;
    if address.port() == 0 {
        let noted = std::fs::read(config.data_dir.join(ADDRESSES_FILE)).context("the node has not noted its port")?;
        address = serde_json::from_slice::<ListenAddresses>(&noted)?.public;
    }
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    Ok(address)
}
