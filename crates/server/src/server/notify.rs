//! Reports the server's state to a service manager such as systemd, as sd_notify(3) specifies.

use std::{io, os::unix::net::UnixDatagram};

/// The socket that `NOTIFY_SOCKET` names, if it names one.
pub(crate) struct ServiceManager(pub(crate) Option<String>);

impl ServiceManager {
    /// Reports that the service has started. This includes a node that still waits for its cluster, since the other
    /// nodes may be started only after it.
    pub(super) fn started(&self, status: &str) {
        self.tell(&format!("READY=1\nSTATUS={status}"));
    }

    pub(super) fn stopping(&self) {
        self.tell("STOPPING=1\nSTATUS=stopping");
    }

    fn tell(&self, state: &str) {
        let Some(socket) = &self.0 else { return };
        if let Err(error) = send(socket, state) {
            tracing::warn!(%error, socket, "cannot tell the service manager");
        }
    }
}

fn send(socket: &str, state: &str) -> io::Result<()> {
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &platform::socket_address(socket)?).map(drop)
}
