//! Eviction under loads of thousands of keys, which the transcripts and the random commands are too small for.

use state::{
    apply::{Payload, StateMachine},
    bounds::{EVICT_KEYS_MAX, EXPIRE_KEYS_MAX},
    command::{Accessed, Batch, Command, Condition, EvictKeys, Eviction, Expiry, Fence, Mode, Victim, Write, Writes},
    ids::{ScopeId, Store},
    kv::Value,
    outcome::{Done, Outcome, Rejection},
};
use storage::Engine;

use crate::{
    host::{Host, MemoryHost},
    random::position,
    words::{parse_key, parse_value},
};

const SCOPE: ScopeId = ScopeId::ROOT;

/// A Cache with one scope.
struct Cache<E: Engine> {
    machine: StateMachine<E>,
    entries: usize,
    quota_bytes: u64,
    eviction: Eviction,
}

fn cache(quota_bytes: usize, eviction: Eviction) -> Cache<impl Engine> {
    Cache { machine: MemoryHost::new().open(Store::Cache), entries: 0, quota_bytes: quota_bytes as u64, eviction }
}

fn set(key: &str, value_bytes: usize) -> Write {
    let value = Value::new(vec![b'v'; value_bytes], usize::MAX).unwrap();
    Write::put(parse_key(key), value, Condition::Always)
}

impl<E: Engine> Cache<E> {
    /// Applies a command in an entry of its own, one second after the last.
    fn apply(&mut self, command: Command) -> Outcome {
        self.entries += 1;
        let batch = Batch { time_unix_ms: self.entries as u64 * 1_000, commands: vec![command] };
        let mut applying = self.machine.begin();
        let mut outcomes = applying.apply(position(self.entries), Payload::Batch(&batch)).unwrap();
        applying.commit().unwrap();
        outcomes.remove(0)
    }

    /// Returns why each write was refused.
    fn pipeline(&mut self, writes: Vec<Write>) -> Vec<Option<Rejection>> {
        let quota_bytes = Some(self.quota_bytes);
        let command = Writes { quota_bytes, ..Writes::of_root(writes, Mode::Independent(self.eviction)) };
        let Outcome::Writes(outcome) = self.apply(Command::Writes(command)) else { panic!() };
        outcome.result.unwrap().results.into_iter().map(Result::err).collect()
    }

    fn has(&self, key: &str) -> bool {
        self.machine.reader().get(SCOPE, &parse_key(key)).unwrap().is_some()
    }

    /// Writes 1,500 keys, and reads each once, five writes later. Returns how many reads missed.
    fn misses(&mut self, key: impl Fn(usize) -> String) -> usize {
        let mut misses = 0;
        for number in 0..1_500_usize {
            assert_eq!(self.pipeline(vec![set(&key(number), 4)]), [None]);
            let read = key(number.saturating_sub(5));
            misses += usize::from(!self.has(&read));
            self.apply(Command::Accessed(Accessed { scope: SCOPE, keys: vec![parse_key(&read)] }));
        }
        misses
    }
}

#[test]
fn new_keys_outlive_old_ones_in_any_order_of_keys() {
    let orders: [fn(usize) -> String; 4] = [
        |number| format!("{number:06}"),
        |number| format!("{:06}", 999_999 - number),
        |number| format!("{:06}", number * 7_919 % 10_007),
        |number| format!("{}{:06}", "p".repeat(300), 999_999 - number),
    ];
    for (order, key) in orders.into_iter().enumerate() {
        let mut cache = cache(300 * (key(0).len() + 4), Eviction::ByUseAndAge);
        assert_eq!(cache.misses(key), 0, "order {order}");
        assert_eq!((0..600).filter(|number| cache.has(&key(*number))).count(), 0, "order {order}");
        let reader = cache.machine.reader();
        assert_eq!((reader.evicted_keys(SCOPE).unwrap(), reader.evicted_keys_total().unwrap()), (1_200, 1_200));
    }
}

