//! The Lua scripts that the Value Store keeps for a tenant.

use state::{
    bounds::SCRIPTS_BYTES_MAX,
    command::{Admin, Cleanup, Command, KeyRef, Mode, Write, Writes},
    outcome::{Done, Outcome},
};
use storage::{Engine, KeyRange, Read};

use crate::{
    moves::{KEY, Pair, Side},
    words::{parse_key, parse_value},
};

fn load(side: &mut Side, numbers: std::ops::Range<u64>, bytes: usize) {
    let script = |number| Write::Script {
        digest: parse_key(&format!("{number:040}")),
        text: parse_value(&"x".repeat(bytes)),
        is_loaded: number >= 45,
    };
    let writes = Writes::of_root(Vec::from_iter(numbers.map(script)), Mode::Plain);
    side.apply(Command::Writes(Writes { scope: side.entity().scope, api_key: KEY, ..writes }));
}

fn known(side: &Side) -> Vec<u64> {
    (0..50)
        .filter(|number| side.machine.reader().script(side.entity().scope, &format!("{number:040}")).unwrap().is_some())
        .collect()
}

fn finish(side: &mut Side, step: &Cleanup) {
    while matches!(side.apply(Command::Cleanup(step.clone())), Outcome::Done(Done::Purged { done: false, .. })) {}
}

#[test]
fn scripts_are_bounded_count_against_no_quota_and_end_with_their_tenant() {
    let mut pair = Pair::new();
    pair.stay();
    let (scope, side) = (pair.source.entity().scope, &mut pair.source);
    side.upgrade();
    load(side, 0..3, 10);
    let before = side.machine.reader().scripts(scope, false).unwrap().next;
    load(side, 2..5, 10);
    finish(side, &Cleanup::ForgetScripts { scope, before });
    assert_eq!(known(side), [3, 4]);

    load(side, 45..48, 10);
    load(side, 10..42, SCRIPTS_BYTES_MAX as usize / 32);
    assert_eq!(known(side), Vec::from_iter((11..42).chain(45..48)), "only the loaded scripts outlast a flood");
    finish(side, &Cleanup::ForgetLoadedScripts { scope, before: 2 });
    assert_eq!(known(side), Vec::from_iter((11..42).chain([47])));
    assert_eq!(side.machine.reader().usage(scope).unwrap(), Default::default());

    side.apply(Command::Admin(Admin::DeleteKey(KeyRef::Id(KEY))));
    finish(side, &Cleanup::Purge { scope, rows_max: 9 });
    finish(side, &Cleanup::ForgetScripts { scope, before });
    finish(side, &Cleanup::ForgetLoadedScripts { scope, before });
    for kind in [0x45, 0x49] {
        assert!(side.machine.engine().view().scan(KeyRange::prefix(&[kind])).next().is_none());
    }
}
