//! The kinds of problems that the cluster's status and `insic doctor` report. Their names never change.

use crate::operating::{Attention, Level};

/// The [severity](Attention::severity) of a problem that makes a cluster unfit for production.
pub const SERIOUS: &str = "serious";
/// That of any other problem.
pub const WARNING: &str = "warning";

#[derive(PartialEq)]
enum Weight {
    Error,
    /// Nothing fails yet, and still it is serious.
    Unfit,
    Warning,
}

macro_rules! findings {
    ($($kind:ident $name:literal $weight:ident $consequence:literal $remedy:literal)*) => {
        /// A kind of problem.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Finding {
            $(#[doc = concat!("`", $name, "`. ", $consequence)] $kind,)*
        }

        impl Finding {
            /// The names of all kinds.
            pub const NAMES: &[&str] = &[$($name,)*];

            fn row(self) -> (Weight, [&'static str; 3]) {
                match self {
                    $(Self::$kind => (Weight::$weight, [$name, $consequence, $remedy]),)*
                }
            }
        }
    };
}

// New kinds go last, because programs can cast a kind to its number.
findings! {
    NoMajority "no_majority" Error
        "The store serves no request."
        "Start the nodes that are down. If they are lost for good, run `insid recover` on a survivor."
    NoLeader "no_leader" Error
        "The store takes no write."
        "Read the nodes' logs, and check the network between their peer ports."
    NodeDown "node_down" Error
        "Its vote and its copy of the data are missing."
        "Start the node. If it is lost and the others have a majority, start an empty node at its address."
    NodeCutOff "node_cut_off" Error
        "The node serves no client, and holds no copy of new writes."
        "Open the peer ports between the nodes in both directions."
    NodeNotReady "node_not_ready" Error
        "Its clients get errors."
        "Read the node's log, which says what it waits for."
    NodeLagging "node_lagging" Warning
        "Its clients wait, and a failover takes longer."
        "Give the node a faster disk or link."
    NodeTurnedAway "node_turned_away" Warning
        "It cannot join."
        "Configure it with `insid init --from`, or stop it."
    NodeUnexamined "node_unexamined" Warning
        "Its settings are not checked."
        "Upgrade the node. If it is only busy, run `insic doctor` again."
    SingleVoter "single_voter" Unfit
        "Any failure stops the service, and a lost disk loses all since the last backup."
        "Unless nodes are joining, add two: with `insid init --from`, or as docs/password.md says. History then needs a destination that all nodes share."
    EvenVoters "even_voters" Warning
        "They survive no more failures than one node less would."
        "Unless a node is joining, add one with `insid init --from`, or run `insic cluster remove NODE`."
    WouldFoundCluster "would_found_cluster" Unfit
        "After a lost disk, its clients would get a second, empty cluster."
        "Set `join` to the peer addresses of all nodes, and restart it."
    SecondCluster "second_cluster" Error
        "Clients see different data at different nodes."
        "Stop the node that has begun empty. Move its data directory away, set `join`, and start it."
    SettingsDiffer "settings_differ" Unfit
        "The cluster's behaviour depends on which node leads or answers."
        "Give every node the same value, and restart the nodes that you have changed."
    ReloadFailed "reload_failed" Warning
        "The node may fail at its next start."
        "Correct the file, and run `insic reload`."
    AddressUnusable "address_unusable" Warning
        "Redis clients cannot reach the node."
        "Set `resp_advertise` and `sentinel_advertise`, and open those ports."
    PreferredLeaderUnknown "preferred_leader_unknown" Warning
        "Any node may lead."
        "Set `preferred_leader` to an address that `insic cluster status` shows."
    UpgradeUnfinished "upgrade_unfinished" Warning
        "Some features and fixes of this release are off."
        "Restart every node with this release, and without `feature_level_max`."
    UpgradeNotHeld "upgrade_not_held" Warning
        "Going back to the earlier release takes a backup from before the upgrade."
        "Remove `feature_level_max`, and restart the nodes one at a time."
    BackupsMissing "backups_missing" Unfit
        "A mistake or a lost site cannot be undone."
        "Set `backup_every`, and `backup_bucket` or `backup_directory`, on every node. If they are set, wait for the first backup."
    BackupFailed "backup_failed" Warning
        "The newest backup gets older."
        "Give the destination space, or mend it or its credentials. The node tries again by itself."
    BackupOld "backup_old" Error
        "A restore loses more than you have planned for."
        "Mend the destination. The leader's log says what fails."
    BackupsOnDataDisk "backups_on_data_disk" Unfit
        "One failed disk takes both."
        "Set `backup_every`, and either `backup_bucket` or a `backup_directory` on another machine's disk."
    ArchiveFailing "archive_failing" Error
        "The newest writes cannot be restored."
        "Mend the destination, which all nodes must share."
    ArchiveIncomplete "archive_incomplete" Warning
        "Some moments cannot be restored."
        "Bring lost files back. Against gaps, raise `backup_backlog_bytes_max`."
    RestoreImpossible "restore_impossible" Warning
        "`insic keys restore` fails while this node leads."
        "Let the node read the destination: check its credentials, and `backup_identity_file`."
    NoTls "no_tls" Unfit
        "Whoever sees the network can read API keys and data."
        "Set `public_tls_certificate` and `public_tls_key` for the public and the Redis listener, and `private_tls_certificate` and `private_tls_key` for the private one."
    CertificateExpiring "certificate_expiring" Warning
        "Clients or peers refuse it from then on."
        "Replace the certificate's files. The node loads them by itself."
    CertificateRefused "certificate_refused" Unfit
        "Clients or peers that check it cannot connect."
        "Replace the certificate's files. The node loads them by itself."
    CertificateAuthorityChanged "certificate_authority_changed" Warning
        "Clients that trust only the former authority cannot connect."
        "Append any intermediate certificate to the file. If your clients trust the new authority, restart the node."
    CertificateHostDropped "certificate_host_dropped" Warning
        "Clients that use this name cannot connect."
        "Issue the certificate with that name again. If no client uses it, restart the node."
    SecretShort "secret_short" Unfit
        "Whoever guesses it has the root key."
        "Rotate to the output of `openssl rand -base64 32`, by way of `instance_secret_previous_file`."
    SecretReadable "secret_readable" Unfit
        "Every user of the machine has the root key."
        "Run `chmod o-r` on the file."
    SecretLeftOver "secret_left_over" Warning
        "The former root key still works."
        "Remove `instance_secret_previous_file` from every node, and restart them."
    PasswordWeak "password_weak" Unfit
        "Whoever guesses it has the tenant's data."
        "Set `INSIDB_PASSWORD` to the output of `openssl rand -hex 16`, and restart the node."
    DiskLow "disk_low" Warning
        "A full disk takes only deletes."
        "Enlarge the disk, or remove other files from it."
    QuotasBeyondDisk "quotas_beyond_disk" Warning
        "Tenants within their quotas can fill the disk, which stops everybody's writes."
        "Enlarge the disk, or run `insic limits set NAME --bytes-on-disk SIZE`."
    QuotasBeyondCache "quotas_beyond_cache" Warning
        "Tenants within their quotas can be refused."
        "Raise `memory` or `cache_bytes_max`, or run `insic limits set NAME --bytes-in-memory SIZE`."
    LimitsBeyondMemory "limits_beyond_memory" Unfit
        "Tenants within their limits can make the system kill the node."
        "Set `memory = \"auto\"` or lower `max_value_size`, and restart the node."
    TenantNearQuota "tenant_near_quota" Warning
        "Its writes will be refused."
        "Raise the quota with `insic limits set`, or have the tenant delete keys. A quota that follows the disk needs a larger volume."
    TenantRefused "tenant_refused" Warning
        "Its application gets errors."
        "Raise the limit with `insic limits set`, or `memory` for overloaded. For node_full, free the disk or raise `memory`. `insic activity` shows the requests."
    QueueInCache "queue_in_cache" Unfit
        "Its jobs are lost when the Cache is, as after a restart."
        "Let the queue run empty, and move it to a durable database, such as 0."
    SlowSyncs "slow_syncs" Warning
        "Each write takes at least that long."
        "Move `data_dir` to a faster disk."
    LongRoundTrips "long_round_trips" Warning
        "Each write takes one round trip, and a client away from the leader waits for a second."
        "Set `preferred_leader` to the node next to your applications. Above 100 ms, move the nodes closer."
    ClockWrong "clock_wrong" Unfit
        "Absolute expiries, certificates and the times of backups are off by as much."
        "Synchronize the clocks, as with `timedatectl set-ntp true`."
    ValuesBeyondMemory "values_beyond_memory" Warning
        "Commands on these values can be refused."
        "Raise `memory` on the smallest node, or delete the values."
    TenantSlowed "tenant_slowed" Warning
        "Its application is slow, and may get no error."
        "Raise its rate limit with `insic limits set NAME --rate-per-second N`, or the setting `memory`. For the other causes, `insic top` shows who is busy."
    VariableIgnored "variable_ignored" Warning
        "The application does not get what the node's environment says."
        "Change the variable as the message says, or remove it, and restart the node."
    NoUndo "no_undo" Unfit
        "A flush cannot be undone."
        "Enlarge the volume, or set `backup_every`, and `backup_bucket` or `backup_directory`."
    DataInMemory "data_in_memory" Unfit
        "A reboot or a power cut loses every acknowledged write."
        "Stop the node, move its data directory to a disk, and set `data_dir`."
    DestinationUnusable "destination_unusable" Unfit
        "The node can store no backup, and no history."
        "Mend the destination, or the credentials in `backup_credentials_file`."
    IdentityUnfit "identity_unfit" Unfit
        "No backup can be restored with this identity."
        "Add the recipient's key to `backup_identity_file`, or the output of `age-keygen -y` for that file to `backup_recipients`."
    ArchiveUnrestored "archive_unrestored" Warning
        "If that cluster is lost, its data is missing here."
        "Stop the nodes, move their data directories away, and run `insid restore` with `--cluster`. If you need none of its data, move its files away."
    KeyExpiring "key_expiring" Warning
        "Whoever uses it is refused from then on."
        "Run `insic keys expiry` for a tenant, or `insic operators create` for an operator."
}

impl Finding {
    /// One problem of this kind.
    pub fn saying(self, message: impl Into<String>) -> Attention {
        let (weight, texts) = self.row();
        let [name, consequence, remedy] = texts.map(str::to_owned);
        let severity = if weight == Weight::Warning { WARNING } else { SERIOUS }.to_owned();
        Attention { level: Level::Warning, message: message.into(), node: None, name, severity, consequence, remedy }
            .error_if(weight == Weight::Error)
    }
}

impl Attention {
    /// The same problem, which concerns this node.
    #[must_use]
    pub fn at(self, node: &impl ToString) -> Self {
        Self { node: Some(node.to_string()), ..self }
    }

    /// The same problem, as a serious error if it has gone that far.
    #[must_use]
    pub fn error_if(self, is_error: bool) -> Self {
        if is_error { Self { level: Level::Error, severity: SERIOUS.to_owned(), ..self } } else { self }
    }
}
