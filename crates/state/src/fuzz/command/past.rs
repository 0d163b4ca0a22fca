//! Seeds with the steps of the archive and of a restore.

use crate::{
    command::{Cleanup, Command},
    history::{self, Base, Moment, Piece, Point},
    ids::{ApiKeyId, NodeId, ScopeId},
    kv::{Key, Value},
    member::{Edit, Kind as Collection, position},
    moves::{Content, Item},
    restore::{
        Action, Fit, Kind, Order, Page, Past, Step, Work,
        missing::{Merge, Request},
    },
};

/// Each batch runs `present`, which creates the tenant and gives it keys, before and after its steps.
pub(super) fn batches((key, scope): (ApiKeyId, ScopeId), present: &[Command]) -> Vec<Vec<Command>> {
    let point = Point { index: 0, time_ms: 5 };
    let piece = Piece { first: 1, last: 1, last_ms: 5, bytes: 9, opens_span: true, is_encrypted: false };
    let base = Base { point, name: "b".to_owned(), bytes: 9, log_bytes: 0, recipients: Vec::new() };
    let archive = [
        history::Step::Mark { offset_ms: 7, window_ms: 9 },
        history::Step::Based(base),
        history::Step::Archived(piece, vec![(scope, Default::default())]),
        history::Step::Branch(3),
        history::Step::ArchivedIn(Default::default(), history::Mount(None), piece, Vec::new()),
        history::Step::Scrub,
        history::Step::Scrubbed(NodeId(1), 0),
        history::Step::Trim(1),
    ];

    let name = Key::new("a", 64).expect("it is short");
    let item = |content| Item { key: name.clone(), revision: 1, ttl_ms: Some(9), content };
    let mut members = Edit::new(Collection::Hash, true);
    members.push(&position(0), Some(b"m"));
    let value = Value::new("17", 64).expect("it is short");
    let page = Page(vec![item(Content::Rows(members.into())), item(Content::Value(value))]);
    // A job's id is the index of its first entry.
    let step = |job, action| Command::Restore(Box::new(Step { scope, job, action }));
    let job = |kind, last: &[Action]| {
        let order = Order { kind, source: (key, scope), key, at: Moment::Index(0), nonce: 1 };
        let past = Past { point, keys: 1, bytes: 3, expired_keys: 0 };
        let work = [Work::Found(past), Work::Fill(0, page.clone())].map(|work| Action::Work(1, work));
        let actions = [&[Action::Begin(order), Action::Claim(1)], &work[..], last, &[Action::Discard(2)]].concat();
        Vec::from_iter(actions.into_iter().map(|action| step(0, action)))
    };
    let order = Order { kind: Kind::Missing, source: (key, scope), key, at: Moment::Index(0), nonce: 1 };
    let (request, past) =
        (Request { selection: Default::default(), again: false }, Past { point, keys: 2, bytes: 3, expired_keys: 0 });
    let (part, next) =
        (Item { key: Key::new("z", 64).expect("it is short"), ..page.0[0].clone() }, Some(b"z".to_vec()));
    let merges = [
        Work::Found(past),
        Work::Merge(
            0,
            Merge { items: page.0[1..].into(), part: Some((part.clone(), false)), next, ..Merge::default() }.into(),
            1,
        ),
        Work::Merge(1, Merge { part: Some((part, true)), ..Merge::default() }.into(), 2),
    ];
    let missing = [Action::BeginMissing(order, request.into()), Action::Claim(1)]
        .into_iter()
        .chain(merges.map(|work| Action::Work(1, work)));
    let purge = Command::Cleanup(Cleanup::Purge { scope, rows_max: 2 });
    let steps = [
        archive.map(|step| Command::History(step.into())).into(),
        job(Kind::InPlace, &[Action::Work(1, Work::Commit(Fit::Keep(0))), Action::Switch, Action::Finish]),
        job(
            Kind::InPlace,
            &[Action::Work(1, Work::SkipRevisions(9)), Action::Work(1, Work::Commit(Fit::Keep(0))), Action::GiveUp],
        ),
        [job(Kind::Copy, &[Action::Cancel]), vec![purge]].concat(),
        [Action::EmptyCache, Action::OpenCache, Action::Discard(2)].map(|action| step(1, action)).into(),
        missing.map(|action| step(0, action)).collect(),
    ];
    steps.map(|steps| [present, &steps, present].concat()).into()
}
