//! Finds the credentials of the node in whose container `insic` runs, if it was given none.
//!
//! Data commands get the password, and never the root key. The others get the root key. Neither goes to any URL but the node's own.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde::Deserialize;
use terminal::environment;

use crate::{failure::Listener, profile::Profile};

const IMAGE_CONFIG: &str = "/etc/insidb/insid.toml";
/// A node's container has one of these. A host's shell has none.
const OF_NODE: [&str; 3] = ["INSIDB_PASSWORD", "INSIDB_PASSWORD_FILE", "INSIDB_INSTANCE_SECRET"];

/// The output of `insid root-key --for-insic`.
#[derive(Deserialize)]
struct Node {
    url: String,
    admin_url: String,
    root_key: String,
    password: Option<String>,
    /// Those of the public and the private listener.
    certificates: [Option<PathBuf>; 2],
}

/// The same settings with the node's key and listeners, if they name no other listener.
pub(crate) fn complete(settings: &Profile, listener: Listener) -> Option<Profile> {
    let config = environment("INSIDB_CONFIG").unwrap_or_else(|| IMAGE_CONFIG.to_owned());
    if settings.key.is_some()
        || OF_NODE.into_iter().all(|name| environment(name).is_none())
        || !Path::new(&config).is_file()
    {
        return None;
    }
    let mut insid = Command::new(std::env::current_exe().ok()?.with_file_name("insid"));
    let printed =
        insid.args(["root-key", "--for-insic", "--config", &config]).stdin(Stdio::null()).output().ok()?.stdout;
    let Node { url, admin_url, root_key, password, certificates: [public, private] } =
        serde_json::from_slice(&printed).ok()?;
    // The image's own URLs begin with `http://`, also if the listeners have TLS.
    let is_only = |given: &[String], own: &str| {
        let own = [own.to_owned(), own.replace("https://", "http://")];
        given.iter().all(|url| own.contains(&url.trim_end_matches('/').replace("//localhost:", "//127.0.0.1:")))
    };
    if !is_only(&settings.url, &url) || !is_only(&settings.admin_url, &admin_url) {
        return None;
    }
    let (key, certificate) = match listener {
        Listener::Public => (password?, public),
        Listener::Private => (root_key, private),
    };
    Some(Profile {
        url: vec![url],
        admin_url: vec![admin_url],
        key: Some(key),
        ca: settings.ca.clone().or(certificate),
    })
}
