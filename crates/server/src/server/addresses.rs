//! Where the server listens: it opens the sockets, and writes down the addresses in use.

use std::{fs, io::ErrorKind, net::SocketAddr, path::Path};

use anyhow::Context;
use host::files;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpSocket};

use crate::config::ConfigError;

/// New connections that the system keeps until the node accepts them. After a fault all clients connect at once, and
/// one that finds no place tries again only after a second. The system has a bound of its own above this one,
/// `net.core.somaxconn`.
const BACKLOG: u32 = 4_096;
/// The file in the data directory that names the addresses in use.
pub(crate) const ADDRESSES_FILE: &str = "addresses.json";

/// The addresses in use.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ListenAddresses {
    /// The public listener's.
    pub(crate) public: SocketAddr,
    /// The private listener's.
    pub(crate) private: SocketAddr,
    /// The Redis listener's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resp: Option<SocketAddr>,
    /// The peers' listener's, as the other nodes call it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) peer: Option<String>,
}

/// Listens at the address that the setting names.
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
        setting => &format!("`{setting}`"),
    };
    let what = || format!("cannot listen on {address} ({set_by})");
    listen().map_err(|error| match error.kind() {
        // The machine has no such address, or the port is not for this user.
        ErrorKind::AddrNotAvailable | ErrorKind::PermissionDenied => {
            ConfigError { origin: String::new(), message: format!("{}: {error}", what()) }.into()
        }
        _ => anyhow::Error::new(error).context(what()),
    })
}

/// Writes down where the node listens. A full disk does not keep a node from serving. Then only the log has the
/// addresses, and the file of an earlier run is removed.
pub(crate) fn note_addresses(data_dir: &Path, addresses: &ListenAddresses) -> anyhow::Result<()> {
    let json = serde_json::to_vec(addresses).context("encoding the addresses")?;
    let written = files::write_durably(data_dir, ADDRESSES_FILE, &json);
    let is_full = |error: &anyhow::Error| {
        let kind = error.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
        matches!(kind, Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
    };
    match written {
        Err(error) if is_full(&error) => {
            tracing::warn!(%error, "disk full: the addresses are written down nowhere but here");
            for name in [ADDRESSES_FILE.to_owned(), format!("{ADDRESSES_FILE}.new")] {
                drop(fs::remove_file(data_dir.join(name)));
            }
            Ok(())
        }
        other => other,
    }
}
