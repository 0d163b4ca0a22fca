//! The setting `memory`: the sizes of the node's [budget](service::ledger::Budget), and the limits that follow from them.
//!
//! Only the Cache cannot give memory back on demand. So it alone has a fixed part, which leaves enough for the largest request.
//! `just bench --suite small,capacity` measures the result.

use http::request::body::BodyBounds;
use service::ledger::Sizes;
use state::{bounds::VALUE_BYTES_MAX_LIMIT, feature::Feature};

use super::{Config, Memory, check::Fault};

const MIB: u64 = 1 << 20;
const BUDGET_BYTES_MIN: u64 = 128 * MIB;
/// The program, its threads, and the buffers of an empty store.
const BASE_BYTES: u64 = 40 * MIB;
/// The Cache's part of the rest. The allocator needs more for it while the sizes of its values change.
const CACHE_PERCENT: u64 = 55;
/// The least size of each of the Cache's two limits, and of the dirty rows.
const LIMIT_BYTES_MIN: u64 = 4 * MIB;
/// A value is in memory at most so many times at once, as when a script stores it on a leader.
const VALUE_COPIES: u64 = 7;
/// The log's cache, the Cache's log and each store's histories get this part of the memory, up to their size without a budget.
const BUFFER_DIVISOR: u64 = 64;
const BUFFER_BYTES_MAX: u64 = 64 * MIB;
/// The memory for each connection of a listener, for each processor that serves requests, and for each arena of the allocator.
const CONNECTION_BYTES: u64 = 64 << 10;
const THREAD_BYTES: u64 = 256 * MIB;
const ARENA_BYTES: u64 = 512 * MIB;
pub(super) const WORK_BYTES_MIN: u64 = 32 * MIB;

/// The settings that `memory` decides unless they are named. Those of bytes in flight keep their defaults, as ceilings.
const SIZED: [&str; 10] = [
    CACHE,
    OVERHEAD,
    BLOCKS,
    DIRTY,
    CHECKPOINT,
    CONNECTIONS,
    NEW_QUOTA,
    "body_bytes_in_flight_max",
    "answer_bytes_in_flight_max",
    "work_bytes_in_flight_max",
];
const CACHE: &str = "cache_bytes_max";
const OVERHEAD: &str = "cache_overhead_bytes_max";
const BLOCKS: &str = "values_page_cache_bytes";
const DIRTY: &str = "values_dirty_bytes_max";
const CHECKPOINT: &str = "checkpoint_bytes";
const CONNECTIONS: &str = "connections_max";
const NEW_QUOTA: &str = "new_key_bytes_in_memory";

/// The memory for the rows of the Cache.
fn cache_bytes(budget: u64) -> u64 {
    budget.saturating_sub(BASE_BYTES) / 100 * CACHE_PERCENT
}

fn sizes(budget: u64) -> Sizes {
    let sizes = Sizes { total_bytes: budget as usize, base_bytes: BASE_BYTES as usize, request_bytes: 0 };
    Sizes { request_bytes: sizes.soft_bytes().saturating_sub((BASE_BYTES + cache_bytes(budget)) as usize), ..sizes }
}

fn buffer_bytes(budget: u64) -> u64 {
    (budget / BUFFER_DIVISOR).min(BUFFER_BYTES_MAX)
}

fn whole_mib(bytes: u64) -> u64 {
    bytes / MIB * MIB
}

impl Config {
    /// The bytes that `memory` stands for.
    pub(crate) fn budget(&self) -> Option<u64> {
        match self.memory {
            Memory::Unset => None,
            Memory::Auto => platform::memory_bytes(),
            Memory::Bytes(bytes) => Some(bytes),
        }
    }

    pub(crate) fn budget_sizes(&self) -> Option<Sizes> {
        self.budget().map(sizes)
    }

