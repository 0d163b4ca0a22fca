//! Archives of a cluster that is rolled back, and whose files fail.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    io::Read,
    sync::Arc,
};

use state::{
    apply::{Content, Entry},
    command::{Batch, Command, Mode, Write, Writes},
    hash::StateHash,
    history::Step,
    ids::{Position, Store},
    kv::Key,
};
use storage::MemoryEngine;

use super::*;
use crate::{Identities, Origin, Writer, names::Names, piece};

const CLUSTER: &str = "00000000-0000-0000-0000-000000000007";

/// The files, and the time, which no rollback turns back.
#[derive(Default)]
struct Shelf {
    /// `None` stands for a file that the destination fails to serve.
    files: RefCell<BTreeMap<String, Option<Vec<u8>>>>,
    now_ms: Cell<u64>,
}

/// A clone is a copy of the data directory.
#[derive(Clone)]
struct Cluster<'a> {
    shelf: &'a Shelf,
    log: Vec<Entry>,
    has_lines: bool,
}

fn empty() -> StateMachine<MemoryEngine> {
    StateMachine::open(Arc::default(), Store::Values).unwrap()
}

impl Source for Shelf {
    fn list(&self, prefix: &str, _: &str) -> io::Result<Vec<String>> {
        Ok(self.files.borrow().keys().filter(|name| name.starts_with(prefix)).cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(io::Cursor::new(self.files.borrow()[name].clone().ok_or(io::ErrorKind::TimedOut)?)))
    }
}

impl Shelf {
    fn rebuild(&self, line: Option<LineId>, at: Option<u64>) -> Result<StateHash, Error> {
        let (identities, mut machine) = (Identities::default(), empty());
        let wanted = Wanted { at: at.map(Moment::Index), only: None, watch: &|_| Ok(()) };
        Archive::open(Files::new(self, &identities, CLUSTER), Choice::Line(line))?.build(&mut machine, &wanted)?;
        Ok(machine.applied().state_hash)
    }

    fn check(&self) -> Result<Checked, Error> {
        Archive::open(Files::new(self, &Identities::default(), CLUSTER), Choice::Line(None))?
            .check(&mut empty(), &|_| Ok(()))
    }

    fn change(&self, name: &str, change: impl FnOnce(&mut Option<Vec<u8>>)) {
        change(self.files.borrow_mut().get_mut(name).unwrap());
    }
}

impl<'a> Cluster<'a> {
    fn new(shelf: &'a Shelf, has_lines: bool) -> Self {
        let mut cluster = Self { shelf, log: Vec::new(), has_lines };
        cluster.append(Command::History(Step::Mark { offset_ms: 0, window_ms: 0 }.into()));
        let (name, point) = (cluster.restart().backup(), cluster.state().applied().point());
        let base = history::Base { point, name, bytes: 0, log_bytes: 0, recipients: Vec::new() };
        cluster.append(Command::History(Step::Based(base).into()));
        cluster
    }

    fn append(&mut self, command: Command) {
        self.shelf.now_ms.update(|ms| ms + 1_000);
        let content = Content::Batch(Batch { time_unix_ms: self.shelf.now_ms.get(), commands: vec![command] }.into());
        self.log.push(Entry { position: Position { term: 1, index: self.log.len() as u64 + 1 }, content });
    }

    fn state(&self) -> StateMachine<MemoryEngine> {
        let mut machine = empty();
        let mut applying = machine.begin();
        self.log.iter().for_each(|entry| applying.replay(entry, None).unwrap());
        applying.commit().unwrap();
        machine
    }

    fn line(&self) -> LineId {
        self.state().reader().lineage().unwrap().current()
    }

    fn restart(&mut self) -> &mut Self {
        if self.has_lines {
            self.append(Command::History(Step::Branch(0).into()));
        }
        self
    }

    fn write(&mut self, count: usize) -> &mut Self {
        for _ in 0..count {
            let key = Key::new(self.shelf.now_ms.get().to_string(), 64).unwrap();
            self.append(Command::Writes(Writes::of_root([Write::bump(key, 1)], Mode::Plain)));
        }
        self
    }

