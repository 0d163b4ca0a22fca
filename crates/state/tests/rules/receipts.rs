//! Receipts of Redis commands: each is stored once, their replies are bounded, and no row outlives them.

use state::{
    bounds::{REPLIES_KEPT_BYTES, REQUEST_KEPT_MS},
    command::{Atomic, Command, Condition, Mode, Once, Receipt, Write, Writes},
    ids::{RequestId, ScopeId, Store},
    kv::Value,
    outcome::Outcome,
};
use storage::{Engine, KeyRange, Read};

use crate::{
    deadlines::{Step, Timed},
    host::{DiskHost, Host, MemoryHost},
    words::{parse_key, parse_value},
};

/// The tags of the replies, and of their total size.
const TAGS: [u8; 2] = [0x27, 0x28];

fn receipt(number: u8, reply_bytes: usize) -> Receipt {
    let once = Once { request: RequestId([number; 16]), fingerprint: [7; 16] };
    Receipt { once, commands: 3, replies: Value::new(vec![number; reply_bytes], usize::MAX).unwrap() }
}

/// Sets a key, with receipts.
fn command(value: &str, receipts: &[Receipt]) -> Command {
    let put = Write::Put { key: parse_key("k"), value: parse_value(value), condition: Condition::Always, expiry: None };
    let atomic = Atomic { receipts: receipts.into(), reports_absence: true, ..Atomic::default() };
    Command::Writes(Writes::of_root([put], Mode::Atomic(atomic)))
}

fn is_accepted<E: Engine>(store: &mut Timed<E>, value: &str, receipts: &[Receipt]) -> bool {
    matches!(store.apply(command(value, receipts)), Outcome::Writes(outcome) if outcome.result.is_ok())
}

fn stored<E: Engine>(store: &Timed<E>, number: u8) -> Option<Receipt> {
    store.machine.reader().receipt(ScopeId::ROOT, receipt(number, 0).once).unwrap()
}

#[test]
fn writes_are_refused_whole_if_one_of_their_receipts_exists() {
    let mut store = Timed::new(MemoryHost::new().open(Store::Cache));
    assert!(is_accepted(&mut store, "first", &[receipt(1, 5)]));
    assert!(!is_accepted(&mut store, "second", &[receipt(2, 5), receipt(1, 6)]));
    assert!(!is_accepted(&mut store, "third", &[receipt(3, 5), receipt(3, 5)]));
    assert_eq!([1, 2, 3].map(|number| stored(&store, number)), [Some(receipt(1, 5)), None, None]);
    assert_eq!(store.machine.reader().get(ScopeId::ROOT, &parse_key("k")).unwrap().unwrap().value(), b"first");
}

#[test]
fn the_oldest_replies_make_room_and_all_rows_expire() {
    let host = DiskHost::new();
    let (mut store, reply_bytes) = (Timed::new(host.open(Store::Values)), REPLIES_KEPT_BYTES as usize / 16);
    for number in 0..20 {
        assert!(is_accepted(&mut store, "v", &[receipt(number, reply_bytes)]));
    }
    for number in 0..20 {
        // The keys of the rows count too, so 15 fit.
        assert_eq!(stored(&store, number), Some(receipt(number, if number < 5 { 0 } else { reply_bytes })), "{number}");
    }
    let rows = || TAGS.map(|tag| host.engine().view().scan(KeyRange::prefix(&[tag])).count());
    assert_eq!(rows(), [15, 1]);
    store.step(&Step::Wait(2 * REQUEST_KEPT_MS));
    store.step(&Step::Sweep(3));
    assert_eq!((rows(), stored(&store, 19)), ([0, 0], None));
}

#[test]
fn receipts_go_into_the_log() {
    let with = command("v", &[receipt(1, 5), receipt(2, 0)]);
    assert_eq!(postcard::from_bytes::<Command>(&postcard::to_stdvec(&with).unwrap()).unwrap(), with);
}
