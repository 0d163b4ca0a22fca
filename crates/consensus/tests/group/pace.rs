//! Tests that a client that writes faster than the disk is paced by the checkpoint's progress, instead of waiting for
//! its end.

use std::{
    sync::{Arc, Mutex, mpsc},
    time::Duration,
};

use consensus::{
    CheckpointPolicy, Error, Group, Options, env::System, log::memory::MemoryLog, transport::wire::Solitary,
    types::Peer,
};
use state::{
    apply::StateMachine,
    command::{Command, Mode, Registry, Write, Writes},
    ids::{NodeId, ScopeId, Store},
    kv::Key,
};
use storage::{Backlog, Engine, MemoryEngine, Pause, Row};
use tokio::time::{Instant, timeout};

enum End {
    Written,
    DiskFull,
}

/// An engine whose backlog and checkpoint duration the test controls.
struct Slow {
    rows: MemoryEngine,
    backlog: Arc<Mutex<Backlog>>,
    began: mpsc::Sender<()>,
    /// Ends the running checkpoint, with success or with a full disk.
    goes_on: Mutex<mpsc::Receiver<End>>,
}

impl Engine for Slow {
    type View = <MemoryEngine as Engine>::View;
    type Transaction<'a> = <MemoryEngine as Engine>::Transaction<'a>;

    fn view(&self) -> Self::View {
        self.rows.view()
    }

    fn begin(&self) -> Self::Transaction<'_> {
        self.rows.begin()
    }

    fn replace<E: From<storage::Error>>(&self, rows: impl Iterator<Item = Result<Row, E>>) -> Result<(), E> {
        self.rows.replace(rows)
    }

    fn checkpoint_when(
        &self,
        ready: impl FnOnce(&Self::View) -> storage::Result<()>,
        pause: Pause<'_>,
    ) -> storage::Result<Self::View> {
        let view = self.rows.checkpoint_when(ready, pause)?;
        *self.backlog.lock().unwrap() = Backlog { active_bytes: 50_000, frozen_bytes: 600_000, ..Backlog::default() };
        // The test may have dropped the receiver.
        let _ = self.began.send(());
        match self.goes_on.lock().unwrap().recv() {
            Ok(End::Written) => {
                *self.backlog.lock().unwrap() = Backlog::default();
                Ok(view)
            }
            Ok(End::DiskFull) | Err(_) => {
                *self.backlog.lock().unwrap() = Backlog { active_bytes: 1_000_000, ..Backlog::default() };
                Err(storage::Error::DiskFull { path: "/store".to_owned() })
            }
        }
    }

    fn checkpointed(&self) -> Self::View {
        self.rows.checkpointed()
    }

    fn backlog(&self) -> Backlog {
        *self.backlog.lock().unwrap()
    }
}

