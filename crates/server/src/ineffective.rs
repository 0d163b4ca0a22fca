//! Finds what a node was given and does not use: variables, and the volumes of a container.

use std::path::{Path, PathBuf};

use crate::{
    config::{Config, Environment},
    password::{self, history},
    variables,
};

/// Where the image keeps its data directory.
pub(crate) const IMAGE_VOLUME: &str = "/var/lib/insidb";
/// A container's runtime mounts these, or they hold no data.
const OF_SYSTEM: [&str; 8] = ["/proc", "/sys", "/dev", "/run", "/var/run", "/etc", "/tmp", "/usr"];

/// Whether this process runs in a container of the image. A host can have the same paths, but it has a shell.
pub(crate) fn is_in_image() -> bool {
    !Path::new("/bin/sh").exists() && Path::new(IMAGE_VOLUME).is_dir()
}

/// One sentence for each. None has a variable's value, which may be a secret.
pub(crate) fn warnings(config: &Config, environment: &Environment) -> Vec<String> {
    let has_password = password::is_given(environment);
    let mounts = (is_in_image() && config.data_dir.starts_with(IMAGE_VOLUME)).then(platform::mount_points);
    let volumes = unused_mounts(mounts.unwrap_or_default(), &used_paths(config, environment));
    let volumes = volumes.into_iter().filter(|path| path.is_dir()).map(|path| {
        format!(
            "the node does not use the volume at {}; it keeps its data in the one at {IMAGE_VOLUME}",
            path.display()
        )
    });
    let of_password = has_password.then(|| [history::warning(config, environment), password::volume_warning(config)]);
    variables::warnings(environment)
        .chain(config.unreached_ceilings())
        .chain(volumes)
        .chain(of_password.into_iter().flatten().flatten())
        .collect()
}

fn used_paths(config: &Config, environment: &Environment) -> Vec<PathBuf> {
    let files = [
        &config.backup_directory,
        &config.backup_identity_file,
        &config.backup_credentials_file,
        &config.backup_ca_file,
        &config.instance_secret_file,
        &config.instance_secret_previous_file,
        &config.public_tls_certificate,
        &config.public_tls_key,
        &config.private_tls_certificate,
        &config.private_tls_key,
        &config.peer_tls_certificate,
        &config.peer_tls_key,
        &config.peer_tls_ca,
    ];
    let others =
        [config.data_dir.clone()].into_iter().chain(environment.get(password::FILE_VARIABLE).map(PathBuf::from));
    files.into_iter().flatten().cloned().chain(others).collect()
}

/// The mount points that neither hold one of these paths nor lie within one.
fn unused_mounts(points: Vec<PathBuf>, used: &[PathBuf]) -> Vec<PathBuf> {
    let is_used = |point: &Path| used.iter().any(|path| path.starts_with(point) || point.starts_with(path));
    points
        .into_iter()
        .filter(|point| !is_used(point) && !OF_SYSTEM.iter().any(|system| point.starts_with(system)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_volume_without_any_used_path_is_named() {
        let points = [
            "/",
            "/proc",
            "/etc/hosts",
            "/var/lib/insidb",
            "/var/lib/insidb/data/history",
            "/certs",
            "/var/lib/redis",
            "/my data",
        ];
        let used = ["/var/lib/insidb/data", "/certs/tls.crt"].map(PathBuf::from);
        assert_eq!(
            unused_mounts(points.map(PathBuf::from).into(), &used),
            ["/var/lib/redis", "/my data"].map(PathBuf::from)
        );
    }
}
