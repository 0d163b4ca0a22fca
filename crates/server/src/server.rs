//! Runs a server until a signal or a fault stops it.
//!
//! 1. Tenants' requests, operators' requests, each Raft group and peer messages have separate runtimes. So the tasks of
//!    Raft and of operators never queue behind those of tenants.
//! 2. The listeners are bound before the node starts, so that a port in use is reported at once. Once the node has
//!    started, requests get 503 until it can serve them. Then `addresses.json` is written, and the banner is printed.
//! 3. After a signal, `/readyz` fails for `drain_ms`. Then the node transfers its leaderships, its Sentinel announces
//!    that, the listeners close, requests in flight finish, and the node writes a last checkpoint. A second signal exits at
//!    once. A fault in the node ends the process with an error that names the cause.

pub(crate) mod addresses;
pub(crate) mod attention;
mod first_start;
pub(crate) mod notify;
pub(crate) mod open_files;
pub(crate) mod options;
mod periodic;
pub(crate) mod signals;

use std::{
    fs,
    io::{self, Write},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use anyhow::{Context, anyhow};
use consensus::env::{Env, System};
use fair::Threads;
use host::listen;
use http::{dispatch::Router, routes::Listener};
use node::{Node, data_dir::DataDir, options::PeerSide, shutdown_reason::End};
use peer::{Grpc, names::Names};
use sentinel::Sentinel;
use service::metrics::Metrics;
use tokio::{
    net::TcpListener,
    runtime::{Builder, Handle, Runtime},
    sync::{Semaphore, watch},
    task::JoinSet,
};

pub(crate) use self::first_start::{create_data_dir, joiner_marker};
use self::{
    addresses::{ADDRESSES_FILE, ListenAddresses, bind, note_addresses},
    attention::needs_attention,
    first_start::create_joining_data_dir,
    notify::ServiceManager,
    options::{app, listen_options, node_options, processors, public_url},
    periodic::run_periodic_tasks,
    signals::{Signals, end_of_stdin, hangups},
};
use crate::{
    certificates::Certificates,
    config::{self, Config},
    password::{self, tenant::Admission},
    reload::{self, Reloader},
    secret::InstanceSecret,
    telemetry::{self, LogFilter},
};

/// Threads of each group's own runtime. With one thread, a task that is woken up runs on the thread that woke it. Among
/// several threads each such step may wake up another thread, which costs a busy node a fifth of its writes
/// (docs/internals/profiles.md).
const GROUP_THREADS: usize = 1;
/// The threads for all other work between nodes, such as leases and membership.
const PEER_THREADS: usize = 2;
/// The threads of the private listener's runtime.
const OPERATOR_THREADS: usize = 1;

/// The inputs of [`run`].
pub(crate) struct Start {
    /// The checked settings.
    pub(crate) config: Config,
    /// Reads the settings again for a reload.
    pub(crate) source: Option<reload::Source>,
    /// The settings of scheduled backups and the archive, if any.
    pub(crate) schedule: Option<archive::Settings>,
    /// The service manager to notify of the start and the shutdown.
    pub(crate) manager: ServiceManager,
    /// The secret from which the root key and the peer token are derived.
    pub(crate) secret: InstanceSecret,
    /// `INSIDB_PASSWORD`, and the variables that go with it.
    pub(crate) password: Option<password::Given>,
    /// What the node was given and does not use.
    pub(crate) warnings: Vec<String>,
    /// The certificates that the settings name.
    pub(crate) certificates: Certificates,
    /// Builds the banner that is printed when the node is ready.
    pub(crate) announce: Option<Announce>,
    /// Whether closing standard input stops the node, as SIGTERM does.
    pub(crate) stops_with_stdin: bool,
    /// Whether the start fails if the Redis port cannot be bound. Otherwise the node runs without it.
    pub(crate) needs_resp: bool,
}

/// Builds the banner from the addresses in use.
pub(crate) type Announce = Box<dyn FnOnce(&ListenAddresses) -> String>;

/// Runs a server until a signal or a fault stops it.
pub(crate) fn run(start: Start) -> anyhow::Result<()> {
    platform::allocator::make_lean(start.config.arenas_max());
    let filter = config::log_filter::parse(&start.config.log_level).map_err(anyhow::Error::msg)?;
    let env: Arc<dyn Env> = Arc::new(System::new());
    let (log, log_filter) = telemetry::start_logging(filter, start.config.log_format, &*env)?;
    let values = runtime("insid-values", GROUP_THREADS, || {})?;
    let cache = runtime("insid-cache", GROUP_THREADS, || {})?;
    let peers = runtime("insid-peers", PEER_THREADS, || {})?;
    let requests = (0..processors(&start.config))
        .map(|_| runtime("insid-http", 1, fair::begin_pass))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let operators = runtime("insid-operators", OPERATOR_THREADS, || {})?;
    let metrics = Metrics::new(env.clone(), log.dropped_events());
    let handle = |runtime: &Runtime| runtime.handle().clone();
    let of_node = node::runtimes::Runtimes { values: handle(&values), cache: handle(&cache), rest: handle(&peers) };
    let requests_on = Threads::new(requests.iter().map(handle));
    let runtimes = Runtimes { node: of_node, requests: requests_on, operators: handle(&operators) };
    let [first, ..] = &*requests else { unreachable!("there is one thread at least") };
    let ended = first.block_on(serve(start, runtimes, env, metrics, log_filter));
    // Do not wait for blocked threads: a read from a slow disk must not delay the exit.
    for runtime in requests.into_iter().chain([operators, values, cache, peers]) {
        runtime.shutdown_background();
    }
    // If standard error is stuck, the last events are lost: there is nowhere left to report that.
    let _ = log.end();
    ended
}

fn runtime(name: &str, threads: usize, on_wake: fn()) -> anyhow::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(threads).max_blocking_threads(fair::RUNTIME_THREADS).thread_name(name).enable_all();
    builder.on_thread_unpark(on_wake);
    // tokio panics when the operating system refuses a worker thread.
    let built = catch_unwind(AssertUnwindSafe(|| builder.build()));
    let built = built
        .unwrap_or_else(|_| Err(io::Error::other("raise the limit on threads (`pids.max`, `ulimit -u`) or memory")));
    built.with_context(|| format!("cannot start the threads of {name}"))
}

