//! Shutdown requests: signals and, with `--stop-with-stdin`, the end of standard input.

use anyhow::Context;
use consensus::env::Env;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::oneshot,
};

/// Receives SIGTERM, SIGINT, and optionally the end of standard input. SIGHUP does not stop the server: a closing
/// terminal sends it, and it also requests a reload.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    stdin: Option<oneshot::Receiver<()>>,
}

impl Signals {
    /// Installs the signal handlers. `stdin` completes when standard input is closed.
    pub(crate) fn new(stdin: Option<oneshot::Receiver<()>>) -> anyhow::Result<Self> {
        let listen = |kind| signal(kind).context("cannot wait for signals");
        // tokio never removes a handler, so from now on SIGHUP does not terminate the process.
        drop(hangups()?);
        Ok(Self { terminate: listen(SignalKind::terminate())?, interrupt: listen(SignalKind::interrupt())?, stdin })
    }

    /// Stops treating the end of standard input as a shutdown request.
    pub(crate) fn forget_stdin(&mut self) {
        self.stdin = None;
    }

    /// Waits for the next shutdown request.
    pub(crate) async fn next(&mut self) {
        let Self { terminate, interrupt, stdin } = self;
        let ended = async {
            match stdin.as_mut() {
                Some(ended) => {
                    // The thread signals by dropping the sender, so the result is always an error.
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

/// Subscribes to SIGHUP.
pub(crate) fn hangups() -> anyhow::Result<Signal> {
    signal(SignalKind::hangup()).context("cannot wait for signals")
}

/// Returns a receiver that completes when standard input is closed. A detached thread reads the input.
pub(crate) fn end_of_stdin(env: &dyn Env) -> anyhow::Result<oneshot::Receiver<()>> {
    let (ended, told) = oneshot::channel();
    let wait = move || {
        drop(std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink()));
        drop(ended);
    };
    drop(env.spawn("insid-stdin", Box::new(wait)).context("cannot start the thread that watches standard input")?);
    Ok(told)
}
