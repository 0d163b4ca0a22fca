//! Commands about the connection: `PING`, `ECHO`, `SELECT`, `CLIENT` and the like.

use super::{Args, Call, database, is};
use crate::{database::database_number, errors::Error, pubsub::Kind, session::Session, views::Abort};

/// `PING`
pub(super) fn ping(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    match args {
        [_] => call.reply().simple("PONG"),
        [_, text] => call.reply().bytes(text),
        _ => return Err(Error::arity("ping").into()),
    }
    Ok(())
}

pub(super) fn echo(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    call.reply().bytes(args[1]);
    Ok(())
}

pub(super) fn select(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let database = database(args[1])?;
    call.transaction.database = database;
    call.ok()
}

/// `READONLY` and `READWRITE` have no effect, because every node accepts every command.
pub(super) fn read_mode(call: &mut Call<'_>, _: Args<'_>) -> Result<(), Abort> {
    call.ok()
}

/// The handler of commands that require a subcommand, such as `CLIENT`. It is only a placeholder: the arity check
/// rejects such a command first.
pub(super) fn no_subcommand(_: &mut Call<'_>, _: Args<'_>) -> Result<(), Abort> {
    Err(Error::SYNTAX.into())
}

pub(super) fn id(call: &mut Call<'_>, _: Args<'_>) -> Result<(), Abort> {
    let id = call.session()?.id;
    call.integer(id)
}

pub(super) fn get_name(call: &mut Call<'_>, _: Args<'_>) -> Result<(), Abort> {
    let name = call.session()?.name.clone();
    call.bytes_or_null(Some(name.as_bytes()).filter(|name| !name.is_empty()))
}

pub(super) fn set_name(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    call.session()?.name = client_name(args[2])?;
    call.ok()
}

/// Validates the name that a client gives its connection.
pub(crate) fn client_name(name: &[u8]) -> Result<String, Error> {
    plain_text(name, "Client names")
}

pub(super) fn set_info(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    if is(args[2], "LIB-NAME") {
        call.session()?.library.name = plain_text(args[3], "LIB-NAME")?;
    } else if is(args[2], "LIB-VER") {
        call.session()?.library.version = plain_text(args[3], "LIB-VER")?;
    } else {
        let option = String::from_utf8_lossy(args[2]);
        return Err(Error::invalid(format!("Unrecognized option '{option}'")).into());
    }
    call.ok()
}

/// The maximum length of a connection's name and of a library's name or version, in bytes.
const NAME_BYTES_MAX: usize = 1_024;

/// Accepts only printable ASCII without spaces, because `CLIENT INFO` separates its fields with spaces.
fn plain_text(text: &[u8], what: &str) -> Result<String, Error> {
    if text.len() > NAME_BYTES_MAX || !text.iter().all(u8::is_ascii_graphic) {
        return Err(Error::invalid(format!("{what} cannot contain spaces, newlines or special characters.")));
    }
    Ok(String::from_utf8_lossy(text).into_owned())
}

pub(super) fn info(call: &mut Call<'_>, _: Args<'_>) -> Result<(), Abort> {
    let Session { id, peer, began, name, library, database, watched, version, subscriptions, .. } = &*call.session()?;
    let count = |kind| subscriptions.as_ref().map_or(0, |subscriptions| subscriptions.names(kind).len());
    let (sub, psub) = (count(Kind::Channel), count(Kind::Pattern));
    let flags = if subscriptions.is_some() { 'P' } else { 'N' };
    let age_s = began.elapsed().as_secs();
    let resp = match version {
        resp::reply::Version::Resp2 => 2,
        resp::reply::Version::Resp3 => 3,
    };
    let line = format!(
        "id={id} addr={peer} name={name} age={age_s} idle=0 flags={flags} db={} sub={sub} psub={psub} multi=-1 \
         watch={} cmd=client|info user=default lib-name={} lib-ver={} resp={resp}\n",
        database_number(*database),
        watched.len(),
        library.name,
        library.version
    );
    call.reply().verbatim(&line);
    Ok(())
}
