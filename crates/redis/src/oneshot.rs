//! Executes commands that arrive without a connection, as they do over HTTP.
//!
//! They pass through a pipeline like a client's, so rights, rates, bounds and statistics are the same. Replies reach this
//! node encoded, because the executor may run on another, and the caller gets them so.

use std::{net::Ipv4Addr, sync::Arc};

use commands::{Args, Command, Database, Op, connection::Local};
use executor::Error;
use futures_util::future::BoxFuture;
use node::rate_limit::Limited;
use service::{
    admission::{addresses::Client, callers::KnownCaller},
    ledger::{Held, Reservation},
    stats::Refusal,
};
use state::{command::Once, limits::Limit};

use crate::{
    Redis,
    link::{Collected, Transport},
    pipeline::{Parsed, Pipeline},
    session::Session,
};

/// Commands of an authenticated caller that has no connection.
pub struct Commands {
    /// The caller.
    pub caller: Arc<KnownCaller>,
    /// The client's address, for its rate limit.
    pub client: Client,
    /// The database.
    pub database: Database,
    /// Each command as its name and its arguments, or why it could not be read.
    pub commands: Vec<Result<Vec<Vec<u8>>, String>>,
    /// The reservation of their memory, from [`InFlight::work_bytes`](service::ledger::InFlight::work_bytes).
    pub held: Held,
    /// Whether the commands are one transaction.
    pub is_atomic: bool,
    /// Whether commands that may write are refused.
    pub is_readonly: bool,
    /// Whether they run as after `CLIENT NO-TOUCH ON`.
    pub is_no_touch: bool,
    /// Identifies the request, if it has an idempotency key.
    pub once: Option<Once>,
}

/// The result of [`Commands`].
pub struct Executed {
    /// One reply for each command. A transaction has one: that of `EXEC`, or the first error that prevents it.
    pub replies: Collected,
    /// Set if a command has an unknown outcome, or if the last error was a refusal for the rate limit or for rights. An
    /// error inside a transaction or a script is no such refusal.
    pub refusal: Option<service::Error>,
}

impl Redis {
    /// Executes the commands. Once their replies exceed 64 MiB, the later ones get an error and are not executed.
    ///
    /// # Errors
    /// Only with an idempotency key: why the request has ended early, and should be repeated.
    pub fn execute(&self, commands: Commands) -> BoxFuture<'_, Result<Executed, service::Error>> {
        Box::pin(self.collect_replies(commands))
    }

    async fn collect_replies(&self, commands: Commands) -> Result<Executed, service::Error> {
        let Commands { caller, client, database, commands, held, is_atomic, is_readonly, is_no_touch, once } = commands;
        let per_second = caller.caller.entity.limits[Limit::RatePerSecond];
        let rate_limited = || over_rate_limit(per_second, if is_atomic { commands.len() } else { 1 });
        let peer = (Ipv4Addr::UNSPECIFIED, 0).into();
        let mut session = Session::new(&self.service, self.service.open_connection(peer, "http").0, peer);
        (session.caller, session.database, session.request_bytes) = (Some(caller), database, held.bytes());
        (session.client, session.is_http, session.is_no_touch) = (client, true, is_no_touch);
        let reserved = Reservation::new(&self.service.in_flight.answer_bytes, session.scope_in_flight().cloned());
        let mut pipeline = Pipeline::new(self, Transport::Collected(Collected::new(reserved).into()), session);
        pipeline.recorder.traffic.input_bytes = commands.iter().flatten().flatten().map(|arg| arg.len() as u64).sum();

        let args: Vec<_> = commands
            .iter()
            .map(|it| it.as_ref().map(|args| args.iter().map(Vec::as_slice).collect::<Vec<_>>()))
            .collect();
        let given: Vec<Parsed<'_>> = args
            .iter()
            .map(|args| match args {
                Ok(args) => parse(args, is_readonly),
                Err(mistake) => Err(commands::Error::invalid((*mistake).clone())),
            })
            .collect();
        let may_write = !given.iter().flatten().all(Command::only_reads);
        match once.filter(|_| may_write) {
            Some(once) => {
                if let Err(error) = pipeline.execute_once(given, is_atomic, once).await {
                    pipeline.recorder.publish_traffic(&pipeline.session);
                    return Err(match error {
                        Error::Service(error) => error,
                        Error::RateLimited => rate_limited(),
                        Error::NoAuth => service::Error::Unauthorized,
                        _ => service::Error::Overloaded,
                    });
                }
            }
            None if is_atomic => pipeline.execute_atomic(&given).await,
            None => pipeline.execute_each(&given).await,
        }
        pipeline.settle().await;
        pipeline.collect().await;
        let refusal = match pipeline.recorder.last_refusal {
            _ if pipeline.recorder.has_unknown_outcome => Some(service::Error::OutcomeUnknown),
            Some(Refusal::RateLimited) => Some(rate_limited()),
            Some(Refusal::Forbidden) => Some(service::Error::NotPermitted),
            Some(_) | None => None,
        };
        let Transport::Collected(replies) = pipeline.link.transport else { unreachable!("it was made above") };
        Ok(Executed { replies: *replies, refusal })
    }
}