    fn backup(&self) -> String {
        let (state, name) = (self.state().reader(), Names::of(&CLUSTER).backup(self.shelf.now_ms.get(), false));
        let (created, cluster_id, version, unix_offset_ms) = Default::default();
        let head = Head { created, cluster_id, version, unix_offset_ms, origin: Origin::of(&state).unwrap() };
        let file = Writer::new(&head, state.export()).unwrap().flat_map(Result::unwrap).collect();
        self.shelf.files.borrow_mut().insert(name.clone(), Some(file));
        name
    }

    /// Stores and notes a piece. Returns its name, its last index, and the state's hash there.
    fn archive(&mut self) -> (String, u64, StateHash) {
        let (state, line) = (self.state().reader(), self.line());
        let (first, last) = (state.history().unwrap().unwrap().archived() + 1, self.log.len() as u64);
        let (cluster_id, clock, origin) = (CLUSTER.to_owned(), Clock::new(0), Origin::of(&state).unwrap());
        let head = piece::Head { cluster_id, first, last, state_hash: None, opens_span: first == 1, clock, origin };
        let file = piece::encode(&head, &self.log[first as usize - 1..], &Default::default()).unwrap();
        let name = Names::of(&CLUSTER).piece(line, (first, last), false);
        self.shelf.files.borrow_mut().insert(name.clone(), Some(file));
        let last_ms = self.shelf.now_ms.get();
        let piece = history::Piece { first, last, last_ms, bytes: 0, opens_span: false, is_encrypted: false };
        let note = match line {
            LineId::NONE => Step::Archived(piece, Vec::new()),
            line => Step::ArchivedIn(line, history::Mount(None), piece, Vec::new()),
        };
        self.append(Command::History(note.into()));
        (name, last, state.applied().unwrap().state_hash)
    }
}

#[test]
fn each_history_of_a_cluster_that_was_rolled_back_is_rebuilt_by_itself() {
    // A copy of a running node shares its line with the history that is abandoned.
    for (was_stopped, writes) in [true, false].into_iter().flat_map(|it| [(it, 2), (it, 5), (it, 9)]) {
        let shelf = Shelf::default();
        let mut abandoned = Cluster::new(&shelf, true);
        abandoned.write(3).archive();
        let mut cluster = abandoned.clone();
        if was_stopped { abandoned.restart() } else { &mut abandoned }.write(5).backup();
        let (.., abandoned_hash) = abandoned.archive();
        let (_, index, hash) = cluster.restart().write(writes).archive();
        assert_eq!([None, Some(index)].map(|at| shelf.rebuild(None, at).unwrap()), [hash; 2]);
        assert_eq!(shelf.rebuild(Some(abandoned.line()), None).unwrap(), abandoned_hash);
        assert_eq!(shelf.check().unwrap().windows[0].1.index, index);
    }
}

#[test]
fn a_rollback_without_lines_is_named_wherever_it_leaves_a_choice() {
    let shelf = Shelf::default();
    let mut abandoned = Cluster::new(&shelf, false);
    let (_, common, common_hash) = abandoned.write(3).archive();
    let mut cluster = abandoned.clone();
    abandoned.write(9).archive();
    abandoned.backup();
    let (_, index, _) = cluster.write(2).archive();
    for result in
        [shelf.rebuild(None, None).map(drop), shelf.rebuild(None, Some(index)).map(drop), shelf.check().map(drop)]
    {
        assert!(matches!(result, Err(Error::Ambiguous { index, .. }) if index == common + 2), "{result:?}");
    }
    assert_eq!(shelf.rebuild(None, Some(common)).unwrap(), common_hash);
    cluster.write(20).backup();
    let (.., hash) = cluster.write(1).archive();
    assert_eq!(shelf.rebuild(None, None).unwrap(), hash);
}

