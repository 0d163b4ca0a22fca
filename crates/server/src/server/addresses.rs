//! Binds the server's sockets, and records their addresses in the data directory.

use std::{fs, io::ErrorKind, net::SocketAddr, path::Path};

use anyhow::Context;
use host::files;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpSocket};

use crate::config::ConfigError;

/// The listen backlog. After a failure all clients reconnect at once, and a client whose SYN is dropped retries only
/// after a second. The kernel caps the value at `net.core.somaxconn`.
const BACKLOG: u32 = 4_096;
/// The file in the data directory that names the addresses in use.
pub(crate) const ADDRESSES_FILE: &str = "addresses.json";

/// The addresses in use.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ListenAddresses {
    /// The HTTP address for tenants.
    pub(crate) public: SocketAddr,
    /// The HTTP address for operators.
    pub(crate) private: SocketAddr,
    /// The address for Redis clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resp: Option<SocketAddr>,
    /// The address of its Sentinel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) sentinel: Option<SocketAddr>,
    /// The address at which the other nodes connect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) peer: Option<String>,
}

/// Binds a listener to `address`. Errors name `setting`.
pub(crate) fn bind(setting: &str, address: SocketAddr) -> anyhow::Result<TcpListener> {
    let listen = || {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    };
    let set_by = match setting {
        "public_address" => "`public_address`; `insid dev` takes --public",
        "private_address" => "`private_address`; `insid dev` takes --private",
        "resp_address" => "`resp_address`; `insid dev` takes --resp",
        "sentinel_address" => "`sentinel_address`; `insid dev` takes --sentinel",
        setting => &format!("`{setting}`"),
    };
    let what = || format!("cannot listen on {address} ({set_by})");
    listen().map_err(|error| match error.kind() {
        // A configuration error: the machine has no such address, or the port needs privileges.
        ErrorKind::AddrNotAvailable | ErrorKind::PermissionDenied => {
            ConfigError { origin: String::new(), message: format!("{}: {error}", what()) }.into()
        }
        _ => anyhow::Error::new(error).context(what()),
    })
}

/// Writes the addresses to [`ADDRESSES_FILE`]. On a full disk it removes the stale file and logs a warning instead, so
/// that the node still serves.
pub(crate) fn note_addresses(data_dir: &Path, addresses: &ListenAddresses) -> anyhow::Result<()> {
    let json = serde_json::to_vec(addresses).context("encoding the addresses")?;
    let written = files::write_durably(data_dir, ADDRESSES_FILE, &json);
    match written {
        Err(error) if error.downcast_ref().is_some_and(storage::fs::is_full) => {
            tracing::warn!(%error, "disk full: the addresses are written down nowhere but here");
            for name in [ADDRESSES_FILE.to_owned(), format!("{ADDRESSES_FILE}.new")] {
                drop(fs::remove_file(data_dir.join(name)));
            }
            Ok(())
        }
        other => other,
    }
}
