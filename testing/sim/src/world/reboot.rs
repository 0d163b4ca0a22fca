//! Reboots all machines with wall clocks that are an hour ahead, except for one. That machine's node has the oldest record
//! of the time, from an earlier term. No key may expire early.

use super::{World, faults::End};
use crate::network::Place;

const AHEAD_MS: i64 = 3_600_000;

impl World {
    /// Crashes the leader. The others follow once they have worked under a new one.
    pub(super) fn crash_leader_first(&mut self) {
        let leader = self.leader().expect("all nodes follow a leader");
        self.hosts[leader].end(&self.net, Some(self.random.next()));
        self.later(1_200, 1_800, End::Reboot { right: leader });
    }

    pub(super) fn reboot(&mut self, right: Place) {
        for place in 0..self.hosts.len() {
            if place != right {
                self.hosts[place].end(&self.net, Some(self.random.next()));
                self.hosts[place].set_outvoted_wall_clock(AHEAD_MS);
            }
        }
        (0..self.hosts.len()).for_each(|place| self.end(End::Start(place)));
        *self.clients.counts.entry("reboots with wrong clocks").or_default() += 1;
        self.later(20, 20, End::CorrectClocks);
    }

    /// Ends the fault once all nodes serve. Until then it asks to be called again.
    pub(super) fn correct_clocks(&mut self) {
        if !self.all_serve() {
            return self.later(20, 20, End::CorrectClocks);
        }
        for host in &mut self.hosts {
            host.correct_outvoted_wall_clock();
        }
        self.trial = None;
    }
}
