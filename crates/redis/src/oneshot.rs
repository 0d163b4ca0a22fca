//! Executes commands that arrive without a connection, as they do over HTTP.
//!
//! They take the same path as a client's, through a pipeline whose stream is in memory. So rights, rates, bounds and
//! statistics are the same.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use service::{CommandExecutor, Commands};
use tokio::{
    io::{AsyncReadExt, duplex},
    time::Instant,
};

use crate::{
    Redis,
    commands::{Args, Command, Handler},
    errors::Error,
    pipeline::Pipeline,
    session::Session,
};

/// The most bytes of all replies together.
const REPLIES_BYTES_MAX: u64 = 64 << 20;
const BUFFER_BYTES: usize = 64 * 1024;
/// The reader of the stream runs in the same task, so a write never stalls for long.
const WRITE_STALL_MAX: Duration = Duration::from_secs(60);

impl CommandExecutor for Redis {
    fn execute_once(self: Arc<Self>, commands: Commands) -> BoxFuture<'static, Vec<u8>> {
        Box::pin(async move { self.collect_replies(commands).await })
    }
}

impl Redis {
    async fn collect_replies(self: &Arc<Self>, commands: Commands) -> Vec<u8> {
        let Commands { caller, client, database, commands, is_atomic } = commands;
        let mut session = Session::new(self.next_id(), (Ipv4Addr::UNSPECIFIED, 0).into());
        session.meter.attach_request(&self.statistics, &caller);
        session.meter.received_at = Some(Instant::now());
        session.meter.pending.input_bytes = commands.iter().flatten().map(|arg| arg.len() as u64).sum();
        (session.caller, session.database) = (Some(caller), database);
        let (writer, reader) = duplex(BUFFER_BYTES);
        let mut pipeline = Pipeline::new(self, Box::new(writer), WRITE_STALL_MAX, session);
        pipeline.client = client;
        let execute = async move {
            let commands: Vec<Vec<&[u8]>> =
                commands.iter().map(|args| args.iter().map(Vec::as_slice).collect()).collect();
            if is_atomic {
                pipeline.execute_atomic(&commands).await
            } else {
                pipeline.execute_each(&commands).await
            }
            pipeline.settle().await;
            // Sending fails only if the replies are cut off.
            drop(pipeline.send().await);
        };
        let collect = async move {
            let mut replies = Vec::new();
            drop(reader.take(REPLIES_BYTES_MAX).read_to_end(&mut replies).await);
            replies
        };
        tokio::join!(execute, collect).1
    }
}

impl Pipeline<'_> {
    async fn execute_each(&mut self, commands: &[Vec<&[u8]>]) {
        for args in commands {
            match check(args) {
                Ok(()) => self.execute(args).await,
                Err(error) => self.refuse(&error),
            }
            if self.has_replies_due() {
                self.settle().await;
                if self.send().await.is_err() {
                    return;
                }
            }
        }
    }

    async fn execute_atomic(&mut self, commands: &[Vec<&[u8]>]) {
        self.execute(&[b"MULTI"]).await;
        for (at, args) in commands.iter().enumerate() {
            self.out.clear();
            // `EXEC` takes the first command's token.
            let admitted = if at == 0 { Ok(()) } else { self.admit().await };
            match admitted.and_then(|()| check(args)) {
                Ok(()) => self.execute(args).await,
                Err(error) => self.refuse(&error),
            }
            if self.out.starts_with(b"-") {
                return;
            }
        }
        self.out.clear();
        self.execute(&[b"EXEC"]).await;
    }
}

/// Refuses a command that needs a connection.
fn check(args: Args<'_>) -> Result<(), Error> {
    if args.is_empty() {
        return Err(Error::text("a command must have a name"));
    }
    let Command { name, handler, .. } = Command::find(args)?;
    let needs_connection = match handler {
        Handler::Session(_) => !name.starts_with("script|"),
        Handler::Connection(_) | Handler::Select(_) | Handler::Blocking(_) => true,
        _ => false,
    };
    if needs_connection {
        return Err(Error::invalid(format!(
            "'{name}' needs a connection, and is not available over HTTP: use the Redis port"
        )));
    }
    Ok(())
}