fn stopped_while_starting() -> anyhow::Result<()> {
    tracing::info!("stopped before the start was complete");
    Ok(())
}

/// The runtimes for each kind of work.
struct Runtimes {
    node: node::runtimes::Runtimes,
    /// The runtimes that serve tenants' connections.
    requests: Threads,
    operators: Handle,
}

async fn serve(
    start: Start,
    runtimes: Runtimes,
    env: Arc<dyn Env>,
    metrics: Metrics,
    log_filter: LogFilter,
) -> anyhow::Result<()> {
    let Runtimes { node: of_node, requests, operators } = runtimes;
    let Start {
        config,
        source,
        schedule,
        manager,
        secret,
        password,
        warnings,
        certificates,
        announce,
        stops_with_stdin,
        needs_resp,
    } = start;
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    let stdin = if stops_with_stdin { Some(end_of_stdin(&*env)?) } else { None };
    let mut signals = Signals::new(stdin)?;
    let reloader = Arc::new(Reloader::new(&config, &secret, source, certificates.clone(), Some(log_filter)));
    operators.spawn(reloader.clone().follow_signal(hangups()?, env.clone()));
    if certificates.is_any() {
        operators.spawn(reloader.clone().follow_files(env.clone()));
    }
    let cluster_id = DataDir::cluster_id(&config.data_dir).map_err(|reason| needs_attention(&config, reason))?;
    let token = secret.peer_token(cluster_id.or(config.cluster_id));
    let tls = secret.peer_tls(certificates.peers)?;
    if !DataDir::exists(&config.data_dir) {
        manager.started("looking for its cluster");
        tokio::select! {
            made = create_joining_data_dir(&config, &token, tls.clone(), &*env) => made?,
            () = signals.next() => return stopped_while_starting(),
        }
    }
    password::remembered::note_restore(&config.data_dir)?;
    let attention = |reason| needs_attention(&config, reason);
    let public = bind("public_address", config.public_address)?;
    let private = {
        // A tokio listener is polled by the runtime in which it was created.
        let _entered = operators.enter();
        bind("private_address", config.private_address)?
    };
    let resp = match config.resp_address.map(|address| bind("resp_address", address)) {
        Some(Err(_)) if !needs_resp => None,
        resp => resp.transpose()?,
    };
    let sentinel_socket = config.sentinel_address.map(|address| bind("sentinel_address", address)).transpose()?;
    let listeners = 2 + u64::from(resp.is_some()) + u64::from(sentinel_socket.is_some());
    let has_peers = config.peer_address.is_some();
    platform::note_executable();
    let connections_max = open_files::connections_max(
        open_files::raise_limit(),
        (has_peers, processors(&config)),
        listeners,
        config.connections_max,
    );
    let peer = match config.peer_address {
        Some(address) => Some(bind("peer_address", address)?),
        None => None,
    };
    let advertised = match &peer {
        Some(_) if !config.peer_advertise.is_empty() => Some(config.peer_advertise.clone()),
        Some(listener) => Some(listener.local_addr()?.to_string()),
        None => None,
    };
    let addresses = ListenAddresses {
        public: public.local_addr()?,
        private: private.local_addr()?,
        resp: resp.as_ref().map(TcpListener::local_addr).transpose()?,
        sentinel: sentinel_socket.as_ref().map(TcpListener::local_addr).transpose()?,
        peer: advertised.clone(),
    };
    let side = PeerSide {
        network: Box::new(Grpc::new(peer).with_names(Names::saved_in(&config.data_dir))),
        address: advertised.unwrap_or_default(),
        join: config.join.clone(),
        token,
        tls,
    };
    let options = node_options(&config, env.clone(), &metrics, of_node, side, public_url(&config, addresses.public));
    let node = tokio::select! {
        node = Node::start(options) => node.map_err(attention)?,
        () = signals.next() => return stopped_while_starting(),
    };
    let endpoints =
        options::endpoints(&config, addresses.public, config.advertised(addresses.resp, addresses.sentinel));
    let app = app(
        &config,
        &node,
        &secret,
        env.clone(),
        metrics,
        reloader.clone(),
        (connections_max, endpoints, requests.clone()),
    );
    let budget = &app.service.in_flight.budget;
    let public_options = listen_options(&config, connections_max.tenants, certificates.public, budget);
    let descriptors = Semaphore::new(connections_max.all_tenants).into();
    let public_options =
        Arc::new(listen::Options { descriptors, surplus_max: connections_max.waiting, ..public_options });
    let private_options = Arc::new(listen_options(&config, connections_max.private, certificates.private, budget));
    config.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    // The first request must find the history on, and its files counted.
    let keeper = schedule.map(|settings| archive::Keeper::new(settings, &node, app.backups.clone()));

    let mut housekeeping = JoinSet::new();
    if let Some(given) = password {
        let admission = Admission::begin(&app.service, given, &config).await?;
        let (examined, service) = (admission.clone(), Arc::downgrade(&app.service));
        reloader
            .of_password
            .get_or_init(|| Box::new(move || service.upgrade().map_or(Vec::new(), |it| examined.findings(&it))));
        housekeeping.spawn_on(password::history::tend(config.clone()), &operators);
        if has_peers {
            // Its listeners must serve while it waits for the other nodes.
            let (app, config) = (app.clone(), config.clone());
            housekeeping.spawn_on(async move { drop(admission.settle_among_peers(&app, &config).await) }, &operators);
        } else {
            tokio::select! {
                settled = async { node.await_serving().await?; admission.settle(&app, &config).await } => settled?,
                () = signals.next() => return stopped_while_starting(),
            }
        }
    }
    let (stop, stopping) = watch::channel(false);
    let public = tokio::spawn(listen::serve(
        public,
        Router::new(app.clone(), Listener::Public),
        public_options.clone(),
        stopping.clone(),
        requests.clone(),
    ));
    let redis = app.redis.clone();
    let mut for_redis = JoinSet::new();
    if let Some(socket) = resp {
        for_redis.spawn(listen::serve(
            socket,
            redis.listener(),
            public_options.clone(),
            stopping.clone(),
            requests.clone(),
        ));
    }
    let sentinel = sentinel_socket.map(|socket| {
        let sentinel = Sentinel::new(app.redis.roster.clone(), config.sentinel_names.clone(), connections_max.tenants);
        for_redis.spawn(listen::serve(socket, sentinel.listener(), public_options, stopping.clone(), requests));
        sentinel
    });
    let resp = for_redis.join_all();
    let private = operators.spawn(listen::serve(
        private,
        Router::new(app.clone(), Listener::Private),
        private_options,
        stopping,
        Threads::new([operators.clone()]),
    ));
    housekeeping.spawn(fair::untimed(run_periodic_tasks(app.service.clone(), processors(&config))));
    let of_redis = redis.clone();
    housekeeping.spawn(fair::untimed(async move {
        tokio::join!(of_redis.dismiss_connections(), of_redis.manage_memory());
    }));
    let roster = redis.roster.clone();
    housekeeping.spawn_on(async move { roster.poll_others().await }, &operators);
    if let Some(sentinel) = &sentinel {
        housekeeping.spawn_on(sentinel.clone().run(), &operators);
    }
    if let Some(keeper) = &keeper {
        operators.spawn(archive::run(keeper.clone()));
        operators.spawn(archive::try_destination(keeper.clone()));
    }
    manager.started("waiting for its cluster");
    let ready = async {
        node.await_serving().await?;
        note_addresses(&config.data_dir, &addresses)?;
        tracing::info!(public = %addresses.public, private = %addresses.private, version = state::VERSION, "listening");
        manager.started("serving");
        if let Some(announce) = announce {
            // The node keeps serving if standard output is closed.
            drop(std::io::stdout().write_all(announce(&addresses).as_bytes()));
        }
        std::future::pending::<anyhow::Result<()>>().await
    };
    let end = tokio::select! {
        () = signals.next() => None,
        end = node.end() => Some(end),
        failed = ready => Some(End::Fault(failed.err().map_or_else(String::new, |error| format!("{error:#}")))),
    };
    tokio::spawn(async move {
        // A parent process may send a signal and also close standard input. That must not count as a second signal.
        signals.forget_stdin();
        signals.next().await;
        std::process::exit(1);
    });
    match end {
        None => {}
        Some(End::Fault(fault)) => {
            tracing::error!(fault, "the node has stopped on a fault");
            return Err(attention(anyhow!("the node has stopped on a fault: {fault}")));
        }
        Some(End::Removed) => {
            tracing::warn!("this node was removed from the cluster: it ends");
            app.service.end_streams();
            stop.send_replace(true);
            drop(tokio::join!(public, private, resp));
            return Err(attention(anyhow!("{}", End::Removed)));
        }
    }
    tracing::info!("stopping");
    manager.stopping();
    app.is_draining.store(true, Ordering::Relaxed);
    tokio::select! {
        () = tokio::time::sleep(Duration::from_millis(config.drain_ms)) => {}
        end = node.end() => return Err(attention(anyhow!("{end}"))),
    }
    node.hand_over().await;
    if let Some(sentinel) = &sentinel {
        sentinel.await_successor().await;
    }
    app.service.end_streams();
    stop.send_replace(true);
    drop(tokio::join!(public, private, resp));
    housekeeping.abort_all();
    if let Some(keeper) = &keeper {
        keeper.finish().await;
    }
    // Remove the file, so that tools do not find the addresses of a stopped node.
    drop(fs::remove_file(config.data_dir.join(ADDRESSES_FILE)));
    node.shutdown().await.map_err(attention)?;
    tracing::info!("stopped");
    Ok(())
}
