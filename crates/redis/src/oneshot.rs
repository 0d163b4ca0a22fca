//! Executes commands that arrive without a connection, as they do over HTTP.
//!
//! They pass through a pipeline like a client's, so rights, rates, bounds and statistics are the same. Replies reach this
//! node encoded, because the executor may run on another. They are decoded here, and errors keep their type.

use std::{net::Ipv4Addr, sync::Arc};

use commands::{Args, Command, Op, connection::Local};
use executor::Error;
use futures_util::future::BoxFuture;
use node::rate_limit::Limited;
use resp::answer::{Answer, Parser};
use service::{CommandExecutor, Commands, Replies, Reply, stats::Refusal};
use tokio::time::Instant;

use crate::{Redis, link::Link, pipeline::Pipeline, session::Session};

const CUT_OFF: &str = "ERR the replies are over 64 MiB, and this command may have been executed: send fewer at once";
const TOO_DEEP: &str = "ERR the command was executed, but its reply is nested too deeply for HTTP";

/// A command, or why it could not be read.
type Given<'a> = Result<Vec<&'a [u8]>, &'a str>;

impl CommandExecutor for Redis {
    fn execute_once(self: Arc<Self>, commands: Commands) -> BoxFuture<'static, Replies> {
        Box::pin(async move { self.collect_replies(commands).await })
    }
}

impl Redis {
    async fn collect_replies(self: &Arc<Self>, commands: Commands) -> Replies {
        let Commands { caller, client, database, commands, is_atomic } = commands;
        let per_second = caller.caller.entity.limits.rate_per_second_data_limit;
        let mut session = Session::new(self.next_id(), (Ipv4Addr::UNSPECIFIED, 0).into());
        session.meter.attach_request(&self.clients.statistics, &caller);
        session.meter.received_at = Some(Instant::now());
        session.meter.pending.input_bytes = commands.iter().flatten().flatten().map(|arg| arg.len() as u64).sum();
        (session.caller, session.database) = (Some(caller), database);
        let mut pipeline = Pipeline::new(self, Link::Collected(Vec::new()), session);
        pipeline.client = client;
        let given = commands.iter().map(|command| match command {
            Ok(args) => Ok(args.iter().map(Vec::as_slice).collect()),
            Err(mistake) => Err(mistake.as_str()),
        });
        let given: Vec<Given<'_>> = given.collect();
        if is_atomic {
            pipeline.execute_atomic(&given).await
        } else {
            pipeline.execute_each(&given).await
        }
        pipeline.settle().await;
        // Sending fails only if the replies are cut off.
        drop(pipeline.send().await);
        let refusal = match pipeline.last_refusal {
            _ if pipeline.has_unknown_outcome => Some(service::Error::OutcomeUnknown),
            Some(Refusal::RateLimited) => Some(service::Error::RateLimited(Limited { per_second, retry_after_s: 1 })),
            Some(Refusal::Forbidden) => Some(service::Error::NotPermitted),
            Some(_) | None => None,
        };
        let Link::Collected(encoded) = pipeline.link else { unreachable!("it was made above") };
        Replies {
            bytes: encoded.len(),
            each: Box::new(decode(encoded, if is_atomic { 1 } else { given.len() })),
            refusal,
        }
    }
}

impl Pipeline<'_> {
    async fn execute_each(&mut self, commands: &[Given<'_>]) {
        for command in commands {
            self.execute_given(command).await;
            if self.has_replies_due() {
                self.settle().await;
                if self.send().await.is_err() {
                    return;
                }
            }
        }
    }

    /// Leaves one reply: that of `EXEC`, or the first error that prevents it.
    async fn execute_atomic(&mut self, commands: &[Given<'_>]) {
        self.execute(&[b"MULTI"]).await;
        for (at, command) in commands.iter().enumerate() {
            if self.errors > 0 {
                return;
            }
            self.out.clear();
            // `EXEC` takes the first command's token.
            let admitted = if at == 0 { Ok(()) } else { self.admit().await };
            match admitted {
                Ok(()) => self.execute_given(command).await,
                Err(error) => self.refuse(&error),
            }
        }
        if self.errors == 0 {
            self.out.clear();
            self.execute(&[b"EXEC"]).await;
        }
    }

    async fn execute_given(&mut self, command: &Given<'_>) {
        match command.as_deref().map_err(|mistake| commands::Error::invalid((*mistake).to_owned())).and_then(check) {
            Ok(args) => self.execute(args).await,
            Err(error) => self.refuse(&Error::from(error)),
        }
    }
}

/// Refuses a command that needs a connection.
fn check(args: Args<'_>) -> Result<Args<'_>, commands::Error> {
    let Command { spec, op, .. } = Command::parse(args)?;
    match op {
        Op::Local(Local::LoadScript(_) | Local::ScriptsExist(_) | Local::FlushScripts | Local::Census(..)) => Ok(args),
        Op::Local(_) | Op::Control(_) | Op::Select(_) | Op::Pop(_) => Err(commands::Error::invalid(format!(
            "'{}' needs a connection, and is not available over HTTP: use the Redis port",
            spec.name
        ))),
        _ => Ok(args),
    }
}

/// Decodes `count` replies, one at a time.
fn decode(encoded: Vec<u8>, count: usize) -> impl Iterator<Item = Reply> {
    let (mut parser, mut parsed) = (Parser::default(), 0);
    (0..count).map(move |_| {
        let mut rest = &encoded[parsed..];
        let reply = match parser.next(&mut rest) {
            Ok(Some(answer)) => typed(answer),
            Ok(None) => Reply::Error(CUT_OFF.to_owned()),
            Err(_) => Reply::Error(TOO_DEEP.to_owned()),
        };
        parsed = encoded.len() - rest.len();
        reply
    })
}

fn typed(answer: Answer<'_>) -> Reply {
    match answer {
        Answer::Error(text) => Reply::Error(String::from_utf8_lossy(text).into_owned()),
        Answer::Null => Reply::Null,
        Answer::Integer(number) => Reply::Integer(number),
        Answer::Bytes(bytes) => Reply::Bytes(bytes.to_vec()),
        Answer::Aggregate(answers) => Reply::Array(answers.into_iter().map(typed).collect()),
    }
}
