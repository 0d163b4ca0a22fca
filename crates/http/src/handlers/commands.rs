//! Executes Redis commands that come as JSON, in the form of Upstash's REST interface.

use std::time::Duration;

use api::{
    header, path,
    redis::{Argument, COMMANDS_MAX, Executed, Reply},
};
use axum::{http::HeaderMap, response::Response};
use base64::Engine as _;
use percent_encoding::percent_decode_str;
use redis::{Collected, Commands};
use serde_json::{from_str, value::RawValue};
use service::ledger::Held;
use sha2::{Digest, Sha256};
use state::ids::Store;
use state::{command::Once, ids::RequestId};
use timing::OUTAGE_TIME_MAX;
use tokio::time::Instant;

use crate::{
    KnownCall,
    error::Error,
    handlers::CommandsForm,
    long_texts::{self, VALUE_BYTES},
    request::{bytes::BASE64, idempotency},
    response::long_json::{LongJson, Memory, await_memory},
};

/// Replies are decoded one at a time, and the 16 MiB of one hold no more elements than this.
const ELEMENTS_MAX: usize = 4 << 20;
const SEVERAL: &str = r#"[["SET","a",1],["GET","a"]]"#;
const NOT_TEXT: &str = "ERR the command was executed, but its reply is not UTF-8: send Upstash-Encoding: base64";
const TOO_LARGE: &str = "ERR the commands were executed, but their replies need more than `memory`, work_bytes_in_flight_max or \
                         answer_bytes_in_flight_max leaves to one API key: ask for less at a time";

/// `POST /redis/{0,1}`, and `/pipeline` and `/multi-exec` below it.
pub(crate) async fn execute(mut call: KnownCall<'_>, store: Store, form: CommandsForm) -> Result<Response, Error> {
    let database = call.database(store);
    let (headers, in_base64) = (call.call.headers, wants_base64(call.call.headers)?);
    let key = idempotency::key(headers)?;
    let text = call.call.text().await?;
    let request = key.map(|key| RequestId(digest([call.known.caller.id.0.as_bytes(), &[database.number()], key])));
    let read = move |text: &str| {
        let once = request.map(|request| Once { request, fingerprint: digest([&[form as u8], text.as_bytes()]) });
        parse(text, form).map(|commands| (commands, once))
    };
    let (commands, once) = long_texts::work(text.len(), move || read(&text))?;
    let (caller, is_atomic) = (call.known.clone(), form == CommandsForm::Transaction);
    let (client, held) = (*call.call.client, call.call.payload.take_parsed());
    let commands = Commands { caller, client, database, commands, held, is_atomic, is_readonly: false, once };
    respond(call, commands, form, in_base64).await
}

/// `GET /redis/{0,1}/COMMAND/ARGUMENT/…`.
pub(crate) async fn read(call: KnownCall<'_>, store: Store) -> Result<Response, Error> {
    let (database, is_numbered) = (call.database(store), call.call.payload.database.is_some());
    let (in_base64, (_, below)) =
        (wants_base64(call.call.headers)?, call.call.uri.path().split_once(path::REDIS).unwrap_or_default());
    // The path goes on with a slash, and with the number of the store unless a database's came before.
    let commands = vec![Ok(below
        .split('/')
        .skip(if is_numbered { 1 } else { 2 })
        .map(|argument| percent_decode_str(argument).collect())
        .collect())];
    let (caller, client, held) = (call.known.clone(), *call.call.client, Held::default());
    let commands =
        Commands { caller, client, database, commands, held, is_atomic: false, is_readonly: true, once: None };
    respond(call, commands, CommandsForm::Single, in_base64).await
}

async fn respond(
    call: KnownCall<'_>,
    commands: Commands,
    form: CommandsForm,
    in_base64: bool,
) -> Result<Response, Error> {
    let app = call.call.app;
    let mut replies = app.redis.execute(commands).await.map_err(|error| match error {
        // Clients send the request without the header after this status, which the earlier releases give too.
        service::Error::UpgradeUnfinished(laggard) => {
            Error::invalid(format!("Redis commands take no Idempotency-Key yet; nothing was done. {laggard}"))
        }
        error => error.into(),
    })?;
    // These have the status that they have on other routes. Clients take a 400 to mean that nothing was done.
    if let Some(refusal) = replies.refusal.take().filter(|_| form != CommandsForm::Pipeline) {
        return Err(match matches!(refusal, service::Error::NotPermitted).then(|| replies.each().next()) {
            Some(Some(redis::Reply::Error(why))) => Error::CommandForbidden(why),
            _ => refusal.into(),
        });
    }
    let may_have_written = replies.may_have_written;
    let until = Instant::now() + if may_have_written { OUTAGE_TIME_MAX } else { Duration::ZERO };
    let memory = Memory::of(&call);
    let response = async {
        let encode = || long_texts::work(replies.bytes(), || encode(memory, &replies, form, in_base64));
        let json = await_memory(until, encode).await?;
        drop(replies);
        json.respond_by(until).await
    };
    response.await.map_err(|error| match error {
        // The commands have run, so this must not fail as an overload, which says that nothing was done.
        Error::Service(service::Error::Exhausted(_)) if may_have_written => service::Error::OutcomeUnknown.into(),
        Error::Service(service::Error::TooLarge(_)) => Error::Command(TOO_LARGE.to_owned()),
        error => error,
    })
}

