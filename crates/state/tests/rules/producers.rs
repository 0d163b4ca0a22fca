//! A producer's requests are applied once and in ascending order, and leave one row.

use state::{
    bounds::{REPLIES_KEPT_BYTES, REQUEST_KEPT_MS},
    command::{Atomic, Cleanup, Command, Condition, Counter, Flush, Mode, Once, Receipt, Write, Writes},
    ids::{ApiKeyId, RequestId, ScopeId, Store},
    kv::Value,
    outcome::{Done, Outcome, Rejection},
};
use storage::{Engine, KeyRange, Read};

use crate::{
    deadlines::{Step, Timed},
    host::{DiskHost, Host, MemoryHost},
    words::{parse_key, parse_value},
};

const TAG: u8 = 0x2d;

fn request(producer: u8, sequence: u64) -> Once {
    Once::sequenced(RequestId([producer; 16]), sequence)
}

fn increment(atomic: Atomic) -> Writes {
    let add = Write::Add { key: parse_key("n"), delta: 1, counter: Counter::Signed };
    Writes::of_root([add], Mode::Atomic(Atomic { reports_absence: true, ..atomic }))
}

fn plain(once: Once) -> Writes {
    increment(Atomic { once: Some(once), ..Atomic::default() })
}

fn receipt(once: Once, reply_bytes: usize) -> Receipt {
    Receipt { once, commands: 2, replies: Value::new(vec![7; reply_bytes], usize::MAX).unwrap() }
}

fn with_receipts(receipts: &[Receipt]) -> Writes {
    increment(Atomic { receipts: receipts.into(), ..Atomic::default() })
}

fn sum<E: Engine>(store: &mut Timed<E>, writes: Writes) -> Result<i64, Rejection> {
    let Outcome::Writes(outcome) = store.apply(Command::Writes(writes)) else { panic!() };
    outcome.result.map(|accepted| accepted.sum.unwrap()).map_err(|refusal| refusal.rejection)
}

fn at_level(host: &DiskHost, level: u32) -> Timed<impl Engine + use<>> {
    let mut store = Timed::new(host.open(Store::Values));
    store.raise(level);
    store
}

#[test]
fn a_repeat_gets_the_first_result_at_any_later_time_and_an_abandoned_request_is_refused() {
    let host = DiskHost::new();
    let mut store = at_level(&host, 8);
    assert_eq!([request(1, 5), request(2, 3)].map(|once| sum(&mut store, plain(once))), [Ok(1), Ok(2)]);
    store.step(&Step::Wait(10 * REQUEST_KEPT_MS));
    store.step(&Step::Sweep(100));
    assert_eq!(sum(&mut store, plain(request(1, 5))), Ok(1));
    assert_eq!(sum(&mut store, plain(request(1, 7))), Ok(3));
    assert_eq!([5, 6].map(|late| sum(&mut store, plain(request(1, late)))), [Err(Rejection::Fenced); 2]);
    assert_eq!(host.engine().view().scan(KeyRange::prefix(&[TAG])).count(), 2);
}

#[test]
fn a_delayed_attempt_does_not_succeed_after_its_repeat_was_refused() {
    let host = DiskHost::new();
    let mut store = at_level(&host, 8);
    let put = Write::put(parse_key("n"), parse_value("text"), Condition::Always);
    store.apply(Command::Writes(Writes::of_root([put], Mode::Plain)));
    assert_eq!(sum(&mut store, plain(request(1, 1))), Err(Rejection::NotAnInteger));
    store.step(&Step::Delete('n'));
    assert_eq!([1, 2].map(|at| sum(&mut store, plain(request(1, at)))), [Err(Rejection::NotAnInteger), Ok(1)]);
}

#[test]
fn a_receipt_replaces_only_an_earlier_one_and_only_long_replies_are_pushed_out() {
    let host = DiskHost::new();
    let mut store = at_level(&host, 8);
    let (short, long) = (receipt(request(1, 5), 1_024), receipt(request(2, 5), 1_025));
    assert_eq!(sum(&mut store, with_receipts(&[short.clone(), long.clone()])), Ok(1));
    for late in [4, 5] {
        assert_eq!(sum(&mut store, with_receipts(&[receipt(request(1, late), 1)])), Err(Rejection::RevisionDiffers));
    }
    let found = |store: &Timed<_>, once| store.machine.reader().receipt(ScopeId::ROOT, once).unwrap();
    assert_eq!([4, 5, 6].map(|at| found(&store, request(2, at))), [Some(long.clone()), Some(long.clone()), None]);
    sum(&mut store, with_receipts(&[receipt(request(3, 1), REPLIES_KEPT_BYTES as usize - 100)])).unwrap();
    assert_eq!([short.once, long.once].map(|once| found(&store, once)), [Some(short), Some(receipt(long.once, 0))]);
    store.machine.reader().recount().unwrap();
}

#[test]
fn a_flush_takes_effect_once() {
    for command in [Command::Flush, Command::FlushLazily] {
        let host = DiskHost::new();
        let mut store = at_level(&host, 9);
        let flush = |sequence| {
            let (space, once) = (Default::default(), Some(request(1, sequence)));
            command(Flush { scope: ScopeId::ROOT, api_key: ApiKeyId::ROOT, control_index: 0, space, once })
        };
        assert_eq!(postcard::from_bytes::<Command>(&postcard::to_stdvec(&flush(5)).unwrap()).unwrap(), flush(5));
        assert_eq!(sum(&mut store, plain(request(2, 1))), Ok(1));
        assert_eq!(store.apply(flush(5)), Outcome::Done(Done::Accepted));
        assert_eq!(sum(&mut store, plain(request(2, 2))), Ok(1));
        assert_eq!(
            [5, 4].map(|at| store.apply(flush(at))),
            [Outcome::Done(Done::Accepted), Outcome::Refused(Rejection::Fenced)]
        );
        assert_eq!(
            sum(&mut store, plain(request(2, 3))),
            Ok(2),
            "neither the repeat nor the abandoned flush has ended the key"
        );
        store.machine.reader().recount().unwrap();
    }
}

#[test]
fn producers_need_their_feature_level() {
    let host = DiskHost::new();
    let mut store = at_level(&host, 7);
    assert_eq!([1, 2].map(|at| sum(&mut store, plain(request(1, at)))), [Ok(1), Err(Rejection::RequestReused)]);
}

#[test]
fn no_producer_outlives_its_scope() {
    let (host, scope) = (MemoryHost::new(), ScopeId(uuid::Uuid::from_u128(1)));
    let mut store = Timed::new(host.open(Store::Cache));
    store.raise(8);
    for producer in 0..10 {
        sum(
            &mut store,
            Writes { scope, ..with_receipts(&[receipt(request(producer, 1), 300 * usize::from(producer))]) },
        )
        .unwrap();
    }
    store.apply(Command::Cleanup(Cleanup::CloseScope(scope)));
    let purge = Command::Cleanup(Cleanup::Purge { scope, rows_max: 3 });
    while matches!(store.apply(purge.clone()), Outcome::Done(Done::Purged { done: false, .. })) {}
    assert_eq!([TAG, 0x27, 0x28].map(|tag| host.engine().view().scan(KeyRange::prefix(&[tag])).count()), [0; 3]);
}
