//! Shifts the wall clocks of running nodes. Each node preloads `libfaketime`, which reads the offset from a file.
//!
//! The monotonic clock is left alone, since neither an administrator nor a time server can set it.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, bail, ensure};

/// Where Debian's package `faketime` and other distributions install the library.
const LIBRARY_PATHS: [&str; 5] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
    "/usr/lib64/faketime/libfaketimeMT.so.1",
    "/usr/local/lib/faketime/libfaketimeMT.so.1",
];

const DAY_SECONDS: i64 = 86_400;

/// The library that moves clocks.
pub(crate) struct FakeClock {
    library: PathBuf,
    dir: PathBuf,
}

impl FakeClock {
    /// Finds and tests the library, or returns why it is unusable. The offset files are kept in `dir`.
    pub(crate) fn find(dir: &Path, nodes: usize) -> anyhow::Result<Self> {
        let Some(library) = LIBRARY_PATHS.iter().map(PathBuf::from).find(|path| path.exists()) else {
            bail!("libfaketime is not here (Debian: package `faketime`)");
        };
        let clock = Self { library, dir: dir.to_owned() };
        for number in 0..nodes {
            clock.set(number, 0)?;
        }
        let unix_seconds = |offset| -> anyhow::Result<i64> {
            clock.set(0, offset)?;
            let mut date = Command::new("date");
            date.arg("+%s").envs(clock.environment(0)).stdin(Stdio::null());
            let output = date.output().context("there is no program `date`")?;
            String::from_utf8_lossy(&output.stdout).trim().parse().context("`date` printed no number")
        };
        let (then, now) = (unix_seconds(-2 * DAY_SECONDS)?, unix_seconds(0)?);
        ensure!(now - then > DAY_SECONDS, "libfaketime does not move the clock of `date`");
        Ok(clock)
    }

    fn file(&self, number: usize) -> PathBuf {
        self.dir.join(format!("node{number}.clock"))
    }

    /// The variables that give a node this clock.
    pub(crate) fn environment(&self, number: usize) -> Vec<(&'static str, String)> {
        vec![
            ("LD_PRELOAD", self.library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", self.file(number).display().to_string()),
            ("FAKETIME_CACHE_DURATION", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
        ]
    }

    /// Sets a node's wall clock offset from the true time. It takes effect within a second.
    pub(crate) fn set(&self, number: usize, offset_seconds: i64) -> anyhow::Result<()> {
        let path = self.file(number);
        let new = path.with_extension("clock.new");
        // Replace the file atomically: the node may read it at any moment.
        std::fs::write(&new, format!("{offset_seconds:+}s\n")).context("cannot write the clock's offset")?;
        std::fs::rename(&new, &path).context("cannot write the clock's offset")
    }
}
