//! Runs the [watchers and subscribers](insidb_testkit::streams), the job queue and the leaderboard on the simulated
//! network, and polls them once per tick.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    rc::Rc,
    task::Poll,
};

use bytes::Bytes;
use futures_util::{
    FutureExt,
    future::{LocalBoxFuture, join3},
};
use insidb_oracle::streams::Counts;
use insidb_testkit::{
    Random,
    streams::{self, Cluster, Listener, jobs, leaderboard},
};

use crate::{
    invariants::{Invariant, Violation},
    network::{Net, Place, Socket},
};

/// The machine of these clients. Its index is above those of all nodes and copies.
const PLACE: Place = 1_000;

/// The running clients.
pub(crate) struct Streams {
    machine: Rc<Machine>,
    clients: LocalBoxFuture<'static, Result<Counts, Violation>>,
    /// Set once the clients have finished.
    pub(crate) verdict: Option<Result<Counts, Violation>>,
}

/// The clients' access to the simulated network and time.
pub(crate) struct Machine {
    net: Net,
    place: Place,
    nodes: usize,
    now_ns: Cell<u64>,
    is_calm: Cell<bool>,
    spares_leases: Cell<bool>,
    /// The unread segments of each connection.
    received: RefCell<BTreeMap<u64, VecDeque<Option<Bytes>>>>,
}

impl Streams {
    pub(crate) fn new(net: Net, nodes: usize, root_key: String, random: Random) -> Self {
        let machine = Machine::new(net, PLACE, nodes);
        let own = machine.clone();
        let clients = async move { run_and_check(&own, &root_key, random).await }.boxed_local();
        Self { machine, clients, verdict: None }
    }

    pub(crate) fn step(&mut self, now_ns: u64) {
        self.machine.advance(now_ns);
        if self.verdict.is_none() {
            self.verdict = (&mut self.clients).now_or_never();
        }
    }

    /// See [`Cluster::spares_leases`].
    pub(crate) fn spare_leases(&self, spares: bool) {
        self.machine.spares_leases.set(spares);
    }

    /// Tells the clients that the last fault has ended.
    pub(crate) fn calm(&self) {
        self.machine.is_calm.set(true);
    }
}

async fn run_and_check(machine: &Machine, root_key: &str, random: Random) -> Result<Counts, Violation> {
    let (ledger, ranks, transcript) = join3(
        Box::pin(jobs::run(machine, root_key, random.fork("jobs"))),
        Box::pin(leaderboard::run(machine, root_key, random.fork("leaderboard"))),
        Box::pin(streams::run(machine, root_key, random)),
    )
    .await;
    let breaks = |invariant| move |detail| Violation { invariant, detail };
    let mut counts = transcript.check().map_err(breaks(Invariant::Streams))?;
    counts.extend(ledger.check().map_err(breaks(Invariant::Jobs))?);
    counts.insert("rankings checked", ranks.map_err(breaks(Invariant::Ranks))?);
    Ok(counts)
}

impl Machine {
    pub(crate) fn new(net: Net, place: Place, nodes: usize) -> Rc<Self> {
        let (now_ns, is_calm, spares_leases, received) = Default::default();
        Rc::new(Self { net, place, nodes, now_ns, is_calm, spares_leases, received })
    }

    /// Sets the time, and takes the bytes that have arrived.
    pub(crate) fn advance(&self, now_ns: u64) {
        self.now_ns.set(now_ns);
        for (id, bytes) in self.net.segments(self.place) {
            self.received.borrow_mut().entry(id).or_default().push_back(bytes);
        }
    }
}

impl Cluster for Machine {
    type Socket = Socket;

    fn nodes(&self) -> usize {
        self.nodes
    }

    fn now_ns(&self) -> u64 {
        self.now_ns.get()
    }

    fn is_calm(&self) -> bool {
        self.is_calm.get()
    }

    fn spares_leases(&self) -> bool {
        self.spares_leases.get()
    }

    fn sleep(&self, time_ms: u64) -> impl Future<Output = ()> {
        let until_ns = self.now_ns() + time_ms * 1_000_000;
        poll_fn(move |_| if self.now_ns() >= until_ns { Poll::Ready(()) } else { Poll::Pending })
    }

    async fn connect(&self, node: usize, listener: Listener) -> Option<Socket> {
        Some(self.net.connect(self.place, node, listener))
    }

    async fn send(&self, socket: &mut Socket, bytes: Vec<u8>) {
        socket.send(bytes);
    }

    fn receive(&self, socket: &mut Socket, until_ns: u64) -> impl Future<Output = Option<Vec<u8>>> {
        poll_fn(move |_| match self.received.borrow_mut().get_mut(&socket.id).and_then(VecDeque::pop_front) {
            Some(bytes) => Poll::Ready(bytes.map(Vec::from)),
            None if self.now_ns() >= until_ns => Poll::Ready(None),
            None => Poll::Pending,
        })
    }
}
