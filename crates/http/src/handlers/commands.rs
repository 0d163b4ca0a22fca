//! Executes Redis commands that come as JSON, in the form of Upstash's REST interface.

use api::{
    header,
    redis::{Argument, COMMANDS_MAX, Executed, Reply},
};
use axum::{http::HeaderMap, response::Response};
use base64::Engine as _;
use node::rate_limit::Limited;
use resp::answer::{Answer, Parser};
use service::{
    Commands,
    admission::{addresses::Client, in_flight::count_answer},
};
use state::ids::Keyspace;

use crate::{KnownCall, error::Error, handlers::CommandsForm, request::bytes::BASE64, response::json::written};

const CUT_OFF: &str = "ERR the replies are over 64 MiB, and this command may have been executed: send fewer at once";
const NOT_TEXT: &str = "ERR the command was executed, but its reply is not UTF-8: send Upstash-Encoding: base64";
const TOO_DEEP: &str = "ERR the command was executed, but its reply is nested too deeply for HTTP";

/// `POST /redis/{0,1}`, and `/pipeline` and `/multi-exec` below it.
pub(crate) async fn execute(
    mut call: KnownCall<'_>,
    client: Client,
    database: Keyspace,
    form: CommandsForm,
) -> Result<Response, Error> {
    let (app, in_base64) = (call.call.app, wants_base64(call.call.headers)?);
    if call.call.headers.contains_key(header::IDEMPOTENCY_KEY) {
        return Err(Error::invalid("Redis commands take no Idempotency-Key; nothing was done"));
    }
    let text = call.call.text().await?;
    let commands = app.long_texts.work(text.len(), move || parse(&text, form)).await?;
    let (count, is_atomic) = (commands.len(), form == CommandsForm::Transaction);
    let commands = Commands { caller: call.known.clone(), client, database, commands, is_atomic };
    let replies = app.service.execute(commands).await?;
    let json = app.long_texts.work(replies.len(), move || encode(&replies, form, count, in_base64)).await;
    let json =
        json.map_err(|error| with_usual_status(error, call.known.caller.entity.limits.rate_per_second_data_limit))?;
    // The commands have run, so this must not fail as an overload, which says that nothing was done.
    let json = count_answer(&app.service.in_flight.answer_bytes, call.scope_in_flight(), json);
    Ok(written(json.map_err(|_| service::Error::OutcomeUnknown)?))
}

/// Gives a refusal for the rate limit or for rights the status that it has on other routes. A script that fails on its
/// rights may have written before, and its message names the script.
fn with_usual_status(error: Error, per_second: u64) -> Error {
    match &error {
        Error::Command(text) if text == "ERR rate limit exceeded" => {
            service::Error::RateLimited(Limited { per_second, retry_after_s: 1 }).into()
        }
        Error::Command(text) if text.starts_with("NOPERM ") && !text.contains(" script: ") => {
            service::Error::NotPermitted.into()
        }
        _ => error,
    }
}

fn wants_base64(headers: &HeaderMap) -> Result<bool, Error> {
    match headers.get(header::UPSTASH_ENCODING) {
        None => Ok(false),
        Some(encoding) if encoding == "base64" => Ok(true),
        Some(_) => Err(Error::invalid("Header `Upstash-Encoding` must be `base64`, or left out")),
    }
}

fn parse(text: &str, form: CommandsForm) -> Result<Vec<Vec<Vec<u8>>>, Error> {
    let (commands, example) = match form {
        CommandsForm::Single => (serde_json::from_str(text).map(|command| vec![command]), r#"["SET","a",1]"#),
        _ => (serde_json::from_str::<Vec<Vec<Argument>>>(text), r#"[["SET","a",1],["GET","a"]]"#),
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
    commands.into_iter().map(|command| command.into_iter().map(bytes).collect()).collect()
}

fn bytes(argument: Argument) -> Result<Vec<u8>, Error> {
    let text = match argument {
        Argument::Text(text) => text,
        Argument::Integer(number) => number.to_string(),
        Argument::Unsigned(number) => number.to_string(),
        Argument::Number(number) => number.to_string(),
        Argument::Truth(truth) => truth.to_string(),
        Argument::Bytes { base64 } => {
            return BASE64.decode(base64).map_err(|_| Error::invalid("Field `base64` must be base64"));
        }
        _ => return Err(Error::invalid("An argument has a type that is not known")),
    };
    Ok(text.into_bytes())
}

/// Turns the replies to `count` commands from RESP2 into the response's JSON.
fn encode(mut replies: &[u8], form: CommandsForm, count: usize, in_base64: bool) -> Result<Vec<u8>, Error> {
    let mut parser = Parser::default();
    let mut next = || match parser.next(&mut replies) {
        Ok(answer) => answer.unwrap_or(Answer::Error(CUT_OFF.as_bytes())),
        Err(_) => Answer::Error(TOO_DEEP.as_bytes()),
    };
    let executed = |answer| executed(answer, in_base64);
    let json = match form {
        CommandsForm::Pipeline => serde_json::to_vec(&(0..count).map(|_| executed(next())).collect::<Vec<_>>()),
        CommandsForm::Single | CommandsForm::Transaction => match next() {
            Answer::Aggregate(answers) if form == CommandsForm::Transaction => {
                serde_json::to_vec(&answers.into_iter().map(executed).collect::<Vec<_>>())
            }
            answer => match executed(answer) {
                // Clients take a 400 as a refusal, so it must not stand for a write that may have been applied.
                Executed::Error(error) if error.starts_with("ERR outcome unknown") || error == CUT_OFF => {
                    return Err(service::Error::OutcomeUnknown.into());
                }
                Executed::Error(error) => return Err(Error::Command(error)),
                result => serde_json::to_vec(&result),
            },
        },
    };
    Ok(json.expect("text and numbers always serialize"))
}

fn executed(answer: Answer<'_>, in_base64: bool) -> Executed {
    // Clients expect this one word without base64.
    let in_base64 = in_base64 && answer != Answer::Bytes(b"OK");
    match reply(answer, in_base64) {
        Some(Reply::Error { error }) => Executed::Error(error),
        Some(reply) => Executed::Result(reply),
        None => Executed::Error(NOT_TEXT.to_owned()),
    }
}

/// `None` if a string is not UTF-8, and may not be encoded.
fn reply(answer: Answer<'_>, in_base64: bool) -> Option<Reply> {
    Some(match answer {
        Answer::Error(error) => Reply::Error { error: String::from_utf8_lossy(error).into_owned() },
        Answer::Null => Reply::Null,
        Answer::Integer(number) => Reply::Integer(number),
        Answer::Bytes(bytes) if in_base64 => Reply::Text(BASE64.encode(bytes)),
        Answer::Bytes(bytes) => Reply::Text(str::from_utf8(bytes).ok()?.to_owned()),
        Answer::Aggregate(answers) => {
            Reply::Array(answers.into_iter().map(|answer| reply(answer, in_base64)).collect::<Option<_>>()?)
        }
    })
}
