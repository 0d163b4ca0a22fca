//! Reloads settings and certificates without a restart.
//!
//! 1. SIGHUP and `insic reload` read the settings again, and the files that they name. If anything is wrong, nothing changes.
//! 2. Certificates, the log level, `permitted_ips`, `trusted_proxies` and `cors_origins` take effect. Other changes are
//!    reported as needing a restart.
//! 3. Certificates are also reloaded automatically, once their files have changed and then stayed the same for one
//!    poll.

use std::{sync::Arc, sync::OnceLock, time::Duration};

use api::findings::Finding;
use arc_swap::ArcSwap;
use consensus::env::{self, Env};
use http::{
    cors::Origins,
    settings::{Changes, Examined, Listeners, Settings},
};
use parking_lot::Mutex;
use service::admission::addresses::Networks;
use tokio::{signal::unix::Signal, time::sleep};

use crate::{
    certificates::{self, Certificates},
    checkup::Checkup,
    config::{Config, ConfigError, log_filter},
    secret::InstanceSecret,
    telemetry::LogFilter,
};

type Find = Box<dyn Fn() -> Vec<(Finding, String)> + Send + Sync>;

/// How often the certificate files are read. Modification times are not enough, since Kubernetes replaces files by
/// swapping symbolic links.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of polls before a refused certificate is tried again. One that was not valid yet may be valid by then.
const RETRY_AFTER_POLLS: u32 = 60;

/// Reads the settings again from the file, the environment and the flags.
pub(crate) type Source = Box<dyn Fn() -> Result<Config, ConfigError> + Send + Sync>;

/// Holds everything that a reload changes.
pub(crate) struct Reloader {
    /// `None` if the node has no configuration file, as with `insid dev`.
    source: Option<Source>,
    in_force: Mutex<Config>,
    listeners: Listeners,
    warnings: Vec<String>,
    certificates: Certificates,
    networks: Arc<ArcSwap<Networks>>,
    cors_origins: Arc<Origins>,
    /// `None` in an embedded node, whose host program owns the log.
    log_filter: Option<LogFilter>,
    /// The contents of the current and the previous instance secret's file at startup.
    secrets: [Option<Vec<u8>>; 2],
    checkup: Checkup,
    /// Finds the problems with the password, which need the running node.
    pub(crate) of_password: OnceLock<Find>,
    /// Why the last reload has failed.
    failure: Mutex<Option<String>>,
}

impl Settings for Reloader {
    fn reload(&self) -> Result<Changes, String> {
        Self::reload(self).map_err(|error| error.to_string())
    }

    fn has_reload_failed(&self) -> bool {
        self.failure.lock().is_some()
    }

    fn certificate_expiries(&self) -> Vec<(&'static str, i64)> {
        self.certificates.expiries().collect()
    }

    fn public_certificate(&self) -> (Vec<String>, Option<String>) {
        self.certificates.describe_public().unwrap_or_default()
    }

    fn listeners(&self) -> Listeners {
        self.listeners
    }

    fn warnings(&self) -> Vec<String> {
        self.warnings.clone()
    }

    fn reword(&self, advice: &str) -> String {
        if crate::ineffective::is_in_image() { crate::checkup::with_variables(advice) } else { advice.to_owned() }
    }

    fn examine(&self) -> Examined {
        let config = self.in_force.lock().clone();
        let mut findings = self.checkup.findings(&config, &self.certificates);
        findings.extend(
            self.failure.lock().iter().map(|reason| {
                (Finding::ReloadFailed, format!("has refused its new settings or certificate: {reason}."))
            }),
        );
        findings.extend(self.of_password.get().into_iter().flat_map(|find| find()));
        Examined { agreed: config.agreed(), would_found: config.declaration().would_found, findings }
    }
}

impl Reloader {
    pub(crate) fn new(
        config: &Config,
        secret: &InstanceSecret,
        source: Option<Source>,
        certificates: Certificates,
        log_filter: Option<LogFilter>,
    ) -> Self {
        let cors_origins = Arc::<Origins>::default();
        cors_origins.set(&config.cors_origins);
        Self {
            source,
            in_force: Mutex::new(config.clone()),
            listeners: Listeners {
                public: config.public_address,
                resp: config.resp_address,
                has_public_tls: certificates.public.is_some(),
                has_private_tls: certificates.private.is_some(),
                has_sentinel: config.sentinel_address.is_some(),
            },
            warnings: config.warnings(),
            certificates,
            networks: Arc::new(ArcSwap::from_pointee(networks(config))),
            cors_origins,
            log_filter,
            secrets: secrets(config),
            checkup: Checkup::new(config, secret),
            of_password: OnceLock::new(),
            failure: Mutex::default(),
        }
    }

    pub(crate) fn networks(&self) -> Arc<ArcSwap<Networks>> {
        self.networks.clone()
    }

    pub(crate) fn cors_origins(&self) -> Arc<Origins> {
        self.cors_origins.clone()
    }

