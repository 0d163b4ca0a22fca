//! The metrics on which operators alert: readiness, disk space, certificates, reloads and backups.

use std::path::Path;

use api::operating::Attention;
use prometheus_client::{
    metrics::{
        counter::Counter,
        family::Family,
        gauge::{ConstGauge, Gauge},
    },
    registry::{Registry, Unit},
};

use super::{Label, register, register_in};

/// The metrics of backups. Clones share the same counters.
#[derive(Clone)]
pub struct BackupMetrics {
    ended: [Counter; 2],
    last: Gauge,
    scheduled_failures: Counter,
    last_store_failure: Gauge,
    last_retention_failure: Gauge,
}

impl BackupMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let ended: Family<Label, Counter> = register(registry, "backups", "Backups that were taken from this node");
        let ended = ["whole", "cut off"].map(|outcome| ended.get_or_create(&[("outcome", outcome)]).clone());
        let last = register_in(registry, "last_backup_timestamp", "When the last one was whole", Unit::Seconds);
        let failures = register(registry, "scheduled_backup_failures", "Scheduled backups that failed here");
        let help = "When storing a scheduled backup, or deleting old ones, last failed here";
        let failed: Family<Label, Gauge> =
            register_in(registry, "scheduled_backup_failure_timestamp", help, Unit::Seconds);
        let [last_store_failure, last_retention_failure] =
            ["store", "retention"].map(|step| failed.get_or_create(&[("step", step)]).clone());
        Self { ended, last, scheduled_failures: failures, last_store_failure, last_retention_failure }
    }

    /// Counts a backup that ended at `unix_ms`, either complete (`is_whole`) or aborted.
    pub fn observe(&self, is_whole: bool, unix_ms: u64) {
        self.ended[usize::from(!is_whole)].inc();
        if is_whole {
            self.last.set((unix_ms / 1_000).cast_signed());
        }
    }

    /// Counts a scheduled backup that could not be stored.
    pub fn observe_scheduled_failure(&self, unix_ms: u64) {
        self.scheduled_failures.inc();
        self.last_store_failure.set((unix_ms / 1_000).cast_signed());
    }

    /// Records that deleting old backups has failed.
    pub fn observe_retention_failure(&self, unix_ms: u64) {
        self.last_retention_failure.set((unix_ms / 1_000).cast_signed());
    }
}

/// The node's operational state, which is sampled at each scrape.
pub struct Upkeep<'a> {
    /// Whether the node serves both stores.
    pub is_ready: bool,
    /// The directory whose disk is reported.
    pub data_dir: &'a Path,
    /// What the node uses that disk for.
    pub volume: storage::volume::Balance,
    /// When each listener's TLS certificate expires, in seconds since the Unix epoch.
    pub certificate_expiries: Vec<(&'static str, i64)>,
    /// Whether the last reload of settings and certificates failed.
    pub has_reload_failed: bool,
    /// The time between scheduled backups.
    pub backup_every_ms: Option<u64>,
    /// When the cluster's newest scheduled backup was made.
    pub last_backup_unix_ms: Option<u64>,
    /// The archive, on a node that keeps history.
    pub history: Option<HistoryGauges>,
    /// The cluster's findings.
    pub findings: Vec<Attention>,
}

/// The state of the archive.
#[derive(Default)]
pub struct HistoryGauges {
    /// How far back from now every second can be restored.
    pub restorable_ms: u64,
    /// The age of the oldest change that is not archived.
    pub lag_ms: u64,
    /// The number of gaps within the window.
    pub gaps: u64,
    /// Whether this node finds the archive at its destination.
    pub is_shared: bool,
}

impl Upkeep<'_> {
    pub(super) fn registry(self) -> Registry {
        let mut registry = Registry::with_prefix("insidb");
        let mut gauge = |name, help, value: u64| registry.register(name, help, ConstGauge::new(value));
        let seconds = |ms: Option<u64>| ms.unwrap_or(0) / 1_000;
        gauge("ready", "Whether the node serves both stores", self.is_ready.into());
        gauge(
            "last_reload_successful",
            "Whether settings and certificates could be read",
            (!self.has_reload_failed).into(),
        );
        gauge("scheduled_backup_interval_seconds", "Between scheduled backups", seconds(self.backup_every_ms));
        gauge("scheduled_backup_timestamp_seconds", "Of the cluster's newest one", seconds(self.last_backup_unix_ms));
        if let Some(HistoryGauges { restorable_ms, lag_ms, gaps, is_shared }) = self.history {
            gauge("history_restorable_seconds", "How far back every second can be restored", restorable_ms / 1_000);
            gauge("history_lag_seconds", "The age of the oldest change that is not archived", lag_ms / 1_000);
            gauge("history_gaps", "The gaps within the history's window", gaps);
            gauge(
                "history_destination_shared",
                "Whether this node finds the archive at its destination",
                is_shared.into(),
            );
        }
        if let Some((free_bytes, size_bytes)) = disk_space(self.data_dir) {
            gauge("disk_free_bytes", "Free on the disk of the data directory", free_bytes);
            gauge("disk_size_bytes", "Size of that disk", size_bytes);
        }
        let (build, expiries) = (Family::<Label, Gauge>::default(), Family::<Label, Gauge>::default());
        build.get_or_create(&[("version", state::VERSION)]).set(1);
        for (listener, unix_s) in self.certificate_expiries {
            expiries.get_or_create(&[("listener", listener)]).set(unix_s);
        }
        let volume = Family::<Label, Gauge>::default();
        for (purpose, bytes) in self.volume.uses() {
            volume.get_or_create(&[("use", purpose)]).set(bytes.cast_signed());
        }
        registry.register("volume_bytes", "What the node uses the disk of its data directory for", volume);
        let findings = Family::<[(&str, String); 2], Gauge>::default();
        for Attention { name, severity, .. } in self.findings {
            findings.get_or_create(&[("name", name), ("severity", severity)]).inc();
        }
        registry.register("findings", "What `insic doctor` finds in the cluster", findings);
        registry.register("build_info", "The program", build);
        registry.register("certificate_expiry_timestamp_seconds", "When the certificate in use ends", expiries);
        registry
    }
}

/// The free bytes and the size of the disk that holds `dir`.
pub fn disk_space(dir: &Path) -> Option<(u64, u64)> {
    platform::disk_space(dir).ok().map(|disk| (disk.free_bytes, disk.size_bytes))
}
