//! Says what a cluster is made of, before it starts.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::{Cluster, SECRET, root_key};
use crate::{names::Names, network::Network};

/// A cluster that does not exist yet. [`Cluster::plan`] begins one.
#[must_use]
pub struct Plan {
    count: usize,
    settings: String,
    program: Option<PathBuf>,
    secret: String,
    dir: Option<PathBuf>,
    stored: Option<TempDir>,
    namespaces: Vec<String>,
    has_names: bool,
    has_resp: bool,
    has_founder: bool,
}

impl Cluster {
    /// So many nodes of this build, on loopback and in a temporary directory, unless the plan is changed.
    pub fn plan(count: usize) -> Plan {
        Plan {
            count,
            settings: String::new(),
            program: None,
            secret: SECRET.to_owned(),
            dir: None,
            stored: None,
            namespaces: Vec::new(),
            has_names: false,
            has_resp: true,
            has_founder: false,
        }
    }
}

impl Plan {
    /// Further settings for all nodes.
    pub fn settings(self, settings: &str) -> Self {
        Self { settings: settings.to_owned(), ..self }
    }

    /// Another build's `insid`.
    pub fn program(self, program: &Path) -> Self {
        Self { program: Some(program.to_owned()), ..self }
    }

    /// An earlier release's `insid`. It gets no Redis listener, because early releases do not know the setting.
    pub fn earlier(self, program: &Path) -> Self {
        Self { has_resp: false, ..self.program(program) }
    }

    /// A directory for the data, configurations and logs, which stays.
    pub fn dir(self, dir: &Path) -> Self {
        Self { dir: Some(dir.to_owned()), ..self }
    }

    /// An existing cluster with this secret, in the directories `node0` and so on in `dir`. It gets new addresses.
    pub fn stored(self, dir: TempDir, secret: &str) -> Self {
        Self { stored: Some(dir), secret: secret.to_owned(), ..self }
    }

    /// Each node runs in its namespace of this network.
    pub fn network(self, network: &Network) -> Self {
        Self { namespaces: (0..self.count).map(|number| network.namespace(number)).collect(), ..self }
    }

    /// The nodes know each other by [names](Names).
    pub fn named(self) -> Self {
        Self { has_names: true, ..self }
    }

    /// The setting `founder` names node 0.
    pub fn founder(self) -> Self {
        Self { has_founder: true, ..self }
    }

    /// Starts the nodes, and returns when all of them vote in both groups and serve.
    pub fn start(self) -> Cluster {
        let mut cluster = self.configure();
        cluster.start_all();
        cluster
    }

    /// Configures the nodes without starting them.
    pub fn configure(self) -> Cluster {
        let has_founded = self.stored.is_some() || self.has_founder;
        let temporary = self.stored.or_else(|| self.dir.is_none().then(|| tempfile::tempdir().unwrap()));
        let dir = self.dir.unwrap_or_else(|| temporary.as_ref().unwrap().path().to_owned());
        let mut cluster = Cluster {
            nodes: Vec::new(),
            root_key: String::new(),
            program: self.program.unwrap_or_else(crate::insid),
            environment: Vec::new(),
            has_resp: self.has_resp,
            settings: self.settings,
            secret: self.secret,
            has_founded,
            namespaces: self.namespaces,
            names: self.has_names.then(|| Names::new(&dir, self.count)),
            dir,
            _temporary: temporary,
        };
        for _ in 0..self.count {
            cluster.reserve();
        }
        if self.has_founder {
            cluster.add_settings(&format!("founder = \"{}\"", cluster.advertised(0)));
        }
        (0..self.count).for_each(|number| cluster.configure(number));
        cluster.root_key = root_key(&cluster.program, &cluster.config(0), &cluster.secret);
        cluster
    }
}
