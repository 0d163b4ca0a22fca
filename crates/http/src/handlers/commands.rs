//! Executes Redis commands that come as JSON, in the form of Upstash's REST interface.

use api::{
    header, path,
    redis::{Argument, COMMANDS_MAX},
};
use axum::{http::HeaderMap, response::Response};
use base64::Engine as _;
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use redis::{Commands, Executed};
use serde_json::{from_str, value::RawValue};
use service::ledger::Held;
use sha2::{Digest, Sha256};
use state::ids::Store;
use state::{command::Once, ids::RequestId};

use super::kv;
use crate::{
    KnownCall,
    error::Error,
    handlers::CommandsForm,
    long_texts,
    request::{bytes::BASE64, idempotency},
    response::replies::{self, Layout, first_error},
};

const NO_ARGUMENT: &str =
    "It must be a string of whole Unicode characters, a number or a boolean, or an object with only `base64`";
const SEVERAL: &str = r#"[["SET","a",1],["GET","a"]]"#;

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
    let is_no_touch = kv::is_no_touch(headers)?;
    let commands =
        Commands { caller, client, database, commands, held, is_atomic, is_readonly: false, is_no_touch, once };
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
    let is_no_touch = kv::is_no_touch(call.call.headers)?;
    let commands = Commands {
        caller,
        client,
        database,
        commands,
        held,
        is_atomic: false,
        is_readonly: true,
        is_no_touch,
        once: None,
    };
    respond(call, commands, CommandsForm::Single, in_base64).await
}

async fn respond(
    call: KnownCall<'_>,
    commands: Commands,
    form: CommandsForm,
    in_base64: bool,
) -> Result<Response, Error> {
    let layout = match form {
        CommandsForm::Single => Layout::Single,
        CommandsForm::Pipeline => Layout::Pipeline(commands.commands.len()),
        CommandsForm::Transaction => Layout::Transaction,
    };
    let Executed { replies, refusal } = call.call.app.redis.execute(commands).await?;
    if form != CommandsForm::Pipeline {
        // These have the status that they have on other routes. Clients take a 400 to mean that nothing was done.
        match (refusal, first_error(replies.as_ref())) {
            (Some(service::Error::NotPermitted), Some(why)) => return Err(Error::CommandForbidden(why)),
            (Some(refusal), _) => return Err(refusal.into()),
            (None, Some(error)) => return Err(Error::Command(error)),
            (None, None) => {}
        }
    }
    Ok(replies::respond(Bytes::from_owner(replies), layout, in_base64))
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
            "The body must be JSON like {example}, of strings, numbers, booleans and objects with only `base64` (line {line}, column {column})"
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
        let argument = from_str(json.get()).map_err(|_| NO_ARGUMENT);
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
