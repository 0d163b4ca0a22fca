//! The setting `memory`: the sizes of the node's [budget](service::ledger::Budget), and the limits that follow from them.
//!
//! Only the Cache cannot give memory back on demand. So it alone has a fixed part, which leaves enough for the largest request.
//! `just bench --suite small,capacity` measures the result.

use service::ledger::Sizes;
use state::bounds::VALUE_BYTES_MAX_LIMIT;

use super::{Bytes, Config, Line, Memory, check::Fault};

const MIB: u64 = 1 << 20;
const BUDGET_BYTES_MIN: u64 = 128 * MIB;
/// The program, its threads, and the buffers of an empty store.
const BASE_BYTES: u64 = 40 * MIB;
/// The Cache's part of the rest. The allocator needs more for it while the sizes of its values change.
const CACHE_PERCENT: u64 = 55;
/// On a machine that it shares, the Cache takes at most a quarter, but may always take this much for its data and for its overhead.
const SHARED_CACHE_BYTES: u64 = 1 << 30;
/// The least size of each of the Cache's two limits, and of the dirty rows.
const LIMIT_BYTES_MIN: u64 = 4 * MIB;
/// A value is in memory at most so many times at once, as when a script stores it on a leader.
const VALUE_COPIES: u64 = 7;
/// The log's cache, the Cache's log and each store's histories get this part of the memory, up to a limit.
const BUFFER_DIVISOR: u64 = 64;
const BUFFER_BYTES_MAX: u64 = 64 * MIB;
/// The memory for each connection of a listener, for each processor that serves requests, and for each arena of the allocator.
const CONNECTION_BYTES: u64 = 64 << 10;
const THREAD_BYTES: u64 = 256 * MIB;
const ARENA_BYTES: u64 = 512 * MIB;
pub(super) const WORK_BYTES_MIN: u64 = 32 * MIB;

/// The settings that `memory` decides within the ceilings that are named. Those of bytes in flight keep their defaults, as ceilings.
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

fn whole_mib(bytes: u64) -> u64 {
    bytes / MIB * MIB
}

impl Config {
    /// The bytes that `memory` stands for.
    fn memory_bytes(&self) -> u64 {
        match self.memory {
            Memory::Auto => platform::memory_bytes().unwrap_or(0).max(BUDGET_BYTES_MIN),
            Memory::Bytes(bytes) => bytes,
        }
    }

    /// The least budget that serves a value of `max_value_size` beside a full Cache.
    fn least_budget(&self) -> u64 {
        let needed = VALUE_COPIES * self.max_value_size.0.min(VALUE_BYTES_MAX_LIMIT) as u64;
        let mut budgets = (BUDGET_BYTES_MIN..).step_by(MIB as usize);
        budgets.find(|budget| sizes(*budget).request_bytes as u64 >= needed).expect("the search has no end")
    }

    /// The budget. With `auto` on a machine that is too small for `max_value_size`, it exceeds the machine, and the doctor says so.
    pub(crate) fn budget(&self) -> u64 {
        self.memory_bytes().max(self.least_budget())
    }

    pub(crate) fn budget_sizes(&self) -> Sizes {
        sizes(self.budget())
    }

    /// The largest value that works in every command, also beside a full Cache.
    pub(super) fn value_bytes_max(&self) -> u64 {
        let in_budget = self.budget_sizes().request_bytes as u64 / VALUE_COPIES;
        // A tenant gets half of each ceiling.
        let in_ceilings = (self.work_bytes_in_flight_max.0 / 16).min(self.answer_bytes_in_flight_max.0 / 4) as u64;
        whole_mib(in_budget.min(in_ceilings)).max(self.max_value_size.0 as u64)
    }

    /// The largest command in the log, which every member must hold several times.
    pub(super) fn command_bytes_max(&self) -> u64 {
        let in_budget = (self.budget_sizes().request_bytes as u64 / 4).max(3 * self.max_value_size.0 as u64 + MIB);
        in_budget.min(self.body_bytes_in_flight_max.0 as u64)
    }

    /// As [`consensus::Options::backlog_bytes_max`].
    pub(crate) fn backlog_bytes_max(&self) -> u64 {
        (self.budget_sizes().request_bytes as u64 / 3).max(self.command_bytes_max() + MIB)
    }

    /// The size of each buffer that has no setting.
    pub(crate) fn buffer_bytes(&self) -> usize {
        (self.budget() / BUFFER_DIVISOR).min(BUFFER_BYTES_MAX) as usize
    }

    /// The most processors that the node uses for requests.
    pub(crate) fn threads_max(&self) -> u64 {
        (self.budget() / THREAD_BYTES).max(2)
    }

    /// The most arenas of the allocator. Memory that is free in one is of no use to the others.
    pub(crate) fn arenas_max(&self) -> u64 {
        (self.budget() / ARENA_BYTES).max(1)
    }

    /// Whether `memory` alone decides this setting.
    pub(super) fn is_sized(&self, name: &str) -> bool {
        !self.is_named(name) && SIZED.contains(&name)
    }

