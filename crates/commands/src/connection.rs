//! The commands that need the client's connection or its node. They are parsed here, and the connection executes them.

use resp::reply::Version;

use crate::{
    arguments::{Args, choice, integer, is, is_flush_mode},
    channels::{Kind, Topic},
    error::{Error, ErrorKind},
    function::Manage,
    inspect::Inspect,
    options::Options,
    tracking::Tracking,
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
    /// `SUBSCRIBE`, `PSUBSCRIBE` and `SSUBSCRIBE`.
    Subscribe(Kind, Args<'a>),
    /// `UNSUBSCRIBE`, `PUNSUBSCRIBE` and `SUNSUBSCRIBE`.
    Unsubscribe(Kind, Args<'a>),
    /// `CLIENT TRACKING`. `None` turns it off.
    Track(Option<Box<Tracking>>),
    /// `CLIENT CACHING`. `None` is neither yes nor no.
    Caching(Option<bool>),
    /// `CLIENT REPLY`
    Reply(Replying),
}

/// Which commands of a connection get a reply.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Replying {
    /// All.
    #[default]
    On,
    /// None.
    Off,
    /// Not this one, and not the next.
    SkipsNext,
    /// Not this one.
    Skips,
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
    /// `CLIENT NO-TOUCH`
    NoTouch(bool),
    /// `CLIENT GETREDIR`
    GetRedirect,
    /// `CLIENT TRACKINGINFO`
    TrackingInfo,
    /// `WAITAOF`
    SyncedCopies,
    /// `UNWATCH`
    Unwatch,
    /// `SCRIPT LOAD`
    LoadScript(&'a [u8]),
    /// `SCRIPT EXISTS`
    ScriptsExist(Args<'a>),
    /// `SCRIPT FLUSH`
    FlushScripts,
    /// `FUNCTION`
    Function(Manage<'a>),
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

/// `CLIENT CACHING <YES | NO>`
pub(crate) fn caching(args: Args<'_>) -> Control<'_> {
    Control::Caching(choice(args[2], [("YES", true), ("NO", false)]))
}

/// `CLIENT REPLY <ON | OFF | SKIP>`
pub(crate) fn reply(args: Args<'_>) -> Result<Control<'_>, Error> {
    let modes = [("ON", Replying::On), ("OFF", Replying::Off), ("SKIP", Replying::SkipsNext)];
    choice(args[2], modes).map(Control::Reply).ok_or(Error::SYNTAX)
}

/// `CLIENT NO-TOUCH <ON | OFF>`
pub(crate) fn no_touch(args: Args<'_>) -> Result<Local<'_>, Error> {
    choice(args[2], [("ON", true), ("OFF", false)]).map(Local::NoTouch).ok_or(Error::SYNTAX)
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

/// `PUBSUB <CHANNELS | SHARDCHANNELS> [pattern]`
pub(crate) fn channels(args: Args<'_>, topic: Topic) -> Result<Local<'_>, Error> {
    if args.len() > 3 {
        return Err(Error::subcommand(args));
    }
    args[2..].iter().try_for_each(|pattern| Kind::Pattern.check(pattern, 0))?;
    Ok(Local::Census(topic, &args[2..]))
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
