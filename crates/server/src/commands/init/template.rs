//! `insid init --settings`: what all new nodes start from.

use super::files::Output;
use crate::{
    backups,
    certificates::Certificates,
    cli::InitArgs,
    commands::{
        Failure,
        certificates::{CERTIFICATE_FILE, KEY_FILE, PRIVATE_FILES},
    },
    config::{Config, file},
    secret::{InstanceSecret, SECRET_FILE},
};

/// The settings, and copies of the files that they name.
pub(super) fn read(arguments: &InitArgs) -> Result<(Config, Output), Failure> {
    let mut files = Output::default();
    let Some(path) = &arguments.settings else { return Ok((Config::default(), files)) };
    let mut config = file::read(path)?;
    let is_chosen = |name: &str| {
        ["data_dir", "public_url", "join", "founder", "cluster_id"].contains(&name)
            || name.starts_with("peer_")
            || name.ends_with("_address")
            || name.ends_with("_advertise")
            || (name.contains("_tls_") && !arguments.certificate_for.is_empty())
    };
    if let names @ [_, ..] =
        &Vec::from_iter(config.differences(&Config::default()).into_iter().filter(|name| is_chosen(name)))[..]
    {
        return Err(Failure::Usage(format!(
            "remove `{}` from {}: the flags of `insid init` choose that",
            names.join("`, `"),
            path.display()
        )));
    }
    backups::settings(&config)?;
    Certificates::check(&config)?;
    config.instance_secret_file.as_deref().map(InstanceSecret::read).transpose()?;
    files.copy_shared(&mut config)?;
    for (name, setting) in [
        (SECRET_FILE, &mut config.instance_secret_file),
        (CERTIFICATE_FILE, &mut config.public_tls_certificate),
        (KEY_FILE, &mut config.public_tls_key),
        (PRIVATE_FILES[0], &mut config.private_tls_certificate),
        (PRIVATE_FILES[1], &mut config.private_tls_key),
    ] {
        *setting = files.copy(name, setting.as_deref())?;
    }
    Ok((config, files))
}