    /// A file that lists most settings was generated, so nobody has chosen the sizes and the limits of new keys that have their defaults.
    pub(super) fn forget_listed_defaults(&mut self) {
        if self.named.all.len() > Self::NAMES.len() / 2 {
            let changed = Self::default().differences(self);
            let is_default =
                |name: &&&str| name.starts_with("new_key_") && !SIZED.contains(name) && !changed.contains(name);
            Self::NAMES.iter().filter(is_default).for_each(|name| self.forget(name));
        }
        if SIZED.into_iter().all(|name| self.is_named(name)) {
            let of_init = Self { cache_overhead_bytes_max: Bytes(SHARED_CACHE_BYTES), ..Self::default() };
            let changed = [Self::default(), of_init].map(|it| it.differences(self));
            SIZED
                .into_iter()
                .filter(|name| !changed.iter().all(|names| names.contains(name)))
                .for_each(|name| self.forget(name));
        }
    }

    /// The ceiling that a setting names. 0 is none.
    fn ceiling(&self, name: &str, Bytes(bytes): Bytes<u64>) -> Option<u64> {
        (self.is_named(name) && bytes > 0).then_some(bytes)
    }

    /// The limits on the Cache's keys and values, and on their overhead. Its rows may take the sum of both, which is at most `all_bytes`.
    fn cache_limits(&self, all_bytes: u64) -> (u64, u64) {
        let (data, overhead) =
            (self.ceiling(CACHE, self.cache_bytes_max), self.ceiling(OVERHEAD, self.cache_overhead_bytes_max));
        // Without a container's limit, the machine has other programs too.
        let is_shared = self.memory == Memory::Auto && !platform::has_memory_limit() && data.is_none();
        let shared_bytes = SHARED_CACHE_BYTES.saturating_add(overhead.unwrap_or(0).max(SHARED_CACHE_BYTES));
        let all_bytes = if is_shared { all_bytes.min(shared_bytes.max(self.memory_bytes() / 4)) } else { all_bytes };
        let overhead = overhead.unwrap_or(u64::MAX);
        let usual = whole_mib(all_bytes - overhead.min(LIMIT_BYTES_MIN.max(all_bytes / 8)));
        let data = data.filter(|data| *data <= all_bytes - LIMIT_BYTES_MIN).unwrap_or(usual);
        (data, if overhead <= all_bytes - data { overhead } else { whole_mib(all_bytes - data) })
    }

    fn check_budget(&self) -> Result<(), Fault> {
        let (Memory::Bytes(given), needed) = (self.memory, self.least_budget()) else { return Ok(()) };
        if needed <= given {
            return Ok(());
        }
        let advice = if needed > BUDGET_BYTES_MIN { ", or lower `max_value_size`" } else { "" };
        let given = if given < MIB { format!("{given} bytes") } else { format!("{} MiB", given / MIB) };
        Err(("memory", format!("{given} are too little: give the node {} MiB{advice}", needed / MIB)))
    }

    /// Gives each setting in [`SIZED`] the value that is in effect.
    pub(super) fn size_pools(&mut self) -> Result<(), Fault> {
        self.check_value_size().and_then(|()| self.check_budget())?;
        let (asked, defaults, memory) = (self.lines(), Self::default(), self.memory_bytes());
        // Unlike other ceilings, a named one of the dirty rows comes out of the Cache's part.
        let named_dirty =
            self.ceiling(DIRTY, self.values_dirty_bytes_max).or(self.ceiling(CHECKPOINT, self.checkpoint_bytes));
        let named_dirty = named_dirty.unwrap_or(0).min(whole_mib(cache_bytes(memory) / 2));
        (self.cache_bytes_max.0, self.cache_overhead_bytes_max.0) =
            self.cache_limits(cache_bytes(memory) - named_dirty);
        self.values_dirty_bytes_max.0 = match self.is_sized(DIRTY) {
            true => whole_mib(memory / 32).min(defaults.values_dirty_bytes_max.0).max(named_dirty),
            false => named_dirty,
        };
        self.checkpoint_bytes.0 = self.checkpoint_bytes.0.min(self.values_dirty_bytes_max.0);
        if self.is_sized(CHECKPOINT) {
            self.checkpoint_bytes.0 = defaults.checkpoint_bytes.0.min(self.values_dirty_bytes_max.0 / 4);
        }
        if self.is_sized(BLOCKS) {
            self.values_page_cache_bytes.0 = whole_mib(cache_bytes(memory)) as usize;
        }
        if self.is_sized(CONNECTIONS) {
            self.connections_max = defaults.connections_max.min((memory / CONNECTION_BYTES) as usize);
        }
        if self.is_sized(NEW_QUOTA) {
            self.new_key_bytes_in_memory.0 = defaults.new_key_bytes_in_memory.0.min(self.cache_bytes_max.0 / 4);
        }
        let changed =
            asked.into_iter().zip(self.lines()).filter(|(it, now)| it.value != now.value && self.is_named(it.name));
        let ceilings = Vec::from_iter(changed.map(|(it, _)| (it.name, it.value)));
        self.named.ceilings.extend(ceilings);
        Ok(())
    }