#[test]
fn pieces_that_a_rollback_has_replaced_are_named_from_the_first_on() {
    let shelf = Shelf::default();
    let mut abandoned = Cluster::new(&shelf, false);
    let (_, common, common_hash) = abandoned.write(3).archive();
    let mut cluster = abandoned.clone();
    let ends = [(); 3].map(|()| abandoned.write(2).archive().1);
    assert_eq!([(); 2].map(|()| cluster.write(2).archive().1), ends[..2]);
    for result in ends.map(|end| shelf.rebuild(None, Some(end))) {
        assert!(matches!(result, Err(Error::Ambiguous { .. })), "{result:?}");
    }
    assert_eq!(shelf.rebuild(None, Some(common)).unwrap(), common_hash);
}

#[test]
fn a_later_line_that_cannot_be_read_casts_doubt_if_it_overlaps() {
    for is_rolled_back in [false, true] {
        let (shelf, identities) = (Shelf::default(), Identities::default());
        let mut cluster = Cluster::new(&shelf, true);
        let copy = cluster.clone();
        cluster.write(3).archive();
        let (name, ..) = if is_rolled_back { copy } else { cluster }.restart().write(9).archive();
        shelf.change(&name, |file| *file = Some(Vec::new()));
        let archive = Archive::open(Files::new(&shelf, &identities, CLUSTER), Choice::Line(None)).unwrap();
        assert_eq!(archive.may_be_abandoned, is_rolled_back);
    }
}

#[test]
fn the_check_tells_a_lost_first_piece_from_retention() {
    let shelf = Shelf::default();
    let mut cluster = Cluster::new(&shelf, true);
    let [(first, ..), (second, ..)] = [(); 2].map(|()| cluster.write(2).archive());
    cluster.write(1).backup();
    cluster.write(1).archive();
    cluster.write(1).archive();
    shelf.files.borrow_mut().remove(&first);
    assert!(matches!(shelf.check(), Err(Error::Missing { .. })));
    shelf.files.borrow_mut().remove(&second);
    assert_eq!(shelf.check().unwrap().windows.len(), 2);
}

#[test]
fn a_backup_gives_way_only_if_the_log_leads_past_it() {
    let shelf = Shelf::default();
    let mut cluster = Cluster::new(&shelf, true);
    let (_, archived, _) = cluster.write(3).archive();
    let (name, created_unix_ms) = (cluster.write(3).backup(), shelf.now_ms.get());
    shelf.change(&name, |file| *file = None);
    let error = shelf.rebuild(None, None).unwrap_err();
    assert!(error.may_pass() && error.nearest().is_none(), "{error}");
    shelf.change(&name, |file| *file = Some(b"damaged".to_vec()));
    let error = shelf.rebuild(None, None).unwrap_err();
    assert_eq!((error.damaged(), error.nearest().unwrap().index), (&[name][..], archived));

    cluster.append(Command::NoteBackup(state::command::LastBackup {
        created_unix_ms,
        bytes: 0,
        node: state::ids::NodeId(1),
    }));
    let (.., hash) = cluster.archive();
    assert_eq!(shelf.rebuild(None, None).unwrap(), hash);
}

#[test]
fn a_piece_that_fails_ends_the_rebuild_and_the_check_and_only_a_lost_one_suggests_an_earlier_state() {
    for failing in 0..3 {
        let shelf = Shelf::default();
        let mut cluster = Cluster::new(&shelf, true);
        let (name, ..) = &[(); 3].map(|()| cluster.restart().write(2).archive())[failing];
        let is_final = || shelf.check().is_err().then(|| shelf.rebuild(None, None).unwrap_err().nearest().is_some());
        shelf.change(name, |file| *file = None);
        assert_eq!(is_final(), Some(false));
        shelf.change(name, |file| *file = Some(Vec::new()));
        assert_eq!(is_final(), Some(true));
        shelf.files.borrow_mut().remove(name);
        // No file tells of the newest piece.
        assert_eq!(is_final(), (failing < 2).then_some(true));
    }
}