    /// About the memory that the node takes at all its limits. An overhead without a bound counts as much as the Cache.
    pub(crate) fn peak_bytes(&self) -> u64 {
        let (cache, overhead) = (self.cache_bytes_max.0, self.cache_overhead_bytes_max.0);
        // Each limit with the copies of its bytes. A follower may hold the Cache twice.
        let limits = [
            (cache, 2),
            (if overhead == 0 { cache } else { overhead }, 2),
            (self.values_page_cache_bytes.0 as u64, 1),
            (self.values_dirty_bytes_max.0, 3),
            (self.body_bytes_in_flight_max.0 as u64, 3),
            (self.answer_bytes_in_flight_max.0 as u64, 2),
            (self.work_bytes_in_flight_max.0 as u64, 1),
            (self.connections_max as u64, CONNECTION_BYTES),
        ];
        let sum =
            || limits.iter().map(|(limit, copies)| limit.saturating_mul(*copies)).fold(BASE_BYTES, u64::saturating_add);
        self.budget().unwrap_or_else(sum)
    }

    /// The largest value that works in every command, also beside a full Cache.
    pub(super) fn value_bytes_max(&self) -> Option<u64> {
        let in_budget = self.budget_sizes()?.request_bytes as u64 / VALUE_COPIES;
        // A tenant gets half of each ceiling.
        let in_ceilings = (self.work_bytes_in_flight_max.0 / 16).min(self.answer_bytes_in_flight_max.0 / 4) as u64;
        let held = self.spare_bytes_of_level_9().map_or(u64::MAX, |spare| 2 * MIB + spare / 96);
        Some(whole_mib(in_budget.min(in_ceilings).min(held)).max(self.max_value_size.0 as u64))
    }

    /// The largest command in the log, which every member must hold several times.
    pub(super) fn command_bytes_max(&self) -> Option<u64> {
        let in_budget = (self.budget_sizes()?.request_bytes as u64 / 4).max(3 * self.max_value_size.0 as u64 + MIB);
        let held =
            self.spare_bytes_of_level_9().map(|spare| BodyBounds::bytes_max(self.max_value_size.0) as u64 + spare / 75);
        Some(held.unwrap_or(in_budget).min(self.body_bytes_in_flight_max.0 as u64))
    }

    /// As [`consensus::Options::backlog_bytes_max`].
    pub(crate) fn backlog_bytes_max(&self) -> u64 {
        self.budget_sizes()
            .zip(self.command_bytes_max())
            .map_or(u64::MAX, |(sizes, command)| (sizes.request_bytes as u64 / 3).max(command + MIB))
    }

    /// Set while the level is held for the way back to release 0.6: the memory that this release divides among its fixed pools. The node
    /// then admits no more data than those hold.
    fn spare_bytes_of_level_9(&self) -> Option<u64> {
        let is_held = (1..Feature::PooledMemory.level()).contains(&self.feature_level_max);
        self.budget().filter(|_| is_held).map(|budget| budget.saturating_sub(208 * MIB + 6 * buffer_bytes(budget)))
    }

    /// The size of each buffer that has no setting.
    pub(crate) fn buffer_bytes(&self) -> usize {
        buffer_bytes(self.budget().unwrap_or(u64::MAX)) as usize
    }

    /// The most processors that the node uses for requests.
    pub(crate) fn threads_max(&self) -> Option<u64> {
        self.budget().map(|bytes| (bytes / THREAD_BYTES).max(2))
    }

    /// The most arenas of the allocator. Memory that is free in one is of no use to the others.
    pub(crate) fn arenas_max(&self) -> Option<u64> {
        self.budget().map(|bytes| (bytes / ARENA_BYTES).max(1))
    }

    /// Whether `memory` decides this setting.
    pub(super) fn is_sized(&self, name: &str) -> bool {
        self.memory != Memory::Unset && !self.is_named(name) && SIZED.contains(&name)
    }

    /// A file that lists all these settings was generated, so nobody has chosen those that have their defaults.
    pub(super) fn forget_listed_defaults(&mut self) {
        if SIZED.into_iter().all(|name| self.is_named(name)) {
            let changed = [Self::default(), Self::recommended()].map(|it| it.differences(self));
            SIZED
                .into_iter()
                .filter(|name| !changed.iter().all(|names| names.contains(name)))
                .for_each(|name| _ = self.named.0.remove(name));
        }
    }