    /// The settings as they were named, also those that `memory` has lowered.
    pub(super) fn named_lines(&self) -> Vec<Line> {
        let named =
            |line: Line| Line { value: self.named.ceilings.get(line.name).cloned().unwrap_or(line.value), ..line };
        self.lines().into_iter().map(named).collect()
    }

    /// A warning for each named size that the budget does not reach.
    pub(crate) fn unreached_ceilings(&self) -> impl Iterator<Item = String> {
        self.lines().into_iter().filter_map(|Line { name, value, .. }| {
            let named = self.named.ceilings.get(name).filter(|named| *named != "0")?;
            Some(format!("`{name}` is {named}, but `memory` allows only {value}"))
        })
    }

    /// A line for each limit that `memory` has lowered.
    pub(crate) fn lowered_limits(&self) -> Vec<String> {
        let show = |size: u64| if size < MIB { size.to_string() } else { format!("{} MiB", size / MIB) };
        let lines = self.lines().into_iter().zip(Self::default().lines()).filter(|(line, _)| self.is_sized(line.name));
        let sizes =
            lines.filter_map(|(line, usual)| Some((line.name, line.value.parse().ok()?, usual.value.parse().ok()?)));
        sizes
            .chain([("the largest value of any tenant", self.value_bytes_max(), VALUE_BYTES_MAX_LIMIT as u64)])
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

    fn capacity_mib(text: &str) -> [u64; 4] {
        let it = settled(text).unwrap().declaration().capacity;
        [it.cache_bytes, it.overhead_bytes.unwrap(), it.command_bytes.unwrap(), it.value_bytes.unwrap()]
            .map(|it| it / MIB)
    }

    #[test]
    fn the_cache_fits_every_budget_from_the_one_that_the_refusal_names() {
        let large = ["cache_bytes_max", "cache_overhead_bytes_max", "values_dirty_bytes_max"]
            .map(|it| format!("{it} = '1GiB'"));
        let others = ["", "max_value_size = '8MiB'", "checkpoint_bytes = '40MiB'", "cache_overhead_bytes_max = 0"];
        for named in large.iter().chain([&large.join("\n")]).map(String::as_str).chain(others) {
            let with = |mib: u64| settled(&format!("memory = '{mib}MiB'\n{named}"));
            let least: u64 = with(1).unwrap_err().split(' ').filter_map(|word| word.parse().ok()).nth(1).unwrap();
            assert!(with(least - 1).is_err());
            for mib in (0..20).map(|power| least + (1 << power) - 1) {
                let Config { cache_bytes_max: Bytes(data), cache_overhead_bytes_max: Bytes(overhead), .. } =
                    with(mib).unwrap();
                assert!(
                    data + overhead <= cache_bytes(mib * MIB) && data.min(overhead) >= LIMIT_BYTES_MIN,
                    "{named}: {mib}"
                );
                assert!(!named.starts_with("cache_bytes") || mib < 4_096 || data == 1 << 30);
            }
        }
    }

    #[test]
    fn a_named_size_is_a_ceiling_within_the_budget() {
        assert_eq!(capacity_mib("memory = '512m'"), [227, 32, 33, 18]);
        assert_eq!(capacity_mib("memory = '128MiB'"), [42, 6, 4, 2]);
        assert_eq!(capacity_mib("memory = '512m'\ncache_bytes_max = '100MiB'"), [100, 159, 33, 18]);
        let text = "memory = '512m'\ncache_bytes_max = '1GiB'";
        assert_eq!(capacity_mib(text), [227, 32, 33, 18]);
        let config = settled(text).unwrap();
        assert_eq!(config.unreached_ceilings().count(), 1);
        assert!(
            config.agreed()[CACHE] == "1073741824" && config.to_file().contains("\ncache_bytes_max = 1073741824\n")
        );
    }

    /// 0.7.0 without `memory` had 1 GiB for data, and `insid init` allowed as much for their overhead.
    #[test]
    fn the_cache_holds_what_it_held_without_a_budget_if_the_machine_has_the_memory() {
        let (data, overhead) = Config::default().cache_limits(cache_bytes(4 << 30));
        assert!(data >= 1 << 30 && data + overhead >= 2 << 30, "{data} {overhead}");
    }

    #[test]
    fn a_generated_file_follows_a_budget_that_is_added_or_changed() {
        let small = settled("memory = '512MiB'").unwrap();
        let listed = Config::default().to_toml().replace("memory = \"auto\"", "memory = '512MiB'");
        assert_eq!(settled(&listed).as_ref(), Ok(&small));
        assert_eq!(settled(&small.to_file().replace("512MiB", "2GiB")), settled("memory = '2GiB'"));
        assert_eq!(settled("memory = ''"), settled(""));
    }
}