impl Pipeline<'_> {
    async fn execute_each(&mut self, commands: &[Parsed<'_>]) {
        for command in commands {
            self.execute_given(command).await;
            if self.has_replies_due(fair::checkpoint()) {
                self.settle().await;
                self.collect().await;
            }
        }
    }

    async fn collect(&mut self) {
        self.send().await.expect("collecting replies cannot fail");
    }

    /// Leaves one reply: that of `EXEC`, or the first error that prevents it.
    async fn execute_atomic(&mut self, commands: &[Parsed<'_>]) {
        self.execute_given(&Command::parse(&[b"MULTI"])).await;
        for (at, command) in commands.iter().enumerate() {
            if self.recorder.errors > 0 {
                return;
            }
            self.replies.bytes.clear();
            // `EXEC` takes the first command's token.
            let admitted = if at == 0 { Ok(()) } else { self.admit().await };
            match admitted {
                Ok(()) => self.execute_given(command).await,
                Err(error) => self.refuse(&error),
            }
        }
        if self.recorder.errors == 0 {
            self.replies.bytes.clear();
            self.execute_given(&Command::parse(&[b"EXEC"])).await;
        }
    }

    async fn execute_given(&mut self, command: &Parsed<'_>) {
        match command {
            Ok(Command { args, .. }) => _ = self.execute(args, command).await,
            Err(error) => {
                self.refuse(&error.clone().into());
                self.recorder.flush(&self.session);
            }
        }
    }
}

/// The error of a request that has not got its `tokens`. A bucket never holds more than the tokens of one second.
fn over_rate_limit(per_second: u64, tokens: usize) -> service::Error {
    if !(1..tokens as u64).contains(&per_second) {
        return service::Error::RateLimited(Limited { per_second, retry_after_s: 1 });
    }
    service::Error::TooLarge(format!(
        "the transaction has {tokens} commands, and the API key's rate limit is {per_second} a second; nothing was done. Send \
         fewer commands, or have the limit raised"
    ))
}

/// Parses a command, and refuses one that needs a connection. The pipeline refuses `SELECT`.
fn parse(args: Args<'_>, is_readonly: bool) -> Parsed<'_> {
    let command = Command::parse(args)?;
    let needs_connection = match command.op {
        Op::Local(
            Local::LoadScript(_)
            | Local::ScriptsExist(_)
            | Local::FlushScripts
            | Local::Function(_)
            | Local::Census(..)
            | Local::Inspect(_),
        ) => false,
        ref op => matches!(op, Op::Local(_) | Op::Control(_)),
    };
    let mistake = match () {
        () if matches!(command.op, Op::Pop(_)) => {
            "would block, which needs a connection: use the Redis port, or a form of the command that does not block"
        }
        () if needs_connection => "needs a connection, and is not available over HTTP: use the Redis port",
        () if is_readonly && !command.only_reads() => "is not a read, and so not available in a URL: send it with POST",
        () => return Ok(command),
    };
    Err(commands::Error::invalid(format!("'{}' {mistake}", command.spec.name)))
}
