//! A large consumer group, in which each consumer's pending entries are compared with a list after every write.

use std::collections::BTreeMap;

use insidb_testkit::Random;

use super::leaderboard::insist;
use crate::harness::redis::Redis;

const ENTRIES: u64 = 3_000;
const CONSUMERS: u64 = 100;

pub(super) struct Pending {
    random: Random,
    /// The consumer of each pending entry.
    owners: BTreeMap<u64, u64>,
}

impl Pending {
    pub(super) fn fill(redis: &mut Redis) -> Self {
        insist(redis, &["XGROUP CREATE tasks g 0 MKSTREAM".to_owned()]);
        for first in (1..=ENTRIES).step_by(100) {
            // A repeated script adds nothing, because its ids are too low.
            let script = format!("for n = {first}, {first} + 99 do redis.pcall('XADD', 'tasks', n, 'a', 1) end");
            insist(redis, &[format!("EVAL \"{script}\" 0")]);
        }
        assert_eq!(insist(redis, &["XLEN tasks".to_owned()]), [ENTRIES.to_string()]);
        let owners: BTreeMap<_, _> = (1..=ENTRIES).map(|id| (id, id % CONSUMERS)).collect();
        for consumer in 0..CONSUMERS {
            let ids = owners.iter().filter(|(_, owner)| **owner == consumer).map(|(id, _)| format!("{id} "));
            insist(redis, &[format!("XCLAIM tasks g c{consumer} 0 {}FORCE JUSTID", String::from_iter(ids))]);
        }
        Self { random: Random::new(2), owners }
    }

    /// Claims or acknowledges an entry, or deletes a consumer. A write of unknown outcome can be repeated.
    pub(super) fn write_and_check(&mut self, redis: &mut Redis) {
        let (id, consumer) = (1 + self.random.below(ENTRIES), self.random.below(CONSUMERS));
        let (command, former) = if self.random.chance(20) {
            self.owners.retain(|_, owner| *owner != consumer);
            (format!("XGROUP DELCONSUMER tasks g c{consumer}"), None)
        } else if self.random.chance(200) {
            (format!("XACK tasks g {id}"), self.owners.remove(&id))
        } else {
            (format!("XCLAIM tasks g c{consumer} 0 {id} FORCE JUSTID"), self.owners.insert(id, consumer))
        };
        insist(redis, &[command]);
        former.into_iter().chain([consumer]).for_each(|consumer| self.check(redis, consumer));
    }

    pub(super) fn check_all(&self, redis: &mut Redis) {
        (0..CONSUMERS).for_each(|consumer| self.check(redis, consumer));
    }

    fn check(&self, redis: &mut Redis, consumer: u64) {
        let reply = insist(redis, &[format!("XPENDING tasks g - + {ENTRIES} c{consumer}")]).remove(0);
        assert!(reply.starts_with('['), "{reply}");
        let found = reply.split(['[', ' ']).filter_map(|word| word.strip_suffix("-0")?.parse::<u64>().ok());
        let expected = self.owners.iter().filter(|(_, owner)| **owner == consumer).map(|(id, _)| *id);
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "c{consumer}");
    }
}
