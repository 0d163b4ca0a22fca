//! The server's settings, as far as the routes for reload and metrics need them.

/// The settings that differ after a reload.
pub struct Changes {
    /// These are in force now.
    pub applied: Vec<String>,
    /// These take effect at the next start.
    pub needs_restart: Vec<String>,
}

/// The settings and certificates of the running server.
pub trait Settings: Send + Sync {
    /// Reads the files again and applies them. Blocks while it reads.
    ///
    /// # Errors
    /// The mistake in the settings or their files. Nothing has changed then.
    fn reload(&self) -> Result<Changes, String>;

    /// Whether the last reload or renewal of certificates has failed.
    fn has_reload_failed(&self) -> bool;

    /// When each listener's certificate expires, in seconds since the Unix epoch.
    fn certificate_expiries(&self) -> Vec<(&'static str, i64)>;
}