    /// Reloads and logs the result. Blocks while it reads files.
    ///
    /// # Errors
    /// When the settings or the files that they name are invalid.
    pub(crate) fn reload(&self) -> Result<Changes, ConfigError> {
        let changes = self.note(self.apply())?;
        tracing::info!(applied = changes.applied.join(", "), "reloaded");
        if !changes.needs_restart.is_empty() {
            tracing::warn!(settings = changes.needs_restart.join(", "), "these changes need a restart");
        }
        Ok(changes)
    }

    fn apply(&self) -> Result<Changes, ConfigError> {
        let mut in_force = self.in_force.lock();
        let wanted = self.source.as_ref().map_or_else(|| Ok(in_force.clone()), |source| source())?;
        let next = with_reloadable(&in_force, &wanted);
        let renewed = self.certificates.renew(&next)?;
        self.networks.store(Arc::new(networks(&next)));
        self.cors_origins.set(&next.cors_origins);
        if let Some(log_filter) = &self.log_filter {
            let filter = log_filter::parse(&next.log_level).expect("the settings were checked");
            log_filter.reload(filter).expect("the log lasts as long as the process");
        }
        let applied = names(in_force.differences(&next), renewed.iter().map(|it| format!("{it}_tls_certificate")));
        let secret = (secrets(&next) != self.secrets).then(|| "instance_secret_file".to_owned());
        let needs_restart = names(next.differences(&wanted), secret);
        *in_force = next;
        Ok(Changes { applied, needs_restart })
    }

    fn note<T>(&self, outcome: Result<T, ConfigError>) -> Result<T, ConfigError> {
        *self.failure.lock() = outcome.as_ref().err().map(ToString::to_string);
        outcome.inspect_err(|reason| tracing::error!(%reason, "nothing was reloaded"))
    }

    /// Reloads at each SIGHUP, until the task is aborted.
    pub(crate) async fn follow_signal(self: Arc<Self>, mut hangup: Signal, env: Arc<dyn Env>) {
        while hangup.recv().await.is_some() {
            let reloader = self.clone();
            env::blocking(&*env, move || drop(reloader.reload())).await;
        }
    }

    /// Reloads the certificates when their files change, until the task is aborted. A certificate and its key are not
    /// replaced atomically, so it waits until two polls read the same contents. The first poll counts as a change, so
    /// the log reports a certificate that was already invalid at startup.
    pub(crate) async fn follow_files(self: Arc<Self>, env: Arc<dyn Env>) {
        // `due_in` counts the polls until the next reload.
        let (mut seen, mut due_in) = ([None, None, None], None::<u32>);
        loop {
            sleep(POLL_INTERVAL).await;
            let reloader = self.clone();
            let poll = move || {
                let config = reloader.in_force.lock();
                let found = certificates::contents(&config);
                let due_in = match due_in {
                    _ if found != seen => Some(0),
                    Some(0) => reloader.renew_certificates(&config).is_err().then_some(RETRY_AFTER_POLLS),
                    later => later.map(|polls| polls - 1),
                };
                (due_in, found)
            };
            (due_in, seen) = env::blocking(&*env, poll).await;
        }
    }

    fn renew_certificates(&self, config: &Config) -> Result<(), ConfigError> {
        for listener in self.note(self.certificates.renew(config))? {
            tracing::info!(listener, "a new certificate is in force");
        }
        Ok(())
    }
}

/// The current settings, with the reloadable ones taken from `wanted`.
fn with_reloadable(in_force: &Config, wanted: &Config) -> Config {
    let mut next = Config {
        log_level: wanted.log_level.clone(),
        permitted_ips: wanted.permitted_ips.clone(),
        trusted_proxies: wanted.trusted_proxies.clone(),
        cors_origins: wanted.cors_origins.clone(),
        ..in_force.clone()
    };
    for (path, wanted) in [
        (&mut next.public_tls_certificate, &wanted.public_tls_certificate),
        (&mut next.public_tls_key, &wanted.public_tls_key),
        (&mut next.private_tls_certificate, &wanted.private_tls_certificate),
        (&mut next.private_tls_key, &wanted.private_tls_key),
        (&mut next.peer_tls_certificate, &wanted.peer_tls_certificate),
        (&mut next.peer_tls_key, &wanted.peer_tls_key),
        (&mut next.peer_tls_ca, &wanted.peer_tls_ca),
    ] {
        // Turning TLS on or off needs a restart.
        if path.is_some() && wanted.is_some() {
            path.clone_from(wanted);
        }
    }
    next
}

fn networks(config: &Config) -> Networks {
    Networks { permitted: config.permitted_ips.clone(), trusted_proxies: config.trusted_proxies.clone() }
}

fn secrets(config: &Config) -> [Option<Vec<u8>>; 2] {
    [&config.instance_secret_file, &config.instance_secret_previous_file].map(|path| {
        // Skip anything but a regular file, since a pipe can be read only once.
        std::fs::read(path.as_ref().filter(|path| path.is_file())?).ok()
    })
}

fn names(settings: Vec<&str>, more: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut names: Vec<_> = settings.into_iter().map(str::to_owned).chain(more).collect();
    names.sort_unstable();
    names.dedup();
    names
}