    fn named(&self, name: &str, bytes: u64) -> Option<u64> {
        self.is_named(name).then_some(bytes)
    }

    /// The memory of the dirty rows, if a setting decides it. Unlike other ceilings, it comes out of the Cache's part.
    fn named_dirty_bytes(&self) -> u64 {
        let bytes =
            self.named(DIRTY, self.values_dirty_bytes_max.0).or(self.named(CHECKPOINT, self.checkpoint_bytes.0));
        bytes.unwrap_or(0)
    }

    /// Checks that the budget holds the data that the named settings admit.
    fn check_budget(&self, budget: u64) -> Result<(), Fault> {
        let of_cache = [(CACHE, self.cache_bytes_max.0), (OVERHEAD, self.cache_overhead_bytes_max.0)];
        if let Some((name, _)) = of_cache.iter().find(|(name, bytes)| self.named(name, *bytes) == Some(0)) {
            return Err((name, "it cannot be 0 beside `memory`: remove it".to_owned()));
        }
        let least = of_cache.iter().map(|(name, bytes)| self.named(name, *bytes).unwrap_or(LIMIT_BYTES_MIN));
        let (data_bytes, value_bytes) =
            (least.fold(self.named_dirty_bytes(), u64::saturating_add), self.max_value_size.0 as u64);
        let for_data = (data_bytes.div_ceil(CACHE_PERCENT).saturating_mul(100)).saturating_add(BASE_BYTES);
        let for_values = (BUDGET_BYTES_MIN..)
            .step_by(MIB as usize)
            .find(|budget| sizes(*budget).request_bytes as u64 >= VALUE_COPIES * value_bytes);
        let needed = for_data.max(for_values.unwrap_or(u64::MAX));
        if needed <= budget {
            return Ok(());
        }
        let is_raised = self.max_value_size.0 > Self::default().max_value_size.0;
        let named = [CACHE, OVERHEAD, DIRTY, CHECKPOINT].into_iter().filter(|name| self.is_named(name));
        let names = Vec::from_iter(named.chain(is_raised.then_some("max_value_size"))).join("`, `");
        let advice = if names.is_empty() { names } else { format!(", or lower or remove `{names}`") };
        let given = if budget < MIB { format!("{budget} bytes") } else { format!("{} MiB", budget / MIB) };
        Err(("memory", format!("{given} are too little: give the node {} MiB{advice}", needed.div_ceil(MIB))))
    }

    /// The limits on the Cache's keys and values, and on their overhead. Its rows may take the sum of both.
    fn cache_limits(&self, budget: u64) -> (u64, u64) {
        let all_bytes = cache_bytes(budget) - self.named_dirty_bytes();
        // Without a container's limit, the machine has other programs too.
        let shares_machine = self.memory == Memory::Auto && !platform::has_memory_limit();
        let is_capped = shares_machine && !self.is_named(CACHE) && !self.is_named(OVERHEAD);
        let all_bytes = if is_capped { all_bytes.min(budget / 4) } else { all_bytes };
        let held_bytes = self.spare_bytes_of_level_9().map_or(u64::MAX, |spare| LIMIT_BYTES_MIN + spare / 100 * 9);
        let beside = |other: u64| whole_mib((all_bytes - other).min(held_bytes));
        let overhead = self.named(OVERHEAD, self.cache_overhead_bytes_max.0);
        let data = self
            .named(CACHE, self.cache_bytes_max.0)
            .unwrap_or_else(|| beside(overhead.unwrap_or(LIMIT_BYTES_MIN.max(all_bytes / 8))));
        (data, overhead.unwrap_or_else(|| beside(data)))
    }