/// Hashes parts, of which only the last may vary in length. The name of a request includes its API key, so that an alias with fewer
/// rights cannot ask for another's replies.
fn digest<const N: usize>(parts: [&[u8]; N]) -> [u8; 16] {
    let digest =
        parts.into_iter().fold(Sha256::new_with_prefix(b"insidb commands v1\0"), Sha256::chain_update).finalize();
    std::array::from_fn(|at| digest[at])
}

fn wants_base64(headers: &HeaderMap) -> Result<bool, Error> {
    match headers.get(header::UPSTASH_ENCODING) {
        None => Ok(false),
        Some(encoding) if encoding == "base64" => Ok(true),
        Some(_) => Err(Error::invalid("Header `Upstash-Encoding` must be `base64`, or left out")),
    }
}

/// A command's arguments, or why they cannot be read.
type Command = Result<Vec<Vec<u8>>, String>;

/// Reads the commands. In a pipeline a bad argument fails only its own command.
fn parse(text: &str, form: CommandsForm) -> Result<Vec<Command>, Error> {
    let strict = |arguments: Vec<Argument>| Ok(Ok(arguments.into_iter().map(bytes).collect::<Result<_, _>>()?));
    let (commands, example): (serde_json::Result<Vec<Result<Command, &str>>>, _) = match form {
        CommandsForm::Single => (from_str(text).map(|command| vec![strict(command)]), r#"["SET","a",1]"#),
        CommandsForm::Transaction => (from_str(text).map(|all: Vec<_>| all.into_iter().map(strict).collect()), SEVERAL),
        CommandsForm::Pipeline => {
            (from_str(text).map(|all: Vec<_>| all.into_iter().map(lenient).map(Ok).collect()), SEVERAL)
        }
    };
    let commands = commands.map_err(|error| {
        let (line, column) = (error.line(), error.column());
        let text = format!(
            "The body must be JSON like {example}, of strings, numbers and booleans (line {line}, column {column})"
        );
        Error::MalformedBody(text.into())
    })?;
    if !(1..=COMMANDS_MAX).contains(&commands.len()) {
        return Err(Error::invalid(format!("Give 1 to {COMMANDS_MAX} commands")));
    }
    commands.into_iter().collect::<Result<_, _>>().map_err(Error::invalid)
}

fn lenient(arguments: Vec<&RawValue>) -> Command {
    let argument = |(at, json): (usize, &RawValue)| {
        let argument =
            from_str(json.get()).map_err(|_| "It must be a string of whole Unicode characters, a number or a boolean");
        argument.and_then(bytes).map_err(|mistake| format!("argument {at} is invalid; nothing was done. {mistake}"))
    };
    arguments.into_iter().enumerate().map(argument).collect()
}

fn bytes(argument: Argument) -> Result<Vec<u8>, &'static str> {
    let text = match argument {
        Argument::Text(text) => text,
        Argument::Integer(number) => number.to_string(),
        Argument::Unsigned(number) => number.to_string(),
        Argument::Number(number) => number.to_string(),
        Argument::Truth(truth) => truth.to_string(),
        Argument::Bytes { base64 } => return BASE64.decode(base64).map_err(|_| "Field `base64` must be base64"),
        _ => return Err("An argument has a type that is not known"),
    };
    Ok(text.into_bytes())
}

fn encode<'a>(
    memory: Memory<'a>,
    replies: &Collected,
    form: CommandsForm,
    in_base64: bool,
) -> Result<LongJson<'a>, Error> {
    let (mut each, mut held) = (replies.each(), Held::default());
    memory.hold(&mut held, 2 * replies.bytes() + VALUE_BYTES * replies.elements.min(ELEMENTS_MAX))?;
    let executed = |reply| executed(reply, in_base64);
    let json = match form {
        CommandsForm::Pipeline => LongJson::array(memory, held, each.map(executed)),
        CommandsForm::Single | CommandsForm::Transaction => match each.next().expect("a command has a reply") {
            redis::Reply::Array(replies) if form == CommandsForm::Transaction => {
                LongJson::array(memory, held, replies.into_iter().map(executed))
            }
            reply => match executed(reply) {
                Executed::Error(error) => return Err(Error::Command(error)),
                result => LongJson::of(memory, held, result),
            },
        },
    };
    json.whole()
}

fn executed(reply: redis::Reply, in_base64: bool) -> Executed {
    // Clients expect this one word without base64.
    let in_base64 = in_base64 && !matches!(&reply, redis::Reply::Bytes(bytes) if bytes == b"OK");
    match json_of(reply, in_base64) {
        Some(Reply::Error { error }) => Executed::Error(error),
        Some(reply) => Executed::Result(reply),
        None => Executed::Error(NOT_TEXT.to_owned()),
    }
}

/// `None` if a string is not UTF-8, and may not be encoded.
fn json_of(reply: redis::Reply, in_base64: bool) -> Option<Reply> {
    Some(match reply {
        redis::Reply::Error(error) => Reply::Error { error },
        redis::Reply::Null => Reply::Null,
        redis::Reply::Integer(number) => Reply::Integer(number),
        redis::Reply::Bytes(bytes) if in_base64 => Reply::Text(BASE64.encode(bytes)),
        redis::Reply::Bytes(bytes) => Reply::Text(String::from_utf8(bytes).ok()?),
        redis::Reply::Array(replies) => {
            Reply::Array(replies.into_iter().map(|reply| json_of(reply, in_base64)).collect::<Option<_>>()?)
        }
    })
}
