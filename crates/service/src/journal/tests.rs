use super::*;

fn alias(number: u128) -> Caller {
    Caller { id: ApiKeyId(uuid::Uuid::from_u128(number)), ..Caller::root() }
}

fn excerpt() -> Excerpt {
    Excerpt { address: String::new(), name: String::new(), arguments: Vec::new() }
}

#[test]
fn any_arguments_become_a_few_short_texts() {
    assert_eq!(shorten(b"a\xff\xc3\xa9"), "a\\xffé");
    assert_eq!(shorten(&[b'x'; 200]), format!("{}... (104 more bytes)", "x".repeat(96)));
    for piece in [&b"x"[..], b"\xff", "値".as_bytes(), b"\xf0\x9f"] {
        for count in (0..140).chain([1 << 20]) {
            let short = shorten_all(&vec![&piece.repeat(count); count]);
            assert!(short.len() <= 8 && short.iter().all(|text| text.len() <= 128), "{short:?}");
            assert_eq!(shorten_all(&short), short);
        }
    }
}

#[test]
fn journals_share_the_entries_of_their_node() {
    let (census, scope) = (Census::default(), Journals::default());
    let journal = scope.of(&alias(0), &census);
    for number in 0..1_000 {
        journal.add_slow(7, "get", (Lap::default(), 1), excerpt());
        journal.add_refusal(7, "get", ("invalid", &number.to_string()), excerpt());
        journal.count_error("get", &"E".repeat(number));
        scope.of(&alias(number as u128), &census);
    }
    let lengths = || {
        let entries = journal.entries();
        (entries.slow.len(), entries.refusals.len())
    };
    assert_eq!((lengths(), scope.all().len()), ((ENTRIES_MAX, ENTRIES_MAX), JOURNALS_MAX));
    assert!(journal.entries().errors.len() <= ERROR_CODES_MAX + 1);
    assert!(journal.entries().slow.iter().is_sorted_by(|newer, older| newer.id > older.id));
    let _others = Vec::from_iter((0..NODE_ENTRIES).map(|_| Journals::default().of(&alias(0), &census)));
    scope.end_minute();
    assert_eq!(lengths(), (ENTRIES_MIN, ENTRIES_MIN));
}

#[test]
fn a_flood_of_refusals_is_one_entry() {
    let journal = Journals::default().of(&alias(0), &Census::default());
    journal.add_refusal(1, "set", ("forbidden", "NOPERM"), excerpt());
    (0..1_000).for_each(|at| journal.add_refusal(at, ["get", "set"][at as usize % 2], ("rate", "ERR"), excerpt()));
    assert_eq!(Vec::from_iter(journal.entries().refusals.iter().map(|it| it.count)), [500, 500, 1]);
}

#[test]
fn a_busy_key_is_found_in_a_fixed_sequence_and_forgotten_after_two_minutes() {
    let scope = Journals::default();
    let journal = scope.of(&alias(0), &Census::default());
    for number in (0..320_000).filter(|_| is_sampled()) {
        let key = if number % 16 == 3 { "hot".to_owned() } else { number.to_string() };
        journal.count_key(Store::Cache, key.as_bytes());
    }
    scope.end_minute();
    {
        let entries = journal.entries();
        let found = Vec::from_iter(entries.keys.estimates());
        assert!(matches!(found[..], [(Store::Cache, "hot", 17_000..23_000)]), "{found:?}");
    }
    scope.end_minute();
    assert_eq!(journal.entries().keys.estimates().count(), 0);
}
