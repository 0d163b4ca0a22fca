//! What a parsed command knows about itself.

use commands::{Command, ErrorKind, Op, Route};
use state::rights::Rights;

fn with<T>(text: &str, check: impl FnOnce(Result<Command<'_>, commands::Error>) -> T) -> T {
    check(Command::parse(&text.split(' ').map(str::as_bytes).collect::<Vec<_>>()))
}

#[test]
fn a_command_takes_the_cheapest_route_that_can_execute_it() {
    for (route, texts) in [
        (Route::Read, &["GET k", "HGETALL k", "BITFIELD_RO k", "SCAN 0", "PING"][..]),
        (
            Route::Write,
            &["SET k v", "SET k v NX EX 1", "SET k v IFEQ w KEEPTTL", "psetex k 1 v", "DECRBY k 2", "DEL a"],
        ),
        (
            Route::Executor,
            &["SET k v GET", "SET k v EXAT 1", "SET k v IFNE w", "DEL a b", "LPOP k", "EVAL_RO s 0", "PUBLISH c m"],
        ),
    ] {
        texts.iter().for_each(|text| assert_eq!(with(text, |command| command.unwrap().route()), route, "{text}"));
    }
}

#[test]
fn rights_follow_from_the_keys_even_if_other_arguments_are_wrong() {
    let rights = Rights::new(vec!["r".into()], vec!["w".into()]);
    let is_permitted = |text| with(text, |command| command.unwrap().check_rights(&rights).is_ok());
    for text in
        ["GET r", "MSET w1 x w2 x", "COPY r w", "SUNIONSTORE w r", "BLPOP w1 w2 0", "PUBLISH w x", "OBJECT ENCODING r"]
    {
        assert!(is_permitted(text), "{text}");
    }
    for text in [
        "GET x",
        "SET r v",
        "SET r v NOPE",
        "MSET w x r x",
        "COPY w r",
        "COPY x w",
        "RENAME r w",
        "PUBLISH r x",
        "FLUSHDB",
    ] {
        assert!(!is_permitted(text), "{text}");
    }
}

#[test]
fn only_an_unknown_name_or_a_wrong_arity_fails_to_parse() {
    let kind = |text| with(text, |command| command.err().map(|error| error.kind));
    assert_eq!([kind("NOPE"), kind("GET"), kind("SCRIPT NOPE")], [Some(ErrorKind::Invalid); 3]);
    assert_eq!([kind("CLIENT MAINT_NOTIFICATIONS ON"), kind("SENTINEL MASTERS")], [Some(ErrorKind::Probe); 2]);
    assert!(with("INCRBY k x", |command| matches!(command.unwrap().op, Op::Invalid(_))));
}
