//! The setting `memory`, which sizes the pools and caches that are not set by name.
//!
//! The process, its fixed buffers, the named pools and the least size of each other pool come first. The rest is divided by the shares in
//! [`POOLS`]. `just bench --suite small` measures the result.

use http::request::body::BodyBounds;

use super::{Config, Memory, check::Fault};

const MIB: u64 = 1 << 20;
/// The program, its threads, the store's filters and compaction, and a backup or restore.
const BASE_BYTES: u64 = 64 * MIB;
/// The log's cache, the Cache's log, each store's histories, and two for subscriptions.
const BUFFERS: u64 = 6;
/// Each of those gets this part of the memory, up to its size without a budget.
const BUFFER_DIVISOR: u64 = 64;
const BUFFER_BYTES_MAX: u64 = 64 * MIB;
/// The memory for each processor that serves requests, and for each arena of the allocator.
const THREAD_BYTES: u64 = 256 * MIB;
pub(super) const WORK_BYTES_MIN: u64 = 32 * MIB;

/// A tenant gets half of a pool. Reading a value reserves up to eight times its size for the work, and twice for the reply.
const WORK_PER_VALUE: u64 = 16;
const ANSWER_PER_VALUE: u64 = 4;

struct Pool {
    name: &'static str,
    get: fn(&Config) -> u64,
    set: fn(&mut Config, u64),
    /// The memory that each unit of the setting takes, with its copies and overhead.
    cost: f64,
    share: u64,
    /// Whether it grows beyond its default.
    is_cache: bool,
    least: fn(&Config) -> u64,
}

macro_rules! pools {
    ($($name:ident $(.$inner:tt)?: $cost:expr, $share:expr, $is_cache:expr, $least:expr;)*) => {
        [$(Pool {
            name: stringify!($name),
            get: |config| config.$name$(.$inner)? as u64,
            set: |config, size| config.$name$(.$inner)? = size as _,
            cost: $cost,
            share: $share,
            is_cache: $is_cache,
            least: $least,
        },)*]
    };
}

const POOLS: [Pool; 8] = pools! {
    cache_bytes_max.0:                 2.0, 18, true,  |_| 4 * MIB;
    cache_overhead_bytes_max.0:        2.0, 18, true,  |_| 4 * MIB;
    values_page_cache_bytes.0:         1.0, 10, true,  |_| 4 * MIB;
    values_dirty_bytes_max.0:          3.0, 14, false, Config::dirty_bytes_min;
    body_bytes_in_flight_max.0:        3.0,  4, false, |it| BodyBounds::bytes_max(it.max_value_size.0) as u64;
    answer_bytes_in_flight_max.0:      2.0,  8, false, |it| BodyBounds::answer_bytes_max(it.max_value_size.0) as u64;
    work_bytes_in_flight_max.0:        1.2, 20, false, |it| WORK_BYTES_MIN.max(WORK_PER_VALUE * it.max_value_size.0 as u64);
    connections_max:              32_768.0,  8, false, |_| 256;
};

/// These follow the size of a pool.
const CHECKPOINT: &str = "checkpoint_bytes";
const NEW_QUOTA: &str = "new_key_bytes_in_memory";

fn sized_names() -> impl Iterator<Item = &'static str> {
    POOLS.iter().map(|pool| pool.name).chain([CHECKPOINT, NEW_QUOTA])
}

fn buffer_bytes(budget: u64) -> u64 {
    (budget / BUFFER_DIVISOR).min(BUFFER_BYTES_MAX)
}

