//! What asks a server to stop: signals, and the end of standard input where it is watched.

use anyhow::Context;
use consensus::env::Env;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::oneshot,
};

/// Waits for a request to stop: SIGTERM, SIGINT, or the end of standard input where it is watched. SIGHUP is none: a
/// closing terminal sends it, and so does everybody who wants a service to reload its configuration.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    stdin: Option<oneshot::Receiver<()>>,
}

impl Signals {
    /// Takes the signals from now on; `stdin` is told of the end of standard input.
    pub(crate) fn new(stdin: Option<oneshot::Receiver<()>>) -> anyhow::Result<Self> {
        let listen = |kind| signal(kind).context("cannot wait for signals");
        // Its handler stays, so that it no longer ends the process.
        drop(hangups()?);
        Ok(Self { terminate: listen(SignalKind::terminate())?, interrupt: listen(SignalKind::interrupt())?, stdin })
    }

    /// From now on the end of standard input asks for nothing.
    pub(crate) fn forget_stdin(&mut self) {
        self.stdin = None;
    }

    /// Returns when an end is asked for, once for each time.
    pub(crate) async fn next(&mut self) {
        let Self { terminate, interrupt, stdin } = self;
        let ended = async {
            match stdin.as_mut() {
                Some(ended) => {
                    // Its thread says nothing: it drops the sender.
                    let _ = ended.await;
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            () = ended => *stdin = None,
        }
    }
}

/// The SIGHUPs from now on.
pub(crate) fn hangups() -> anyhow::Result<Signal> {
    signal(SignalKind::hangup()).context("cannot wait for signals")
}

/// Answers a receiver that is told when standard input ends. The thread that waits for it ends with the process.
pub(crate) fn end_of_stdin(env: &dyn Env) -> anyhow::Result<oneshot::Receiver<()>> {
    let (ended, told) = oneshot::channel();
    let wait = move || {
        drop(std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink()));
        drop(ended);
    };
    drop(env.spawn("insid-stdin", Box::new(wait)).context("cannot start the thread that watches standard input")?);
    Ok(told)
}
