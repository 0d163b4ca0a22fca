//! The commands that need the client's connection or its node. They are parsed here, and the connection executes them.

use resp::reply::Version;

use crate::{
    arguments::{Args, choice, integer, is, is_flush_mode},
    channels::{Kind, Topic},
    error::{Error, ErrorKind},
    inspect::Inspect,
    options::Options,
};

/// The maximum length of a connection's name and of a library's name or version, in bytes.
const NAME_BYTES_MAX: usize = 1_024;

/// A command that changes what the connection does with later commands. `MULTI` does not queue it, so the connection's
/// state is checked before an inner error is reported.
#[derive(Clone)]
pub enum Control<'a> {
    /// `AUTH`, with the API key. A username is ignored.
    Auth(Result<&'a [u8], Error>),
    /// `HELLO`
    Hello(Result<Hello<'a>, Error>),
    /// `RESET`
    Reset,
    /// `QUIT`
    Quit,
    /// `MULTI`
    Multi,
    /// `EXEC`
    Exec,
    /// `DISCARD`
    Discard,
    /// `WATCH`
    Watch(Args<'a>),
    /// `SUBSCRIBE` and `PSUBSCRIBE`.
    Subscribe(Kind, Args<'a>),
    /// `UNSUBSCRIBE` and `PUNSUBSCRIBE`.
    Unsubscribe(Kind, Args<'a>),
    /// `CLIENT TRACKING`. `None` turns it off.
    Track(Option<Tracking>),
    /// `CLIENT CACHING`. `None` is neither yes nor no.
    Caching(Option<bool>),
}

/// The reads whose keys a connection tracks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tracking {
    /// All.
    All,
    /// Those after `CLIENT CACHING YES`.
    OptIn,
    /// All but those after `CLIENT CACHING NO`.
    OptOut,
}

/// A command that reads or changes the connection or its node. After `MULTI` it runs when `EXEC` arrives.
#[derive(Clone, Copy)]
pub enum Local<'a> {
    /// `CLIENT ID`
    Id,
    /// `CLIENT INFO`
    Info,
    /// `CLIENT GETNAME`
    GetName,
    /// `CLIENT SETNAME`
    SetName(&'a str),
    /// `CLIENT SETINFO LIB-NAME`
    SetLibraryName(&'a str),
    /// `CLIENT SETINFO LIB-VER`
    SetLibraryVersion(&'a str),
    /// `UNWATCH`
    Unwatch,
    /// `SCRIPT LOAD`
    LoadScript(&'a [u8]),
    /// `SCRIPT EXISTS`
    ScriptsExist(Args<'a>),
    /// `SCRIPT FLUSH`
    FlushScripts,
    /// `PUBSUB`, with the arguments after the subcommand.
    Census(Topic, Args<'a>),
    /// `SLOWLOG`, `CLIENT LIST` and `CLIENT KILL`.
    Inspect(Inspect<'a>),
}

/// The options of `HELLO`.
#[derive(Clone, Copy, Default)]
pub struct Hello<'a> {
    /// The version of the protocol.
    pub version: Option<Version>,
    /// The API key.
    pub key: Option<&'a [u8]>,
    /// The name of the connection.
    pub name: Option<&'a str>,
}

/// `AUTH [username] key`
pub(crate) fn auth(args: Args<'_>) -> Control<'_> {
    Control::Auth(if let [_, key] | [_, _, key] = args { Ok(key) } else { Err(Error::SYNTAX) })
}

impl<'a> Hello<'a> {
    /// `HELLO [version [AUTH username key] [SETNAME name]]`
    pub(crate) fn parse(args: Args<'a>) -> Result<Self, Error> {
        let Some(version) = args.get(1) else { return Ok(Self::default()) };
        let version = match integer(version) {
            Ok(2) => Version::Resp2,
            Ok(3) => Version::Resp3,
            Ok(_) => return Err(Error::new(ErrorKind::NoProtocol, "unsupported protocol version")),
            Err(_) => return Err(Error::text("Protocol version is not an integer or out of range")),
        };
        let (mut hello, mut options) = (Self { version: Some(version), ..Self::default() }, Options::new(&args[2..]));
        while options.advance() {
            match options.name() {
                b"AUTH" if options.has(2) => hello.key = Some(options.values(2)?[1]),
                b"SETNAME" if options.has(1) => hello.name = Some(plain_text(options.value()?, "Client names")?),
                _ => {
                    let option = String::from_utf8_lossy(options.given);
                    return Err(Error::invalid(format!("Syntax error in HELLO option '{option}'")));
                }
            }
        }
        Ok(hello)
    }
}

/// `CLIENT TRACKING <ON | OFF> [OPTIN | OPTOUT]`
pub(crate) fn tracking(args: Args<'_>) -> Result<Control<'_>, Error> {
    let (mut tracking, mut options) = (Tracking::All, Options::new(&args[3..]));
    while options.advance() {
        tracking = match options.name() {
            b"OPTIN" if tracking != Tracking::OptOut => Tracking::OptIn,
            b"OPTOUT" if tracking != Tracking::OptIn => Tracking::OptOut,
            b"OPTIN" | b"OPTOUT" => return Err(Error::text("You can't use both OPTIN and OPTOUT")),
            name @ (b"BCAST" | b"PREFIX" | b"REDIRECT" | b"NOLOOP") => {
                let (name, hint) = (name.escape_ascii(), "use RESP3, plain or with OPTIN or OPTOUT");
                return Err(Error::invalid(format!("CLIENT TRACKING does not support {name}: {hint}")));
            }
            _ => return Err(Error::SYNTAX),
        };
    }
    choice(args[2], [("ON", Some(tracking)), ("OFF", None)]).map(Control::Track).ok_or(Error::SYNTAX)
}

/// `CLIENT CACHING <YES | NO>`
pub(crate) fn caching(args: Args<'_>) -> Control<'_> {
    Control::Caching(choice(args[2], [("YES", true), ("NO", false)]))
}

/// `CLIENT SETNAME name`
pub(crate) fn set_name(args: Args<'_>) -> Result<Local<'_>, Error> {
    plain_text(args[2], "Client names").map(Local::SetName)
}

/// `CLIENT SETINFO <LIB-NAME name | LIB-VER version>`
pub(crate) fn set_info(args: Args<'_>) -> Result<Local<'_>, Error> {
    match args[2] {
        option if is(option, "LIB-NAME") => plain_text(args[3], "LIB-NAME").map(Local::SetLibraryName),
        option if is(option, "LIB-VER") => plain_text(args[3], "LIB-VER").map(Local::SetLibraryVersion),
        option => Err(Error::invalid(format!("Unrecognized option '{}'", String::from_utf8_lossy(option)))),
    }
}

/// `SCRIPT FLUSH [ASYNC | SYNC]`
pub(crate) fn flush_scripts(args: Args<'_>) -> Result<Local<'_>, Error> {
    let error = Error::text("SCRIPT FLUSH only support SYNC|ASYNC option");
    is_flush_mode(&args[2..]).then_some(Local::FlushScripts).ok_or(error)
}

/// `PUBSUB CHANNELS [pattern]`
pub(crate) fn channels(args: Args<'_>) -> Result<Local<'_>, Error> {
    if args.len() > 3 {
        return Err(Error::subcommand(args));
    }
    args[2..].iter().try_for_each(|pattern| Kind::Pattern.check(pattern, 0))?;
    Ok(Local::Census(Topic::Channels, &args[2..]))
}

/// Accepts only printable ASCII without spaces, because `CLIENT INFO` separates its fields with spaces.
fn plain_text<'a>(text: &'a [u8], what: &str) -> Result<&'a str, Error> {
    if text.len() > NAME_BYTES_MAX {
        return Err(Error::of(ErrorKind::TooLarge, format!("{what} may have at most {NAME_BYTES_MAX} bytes")));
    }
    let is_plain = text.iter().all(u8::is_ascii_graphic);
    let text = str::from_utf8(text).ok().filter(|_| is_plain);
    text.ok_or_else(|| Error::invalid(format!("{what} cannot contain spaces, newlines or special characters.")))
}
