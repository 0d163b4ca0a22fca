//! Clones a simulated machine's data directory onto a new machine.

use std::fs;

use storage::fs::Disk as _;

use super::Host;
use crate::network::Place;

impl Host {
    /// Creates a machine at `place` from a crash-consistent snapshot of this machine's disk. The copy has all synced
    /// data, and the seed `torn` decides which unsynced data it has.
    pub(crate) fn copied_to(&self, place: Place, torn: u64) -> Self {
        let mut copy = Self::new(place, &self.home, self.random.fork(&format!("copy {place}")), self.drift_ppm);
        (copy.node, copy.disk) = (self.node, self.disk.copy_torn(torn));
        let (from, to) = (self.data_dir(), copy.data_dir());
        fs::create_dir_all(to.join("store")).expect("an empty directory");
        for entry in fs::read_dir(&from).expect("a data directory") {
            let file = entry.expect("a data directory").path();
            if file.is_file() {
                fs::copy(&file, to.join(file.file_name().expect("a file"))).expect("there is room");
            }
        }
        copy.disk.create_dir(&to).expect("the disk works");
        for dir in ["log", "store"] {
            let (from, to) = (from.join(dir), to.join(dir));
            let Ok(names) = copy.disk.list(&from) else { continue };
            copy.disk.create_dir(&to).expect("the disk works");
            for name in names {
                copy.disk.rename(&from.join(&name), &to.join(&name)).expect("the disk works");
            }
            for dir in [&from, &to] {
                copy.disk.sync_dir(dir).expect("the disk works");
            }
        }
        copy
    }
}