    pub(super) fn size_pools(&mut self) -> Result<(), Fault> {
        if self.memory == Memory::Unset {
            return Ok(());
        }
        self.check_value_size()?;
        let budget = self.budget().ok_or(("memory", "the system does not tell it: give a size".to_owned()))?;
        self.check_budget(budget)?;
        (self.cache_bytes_max.0, self.cache_overhead_bytes_max.0) = self.cache_limits(budget);
        let defaults = Self::default();
        if self.is_sized(BLOCKS) {
            self.values_page_cache_bytes.0 = whole_mib(cache_bytes(budget)) as usize;
        }
        if self.is_sized(DIRTY) {
            self.values_dirty_bytes_max.0 =
                whole_mib(budget / 32).min(defaults.values_dirty_bytes_max.0).max(self.named_dirty_bytes());
        }
        if self.is_sized(CHECKPOINT) {
            self.checkpoint_bytes.0 = defaults.checkpoint_bytes.0.min(self.values_dirty_bytes_max.0 / 4);
        }
        if self.is_sized(CONNECTIONS) {
            self.connections_max = defaults.connections_max.min((budget / CONNECTION_BYTES) as usize);
        }
        if self.is_sized(NEW_QUOTA) {
            self.new_key_bytes_in_memory.0 = defaults.new_key_bytes_in_memory.0.min(self.cache_bytes_max.0 / 4);
        }
        Ok(())
    }

    /// A line for each limit that `memory` has lowered.
    pub(crate) fn lowered_limits(&self) -> Vec<String> {
        let show = |size: u64| if size < MIB { size.to_string() } else { format!("{} MiB", size / MIB) };
        let lines =
            self.lines().into_iter().zip(Self::recommended().lines()).filter(|(line, _)| self.is_sized(line.name));
        let sizes =
            lines.filter_map(|(line, usual)| Some((line.name, line.value.parse().ok()?, usual.value.parse().ok()?)));
        sizes
            .chain(
                self.value_bytes_max()
                    .map(|bytes| ("the largest value of any tenant", bytes, VALUE_BYTES_MAX_LIMIT as u64)),
            )
            .filter(|(_, size, usual)| size < usual)
            .map(|(name, size, usual)| format!("{name}: {} instead of {}", show(size), show(usual)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{Environment, file},
        *,
    };

    fn settled(text: &str) -> Result<Config, String> {
        let mut config = file::parse(text, "f", "".as_ref()).unwrap();
        config.settle(&Environment::default(), &[]).map_err(|error| error.message).map(|()| config)
    }

    #[test]
    fn the_cache_fits_every_budget_from_the_one_that_the_refusal_names() {
        for named in ["", "cache_bytes_max = '1GiB'", "max_value_size = '8MiB'", "checkpoint_bytes = '40MiB'"] {
            let with = |mib: u64| settled(&format!("memory = '{mib}MiB'\n{named}"));
            let least: u64 = with(1).unwrap_err().split(' ').filter_map(|word| word.parse().ok()).nth(1).unwrap();
            assert!(with(least - 1).is_err());
            for mib in (0..20).map(|power| least + (1 << power) - 1) {
                let config = with(mib).unwrap();
                assert!(
                    config.cache_bytes_max.0 + config.cache_overhead_bytes_max.0 <= cache_bytes(mib * MIB),
                    "{named}: {mib}"
                );
                assert!(!named.starts_with("cache") || config.cache_bytes_max.0 == 1 << 30);
            }
        }
    }

    #[test]
    fn a_held_level_keeps_the_capacity_of_the_release_before() {
        let mib = |text| {
            let it = settled(text).unwrap().declaration().capacity;
            [it.cache_bytes, it.overhead_bytes.unwrap(), it.command_bytes.unwrap(), it.value_bytes.unwrap()]
                .map(|it| it / MIB)
        };
        assert_eq!(mib("memory = '512MiB'\nfeature_level_max = 9"), [27, 27, 21, 4]);
        assert_eq!(mib("memory = '512m'"), [227, 32, 33, 18]);
        assert_eq!(mib("memory = '128MiB'"), [42, 6, 4, 2]);
    }

    #[test]
    fn a_generated_file_follows_a_budget_that_is_added_or_changed() {
        let small = settled("memory = '512MiB'").unwrap();
        assert_eq!(
            settled(&Config::default().to_file().replace("memory = \"\"", "memory = '512MiB'")).as_ref(),
            Ok(&small)
        );
        assert_eq!(settled(&small.to_file().replace("512MiB", "2GiB")), settled("memory = '2GiB'"));
        assert_eq!(settled(""), Ok(Config::default()));
    }
}
