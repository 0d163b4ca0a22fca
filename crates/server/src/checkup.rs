//! The findings about a node's own settings and files.

use std::{
    os::unix::fs::MetadataExt,
    path::Path,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use api::findings::Finding;

use crate::{
    certificates::Certificates,
    config::{Config, ENVIRONMENT_PREFIX},
    secret::InstanceSecret,
};

/// What is known from the node's start.
pub(crate) struct Checkup {
    has_short_secret: bool,
    is_in_memory: bool,
    /// A directory on another disk is not examined again, because a network's disk may hang.
    shares_disk: AtomicBool,
}

impl Checkup {
    pub(crate) fn new(config: &Config, secret: &InstanceSecret) -> Self {
        Self {
            has_short_secret: secret.is_short(),
            is_in_memory: platform::is_in_memory(&config.data_dir),
            shares_disk: shares_disk(config).into(),
        }
    }

    /// Each text is the end of a sentence about the node.
    pub(crate) fn findings(&self, config: &Config, certificates: &Certificates) -> Vec<(Finding, String)> {
        self.shares_disk.store(self.shares_disk.load(Relaxed) && shares_disk(config), Relaxed);
        let facts = [
            (self.has_short_secret, Finding::SecretShort, "has an instance secret that is short enough to guess."),
            (
                config.instance_secret_previous_file.is_some(),
                Finding::SecretLeftOver,
                "still accepts the previous instance secret.",
            ),
            (self.shares_disk.load(Relaxed), Finding::BackupsOnDataDisk, "keeps its backups on the disk of its data."),
            (self.is_in_memory, Finding::DataInMemory, "has its data directory on a file system in memory."),
        ];
        let facts =
            facts.into_iter().filter(|(applies, ..)| *applies).map(|(_, finding, text)| (finding, text.to_owned()));
        let refused = certificates
            .objections(config)
            .into_iter()
            .map(|text| (Finding::CertificateRefused, format!("has a bad certificate. {text}.")));
        facts
            .chain(refused)
            .chain(certificates.changes())
            .chain(readable_secrets(config))
            .chain(plain_listeners(config))
            .chain(memory(config))
            .collect()
    }
}

fn shares_disk(config: &Config) -> bool {
    let device =
        |path: &Path| Some(std::path::absolute(path).ok()?.ancestors().find_map(|it| it.metadata().ok())?.dev());
    config.backup_directory.as_ref().is_some_and(|backups| device(backups) == device(&config.data_dir))
}

fn readable_secrets(config: &Config) -> impl Iterator<Item = (Finding, String)> {
    let files = [&config.instance_secret_file, &config.instance_secret_previous_file].into_iter().flatten();
    let readable = files.filter(|path| path.metadata().is_ok_and(|it| it.is_file() && it.mode() & 0o004 != 0));
    readable.map(|path| (Finding::SecretReadable, format!("lets every user read {}.", path.display())))
}

fn plain_listeners(config: &Config) -> Option<(Finding, String)> {
    let listeners = [
        ("public_address", Some(config.public_address), &config.public_tls_certificate),
        ("resp_address", config.resp_address, &config.public_tls_certificate),
        ("private_address", Some(config.private_address), &config.private_tls_certificate),
    ];
    let plain = listeners
        .into_iter()
        .filter(|(_, address, tls)| tls.is_none() && address.is_some_and(|it| !it.ip().is_loopback()));
    let names = Vec::from_iter(plain.map(|(name, ..)| name)).join("`, `");
    (!names.is_empty()).then(|| (Finding::NoTls, format!("listens beyond loopback without TLS at `{names}`.")))
}

pub(crate) fn memory(config: &Config) -> Option<(Finding, String)> {
    let [peak, present] = [config.budget(), platform::memory_bytes()?].map(|bytes| bytes >> 20);
    (peak > present).then(|| {
        (Finding::LimitsBeyondMemory, format!("has {present} MiB of memory, and its limits allow {peak} MiB."))
    })
}

/// Replaces each setting between backticks by its variable, because a container has no file to edit. A text that names a file of
/// settings stays as it is, and so does a setting whose variable it names.
pub(crate) fn with_variables(advice: &str) -> String {
    let parts = advice.split('`').enumerate().map(|(at, part)| {
        let (name, value) =
            part.split_once(" = ").map_or((part, String::new()), |(name, value)| (name, format!("={value}")));
        let variable = format!("{ENVIRONMENT_PREFIX}{}", name.to_uppercase());
        if at % 2 == 1 && Config::NAMES.contains(&name) && !advice.contains(&variable) && !advice.contains(".toml") {
            variable + &value.replace('"', "")
        } else {
            part.to_owned()
        }
    });
    Vec::from_iter(parts).join("`")
}

#[cfg(test)]
mod tests {
    #[test]
    fn advice_for_a_container_names_the_variables() {
        assert_eq!(
            super::with_variables(r#"Set `memory = "auto"` or `backup_every`, not `insic doctor`memory"#),
            "Set `INSIDB_MEMORY=auto` or `INSIDB_BACKUP_EVERY`, not `insic doctor`memory"
        );
        for text in ["INSIDB_MEMORY: `memory`: too little", "insid.toml:3: `memory`: too little"] {
            assert_eq!(super::with_variables(text), text);
        }
    }
}
