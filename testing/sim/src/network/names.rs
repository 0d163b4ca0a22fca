//! The simulated name server. Each machine's name resolves to its own socket address.

use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use server::peer::names::Lookup;
use tokio::time::sleep;

use super::{Net, Place};

/// How the name server answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum NameService {
    #[default]
    Works,
    /// Each lookup takes seconds.
    IsSlow,
    Fails,
}

/// The names and addresses of all machines.
#[derive(Debug, Default)]
pub(super) struct Directory {
    service: NameService,
    names: BTreeMap<String, SocketAddr>,
    machines: BTreeMap<SocketAddr, Place>,
    /// The addresses that each machine has resolved. Its node saves them for its next start.
    found: BTreeMap<Place, BTreeMap<String, Vec<SocketAddr>>>,
    /// Socket addresses given out so far.
    given: u32,
}

impl Directory {
    pub(super) fn place_at(&self, addresses: &[SocketAddr]) -> Option<Place> {
        addresses.iter().find_map(|address| self.machines.get(address)).copied()
    }

    pub(super) fn has(&self, place: Place) -> bool {
        self.machines.values().any(|at| *at == place)
    }
}

/// The simulated name server, as one machine asks it.
#[derive(Debug)]
pub(super) struct NameServer {
    net: Net,
    place: Place,
}

impl NameServer {
    pub(super) fn new(net: &Net, place: Place) -> Self {
        Self { net: net.clone(), place }
    }
}

impl Lookup for NameServer {
    fn look_up(&self, name: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        let (net, place, name) = (self.net.clone(), self.place, name.to_owned());
        async move {
            let wait_ms = {
                let mut state = net.state();
                let (least, most) = match state.directory.service {
                    NameService::Works => (0, 3),
                    NameService::IsSlow => (1_500, 6_000),
                    NameService::Fails => (0, 5_000),
                };
                state.random.between(least, most)
            };
            sleep(Duration::from_millis(wait_ms)).await;
            let directory = &mut net.state().directory;
            if directory.service == NameService::Fails {
                return Err(io::Error::other("the name server does not answer"));
            }
            let unknown = || io::Error::new(io::ErrorKind::NotFound, "there is no such name");
            let found = vec![*directory.names.get(&name).ok_or_else(unknown)?];
            directory.found.entry(place).or_default().insert(name, found.clone());
            Ok(found)
        }
        .boxed()
    }
}

impl Net {
    /// Gives a machine a new socket address, and points `name` to it. The old address becomes unreachable.
    pub(crate) fn name(&self, name: &str, place: Place) {
        let directory = &mut self.state().directory;
        directory.machines.retain(|_, at| *at != place);
        directory.given += 1;
        let address = SocketAddr::from((Ipv4Addr::from_bits((10 << 24) + directory.given), 8082));
        directory.names.insert(name.to_owned(), address);
        directory.machines.insert(address, place);
    }

    /// Removes a name and the address that it resolved to.
    pub(crate) fn unname(&self, name: &str) {
        let directory = &mut self.state().directory;
        if let Some(address) = directory.names.remove(name) {
            directory.machines.remove(&address);
        }
    }

    /// The addresses that earlier processes on this machine resolved.
    pub(super) fn found_before(&self, place: Place) -> BTreeMap<String, Vec<SocketAddr>> {
        self.state().directory.found.get(&place).cloned().unwrap_or_default()
    }

    pub(crate) fn set_name_service(&self, service: NameService) {
        self.state().directory.service = service;
    }
}
