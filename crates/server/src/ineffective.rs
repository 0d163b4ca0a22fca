//! Finds what a node was given and does not use: variables, and the volumes of a container.

use std::path::{Path, PathBuf};

use crate::{
    config::{Config, ENVIRONMENT_PREFIX, Environment},
    password::{self, history},
    secret,
};

/// Where the image keeps its data directory.
pub(crate) const IMAGE_VOLUME: &str = "/var/lib/insidb";
/// The variables that are no settings.
const OWN: [&str; 6] = [
    password::VARIABLE,
    password::FILE_VARIABLE,
    password::CACHE_VARIABLE,
    password::CLUSTER_VARIABLE,
    history::VARIABLE,
    secret::VARIABLE,
];
const OF_INSIC: [&str; 4] = ["URL", "ADMIN_URL", "API_KEY", "CONFIG"];
/// A container's runtime mounts these, or they hold no data.
const OF_SYSTEM: [&str; 8] = ["/proc", "/sys", "/dev", "/run", "/var/run", "/etc", "/tmp", "/usr"];

/// Whether this process runs in a container of the image. A host can have the same paths, but it has a shell.
pub(crate) fn is_in_image() -> bool {
    !Path::new("/bin/sh").exists() && Path::new(IMAGE_VOLUME).is_dir()
}

/// One sentence for each. None has a variable's value, which may be a secret.
pub(crate) fn warnings(config: &Config, environment: &Environment) -> Vec<String> {
    let has_password = password::is_given(environment);
    let variables = environment.settings().filter_map(|(variable, name, value)| match variable {
        password::CACHE_VARIABLE | password::CLUSTER_VARIABLE | history::VARIABLE if !has_password => {
            Some(format!("{variable} has no effect without {}", password::VARIABLE))
        }
        _ if OWN.contains(&variable)
            || Config::NAMES.contains(&&*name)
            || is_of_others(&variable[ENVIRONMENT_PREFIX.len()..], value) =>
        {
            None
        }
        _ => Some(format!("{variable} is no setting, and has no effect; the nearest is {}", nearest(variable))),
    });
    let mounts = (is_in_image() && config.data_dir.starts_with(IMAGE_VOLUME)).then(platform::mount_points);
    let volumes = unused_mounts(mounts.unwrap_or_default(), &used_paths(config, environment));
    let volumes = volumes.into_iter().filter(|path| path.is_dir()).map(|path| {
        format!(
            "the node does not use the volume at {}; it keeps its data in the one at {IMAGE_VOLUME}",
            path.display()
        )
    });
    let of_password = has_password.then(|| [history::warning(config, environment), password::volume_warning(config)]);
    variables.chain(volumes).chain(of_password.into_iter().flatten().flatten()).collect()
}

/// Whether `insic` reads or sets the variable, or Kubernetes sets it for a service whose name begins with `insidb`.
fn is_of_others(name: &str, value: &str) -> bool {
    let name = format!("_{name}");
    let is_of_port = name.split("_PORT_").skip(1).any(|rest| rest.starts_with(|it: char| it.is_ascii_digit()));
    let is_of_service = name.contains("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || value.starts_with("tcp://")
        || value.starts_with("udp://");
    OF_INSIC.contains(&&name[1..]) || name.starts_with("_WATCH_") || is_of_port || is_of_service
}

fn nearest(variable: &str) -> String {
    let settings = Config::NAMES.iter().map(|name| format!("{ENVIRONMENT_PREFIX}{}", name.to_uppercase()));
    let all = OWN.map(str::to_owned).into_iter().chain(settings);
    all.min_by_key(|known| strsim::osa_distance(known, variable)).unwrap_or_default()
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

    #[test]
    fn the_variables_of_kubernetes_and_insic_are_known() {
        for (name, value) in [
            ("PORT", "tcp://10.0.0.1:1"),
            ("PORT_6380_TCP_PROTO", "tcp"),
            ("PEERS_SERVICE_PORT_REDIS", "1"),
            ("URL", ""),
        ] {
            assert!(is_of_others(name, value), "{name}");
        }
        assert!(!is_of_others("PORT", "6379") && !is_of_others("MAXMEMORY", "1g"));
        assert_eq!(nearest("INSIDB_CACHE_DATABASE"), password::CACHE_VARIABLE);
    }
}