fn bump() -> Command {
    let writes = vec![Write::bump(Key::new("n", 10).unwrap(), 1)];
    Command::Writes(Writes::of_root(writes, Mode::Plain))
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

/// Starts a group over a [`Slow`] engine. Returns the group, the engine's backlog, a receiver for the start of a
/// checkpoint, and a sender that ends it.
async fn start(
    backlog: Backlog,
    applied_bytes: u64,
) -> (Group<Slow>, Arc<Mutex<Backlog>>, mpsc::Receiver<()>, mpsc::Sender<End>) {
    let (began, has_begun) = mpsc::channel();
    let (go_on, goes_on) = mpsc::channel();
    let backlog = Arc::new(Mutex::new(backlog));
    let engine = Slow { rows: MemoryEngine::new(), backlog: backlog.clone(), began, goes_on: Mutex::new(goes_on) };
    let machine = StateMachine::open(Arc::new(engine), Store::Values).unwrap();
    let checkpoints =
        CheckpointPolicy { applied_bytes, interval: Duration::from_secs(3_600), dirty_bytes_max: 1_000_000 };
    let options = Options { checkpoints, ..Options::for_tests(1) };
    let group = Group::start(options, MemoryLog::default(), Solitary, machine, Arc::new(System::new())).await.unwrap();
    group.found([(group.member(), Peer::default())].into()).await.unwrap();
    group.await_serving(Duration::from_secs(10)).await.unwrap();
    (group, backlog, has_begun, go_on)
}

/// Lets backpressure see that memory is scarce, and then that the active layer has grown beyond the reserve.
async fn exhaust(group: &Group<Slow>, backlog: &Mutex<Backlog>, active_bytes: u64) {
    group.submit(bump(), soon()).await.unwrap();
    backlog.lock().unwrap().active_bytes = active_bytes;
    // Backpressure polls the backlog, and admits writes until then.
    while timeout(Duration::from_millis(100), group.submit(bump(), soon())).await.is_ok() {}
}

/// Like [`start`], in the middle of a checkpoint of 600,000 bytes. The allowance for new writes grows from 100,000 to
/// 400,000 bytes with its progress, and 300,000 are used.
async fn start_filled() -> (Group<Slow>, Arc<Mutex<Backlog>>, mpsc::Sender<End>) {
    let begin = Backlog { active_bytes: 400_000, ..Backlog::default() };
    let (group, backlog, has_begun, go_on) = start(begin, 300_000).await;
    tokio::task::spawn_blocking(move || has_begun.recv_timeout(Duration::from_secs(10))).await.unwrap().unwrap();
    exhaust(&group, &backlog, 300_000).await;
    (group, backlog, go_on)
}

/// Covers the race in which applied bytes are reported just after a checkpoint has released backpressure.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_go_on_when_memory_is_free_though_no_checkpoint_is_made() {
    let (group, backlog, _has_begun, _go_on) = start(Backlog::default(), u64::MAX).await;
    *backlog.lock().unwrap() = Backlog { active_bytes: 100_000, frozen_bytes: 100_000, ..Backlog::default() };
    exhaust(&group, &backlog, 500_000).await;
    let mut waits = Box::pin(group.submit(bump(), soon()));
    assert!(timeout(Duration::from_millis(100), &mut waits).await.is_err(), "there is no room");
    *backlog.lock().unwrap() = Backlog::default();
    timeout(Duration::from_secs(10), waits).await.expect("there is room").unwrap();
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_wait_for_memory_go_on_as_the_checkpoint_does() {
    let (group, backlog, go_on) = start_filled().await;
    let mut waits = Box::pin(group.submit(bump(), soon()));
    assert!(timeout(Duration::from_millis(100), &mut waits).await.is_err(), "300,000 are more than 100,000");
    backlog.lock().unwrap().written_bytes = 399_000;
    assert!(timeout(Duration::from_millis(100), &mut waits).await.is_err(), "300,000 are more than 299,500");
    backlog.lock().unwrap().written_bytes = 410_000;
    timeout(Duration::from_secs(10), waits).await.expect("there is room for more").unwrap();
    assert_eq!(group.checkpoints().count, 0, "the checkpoint is not done");

    go_on.send(End::Written).unwrap();
    timeout(Duration::from_secs(10), group.submit(bump(), soon())).await.unwrap().unwrap();
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_a_full_disk_waiting_writes_are_refused_and_vital_commands_go_on() {
    let (group, _backlog, go_on) = start_filled().await;
    let mut waits = Box::pin(group.submit(bump(), soon()));
    assert!(timeout(Duration::from_millis(100), &mut waits).await.is_err(), "there is no room");

    go_on.send(End::DiskFull).unwrap();
    let refused = timeout(Duration::from_secs(10), waits).await.expect("it need not wait for the disk");
    assert_eq!(refused, Err(Error::DiskFull));
    // A registration is vital, because a node needs it to start.
    let register = Command::Registry(Registry::Register { node: NodeId(1), previous: None, nonce: 7 });
    timeout(Duration::from_secs(10), group.submit(register, soon())).await.expect("it needs no room").unwrap();

    // The checkpoint is retried every second.
    go_on.send(End::Written).unwrap();
    let mut done = Err(Error::DiskFull);
    while done == Err(Error::DiskFull) {
        done = timeout(Duration::from_secs(10), group.submit(bump(), soon())).await.expect("there is room");
    }
    done.unwrap();
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_reserve_of_memory_is_kept_for_those_who_write_little() {
    let (group, backlog, go_on) = start_filled().await;
    backlog.lock().unwrap().written_bytes = 410_000;
    let submit = |scope, bytes| {
        let writes = vec![Write::bump(Key::new(vec![b'k'; bytes], bytes).unwrap(), 1)];
        let writes = Writes { scope: ScopeId(uuid::Uuid::from_u128(scope)), ..Writes::of_root(writes, Mode::Plain) };
        group.submit(Command::Writes(writes), soon())
    };
    submit(7, 20_000).await.unwrap();
    let (mut waits, mut large) = (Box::pin(submit(7, 20_000)), Box::pin(submit(8, 40_000)));
    assert!(timeout(Duration::from_millis(100), &mut waits).await.is_err(), "its ration is used up");
    assert!(timeout(Duration::from_millis(100), &mut large).await.is_err(), "it would take most of the reserve");
    group.submit(bump(), soon()).await.unwrap();
    // A second checkpoint may begin before the waiting writes get their turn.
    go_on.send(End::Written).unwrap();
    go_on.send(End::Written).unwrap();
    waits.await.unwrap();
    large.await.unwrap();
    group.shutdown().await;
}