/// The expected values come from release a0312c3, whose nodes apply the same entries during an upgrade.
#[test]
fn entries_of_the_release_before_evict_as_they_did_there() {
    assert_eq!(postcard::to_stdvec(&[Eviction::Off, Eviction::ByUse]), postcard::to_stdvec(&[false, true]));
    let mut cache = cache(3_000, Eviction::ByUse);
    let misses = cache.misses(|number| format!("{number:06}"));
    assert_eq!(
        (misses, cache.machine.applied().state_hash.to_string()),
        (1_200, "ca4d8ec0979e5c798800c884e6566751".to_owned())
    );
}

#[test]
fn a_pipeline_stops_at_a_write_that_needs_another_step_of_eviction() {
    let (keys, unfinished) = (3 * EVICT_KEYS_MAX as usize, Some(Rejection::EvictionUnfinished));
    for (eviction, later) in [(Eviction::ByUseAndAge, unfinished), (Eviction::ByUse, None)] {
        let mut cache = cache(10 * keys, eviction);
        cache.pipeline((0..keys).map(|number| set(&format!("{number:06}"), 4)).collect());
        let refusals = cache.pipeline(vec![set("a", 1), set("large", 9 * keys), set("z", 1)]);
        assert_eq!((refusals, cache.has("z")), (vec![None, unfinished, later], later.is_none()));
    }
}

#[test]
fn a_pipeline_stops_at_a_write_that_needs_another_step_of_expiry() {
    let (keys, unfinished) = (3 * EXPIRE_KEYS_MAX as usize, Some(Rejection::EvictionUnfinished));
    let expiring = |number| Write::Put {
        key: parse_key(&format!("{number:06}")),
        value: parse_value("vvvv"),
        condition: Condition::Always,
        expiry: Some(Expiry::After(1)),
    };
    for (eviction, later) in [(Eviction::ExpiredOnly, unfinished), (Eviction::Off, None)] {
        let mut cache = cache(10 * keys, eviction);
        cache.pipeline((0..keys).map(expiring).collect());
        assert_eq!(cache.pipeline(vec![set("large", 9 * keys), set("z", 1)]), [unfinished, later]);
    }
}

#[test]
fn a_write_that_needs_eviction_says_how_much_and_stops_the_later_ones() {
    let mut cache = cache(10, Eviction::ByProposer);
    let refusals = cache.pipeline(vec![set("a", 3), set("b", 3), set("c", 10), set("d", 4), set("e", 0)]);
    let (too_large, needs) =
        (Rejection::QuotaExceeded { used_bytes: 8, quota_bytes: 10 }, Rejection::NeedsEviction { usage_bytes_max: 5 });
    assert_eq!(refusals, [None, None, Some(too_large), Some(needs), Some(Rejection::EvictionUnfinished)]);
    assert!(cache.has("a") && cache.has("b") && !cache.has("e"));
}

#[test]
fn a_named_victim_stays_if_it_was_written_again_or_enough_is_free_or_the_limits_have_changed() {
    let mut cache = cache(100, Eviction::ByProposer);
    cache.pipeline(["a", "b", "c", "d"].map(|key| set(key, 9)).into());
    let victims = ["a", "b", "c", "d"].map(|key| {
        let revision = cache.machine.reader().get(SCOPE, &parse_key(key)).unwrap().unwrap().revision();
        Victim { key: parse_key(key), revision }
    });
    let evict = |usage_bytes_max| {
        Command::EvictKeys(EvictKeys { scope: SCOPE, control_index: 0, usage_bytes_max, victims: victims.to_vec() })
    };
    cache.pipeline(vec![set("a", 9)]);
    assert_eq!(cache.apply(evict(25)), Outcome::Done(Done::Evicted { bytes: 20 }));
    assert_eq!(cache.apply(evict(25)), Outcome::Done(Done::Evicted { bytes: 0 }));
    cache.apply(Command::Fence(Fence { scope: SCOPE, control_index: 1 }));
    assert_eq!(cache.apply(evict(0)), Outcome::Refused(Rejection::Fenced));
    assert_eq!(["a", "b", "c", "d"].map(|key| cache.has(key)), [true, false, false, true]);
    assert_eq!(cache.machine.reader().evicted_keys(SCOPE).unwrap(), 2);
}
