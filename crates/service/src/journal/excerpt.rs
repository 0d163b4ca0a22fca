//! Shortens requests, so that an entry of a journal has a bounded size and no secret.

use std::fmt::Write;

use api::activity::Sender;
use text::secrets::{redact, redact_bytes};

/// The most arguments of an excerpt, and the most bytes of one.
const ARGUMENTS_MAX: usize = 8;
const TEXT_BYTES_MAX: usize = 128;
/// A longer text keeps this many bytes, which leaves space for the note on the rest.
const KEPT_BYTES: usize = 96;
/// A secret that begins in the kept bytes ends within these.
const SEARCHED_BYTES: usize = 256;
const MESSAGE_BYTES_MAX: usize = 320;

/// What a journal keeps of one request.
pub struct Excerpt {
    /// The client's address.
    pub address: String,
    /// The [shortened](shorten) name of its connection.
    pub name: String,
    /// The [shortened](shorten_all) arguments.
    pub arguments: Vec<String>,
}

impl Excerpt {
    pub(super) fn into_parts(self) -> (Sender, Option<Vec<String>>) {
        let mut sender = Sender::default();
        (sender.address, sender.name) = (self.address, self.name);
        (sender, Some(self.arguments))
    }
}

/// The first arguments, shortened, and the number of the others. Shortening the result again changes nothing.
pub fn shorten_all(arguments: &[impl AsRef<[u8]>]) -> Vec<String> {
    let kept = if arguments.len() > ARGUMENTS_MAX { ARGUMENTS_MAX - 1 } else { arguments.len() };
    let rest = (kept < arguments.len()).then(|| format!("... ({} more arguments)", arguments.len() - kept));
    arguments[..kept].iter().map(|argument| shorten(argument.as_ref())).chain(rest).collect()
}

/// The bytes as a short text. Those that are not UTF-8 are written as `\xNN`.
pub fn shorten(bytes: &[u8]) -> String {
    let (head, tail) = bytes.split_at(bytes.len().min(SEARCHED_BYTES));
    let head = redact_bytes(head);
    if head.len() <= TEXT_BYTES_MAX
        && tail.is_empty()
        && let Ok(text) = str::from_utf8(&head)
    {
        return text.to_owned();
    }
    let (mut text, mut rest) = (String::with_capacity(TEXT_BYTES_MAX), &*head);
    while text.len() < KEPT_BYTES
        && let Some(chunk) = rest[..rest.len().min(char::MAX_LEN_UTF8)].utf8_chunks().next()
    {
        let character = chunk.valid().chars().next();
        match character {
            Some(character) => text.push(character),
            None => write!(text, "\\x{:02x}", rest[0]).expect("a string takes any text"),
        }
        rest = &rest[character.map_or(1, char::len_utf8)..];
    }
    match rest.len() + tail.len() {
        0 => text,
        more => text + &format!("... ({more} more bytes)"),
    }
}

pub(super) fn message(text: &str) -> String {
    let text = redact(text);
    text[..text.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned()
}