/// The least budget that has room for pools of these sizes.
fn needed_bytes(size: impl Fn(&Pool) -> u64) -> u64 {
    let bytes =
        BASE_BYTES + (POOLS.iter().map(|pool| pool.cost * size(pool) as f64).sum::<f64>() as u64).min(u64::MAX / 2);
    bytes + BUFFERS * bytes.div_ceil(BUFFER_DIVISOR - BUFFERS).min(BUFFER_BYTES_MAX)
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

    /// The memory that the node takes with all pools full. An overhead without a bound counts as much as the Cache.
    pub(crate) fn peak_bytes(&self) -> u64 {
        self.budget().unwrap_or_else(|| {
            needed_bytes(|pool| Some((pool.get)(self)).filter(|size| *size > 0).unwrap_or(self.cache_bytes_max.0))
        })
    }

    /// The largest value that a tenant can read within the budget.
    pub(super) fn readable_bytes(&self) -> Option<u64> {
        let bytes = (self.work_bytes_in_flight_max.0 as u64 / WORK_PER_VALUE)
            .min(self.answer_bytes_in_flight_max.0 as u64 / ANSWER_PER_VALUE);
        self.budget().map(|_| (bytes / MIB * MIB).max(self.max_value_size.0 as u64))
    }

    /// The size of each buffer that has no setting.
    pub(crate) fn buffer_bytes(&self) -> usize {
        buffer_bytes(self.budget().unwrap_or(u64::MAX)) as usize
    }

    /// The most processors that the node uses for requests, and the most arenas of its allocator.
    pub(crate) fn threads_max(&self) -> Option<u64> {
        self.budget().map(|bytes| (bytes / THREAD_BYTES).max(2))
    }

    /// Whether `memory` decides this setting.
    pub(super) fn is_sized(&self, name: &str) -> bool {
        self.memory != Memory::Unset && !self.is_named(name) && sized_names().any(|it| it == name)
    }

    /// A file that lists all pools was generated, so nobody has chosen those that have their defaults.
    pub(super) fn forget_listed_defaults(&mut self) {
        if sized_names().all(|name| self.is_named(name)) {
            let changed = [Self::default(), Self::recommended()].map(|it| it.differences(self));
            sized_names()
                .filter(|name| !changed.iter().all(|names| names.contains(name)))
                .for_each(|name| _ = self.named.0.remove(name));
        }
    }

    fn dirty_bytes_min(&self) -> u64 {
        (4 * MIB).max(if self.is_named(CHECKPOINT) { self.checkpoint_bytes.0 } else { 0 })
    }

    pub(super) fn size_pools(&mut self) -> Result<(), Fault> {
        if self.memory == Memory::Unset {
            return Ok(());
        }
        self.check_value_size()?;
        let budget = self.budget().ok_or(("memory", "the system does not tell it: give a size".to_owned()))?;
        let (sized, named): (Vec<_>, Vec<_>) = POOLS.iter().partition(|pool| self.is_sized(pool.name));
        if let Some(unbounded) = named.iter().find(|pool| (pool.get)(self) == 0) {
            return Err((unbounded.name, "it cannot be 0 beside `memory`: remove it".to_owned()));
        }
        let needed = needed_bytes(|pool| if self.is_sized(pool.name) { pool.least } else { pool.get }(self));
        if needed > budget {
            let is_raised = self.max_value_size.0 > Self::default().max_value_size.0;
            let names = Vec::from_iter(named.iter().map(|pool| pool.name).chain(is_raised.then_some("max_value_size")));
            let advice =
                if names.is_empty() { String::new() } else { format!(", or lower or remove `{}`", names.join("`, `")) };
            return Err((
                "memory",
                format!(
                    "{} are too little: give the node {} MiB{advice}",
                    if budget < MIB { format!("{budget} bytes") } else { format!("{} MiB", budget / MIB) },
                    needed.div_ceil(MIB)
                ),
            ));
        }
        let spare = (budget - needed).saturating_sub(BUFFERS * (buffer_bytes(budget) - buffer_bytes(needed)));
        let (shares, defaults) = (sized.iter().map(|pool| pool.share).sum::<u64>(), Self::default());
        for pool in sized {
            let least = (pool.least)(self);
            let size = (least + ((spare / shares * pool.share) as f64 / pool.cost) as u64).min(if pool.is_cache {
                u64::MAX
            } else {
                (pool.get)(&defaults)
            });
            (pool.set)(self, least.max(if size > MIB { size / MIB * MIB } else { size }));
        }
        if self.is_sized(CHECKPOINT) {
            self.checkpoint_bytes.0 = defaults.checkpoint_bytes.0.min(self.values_dirty_bytes_max.0 / 4);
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
            .chain(self.readable_bytes().map(|bytes| ("the largest value of any tenant", bytes, 16 * MIB)))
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
    fn the_pools_fit_every_budget_from_the_one_that_the_refusal_names() {
        for named in ["", "cache_bytes_max = '1GiB'", "max_value_size = '8MiB'", "checkpoint_bytes = '40MiB'"] {
            let with = |mib: u64| settled(&format!("memory = '{mib}MiB'\n{named}"));
            let least: u64 = with(1).unwrap_err().split(' ').filter_map(|word| word.parse().ok()).nth(1).unwrap();
            assert!(with(least - 1).is_err());
            for mib in (0..20).map(|power| least + (1 << power) - 1) {
                let config = with(mib).unwrap();
                assert!(needed_bytes(|pool| (pool.get)(&config)) <= mib * MIB, "{named}: {mib}");
                assert!(!named.starts_with("cache") || config.cache_bytes_max.0 == 1 << 30);
            }
        }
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
