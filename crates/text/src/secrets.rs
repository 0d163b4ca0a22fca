//! Hides secrets in text that is shown or logged.
//!
//! People send a secret where none is expected, and errors and logs quote it. So secrets are found by what they look like.

use std::{borrow::Cow, iter, ops::Range};

use memchr::{memchr_iter, memmem};

/// Stands for a secret, as in Redis.
pub const REDACTED: &str = "(redacted)";

/// An API key has this prefix and 43 further characters. One that has lost a few is still a secret.
const API_KEY_PREFIX: &[u8] = b"insi_";
const API_KEY_BYTES_MIN: usize = API_KEY_PREFIX.len() + 32;
/// A root key is the base64 of hexadecimal digits, so every fourth of its 88 characters is one of these.
const ROOT_KEY_MARKS: &[u8] = b"MNOYZ";
const ROOT_KEY_BYTES_MIN: usize = 64;
/// How far the `@` of a URL may be from its scheme.
const CREDENTIALS_BYTES_MAX: usize = 512;

/// Replaces API keys, root keys and the passwords of URLs.
pub fn redact(text: &str) -> Cow<'_, str> {
    match redact_bytes(text.as_bytes()) {
        Cow::Borrowed(_) => text.into(),
        Cow::Owned(bytes) => String::from_utf8(bytes).expect("secrets begin and end at ASCII characters").into(),
    }
}

/// As [`redact`], for bytes that need not be UTF-8.
pub fn redact_bytes(text: &[u8]) -> Cow<'_, [u8]> {
    let mut secrets = Vec::from_iter(long_words(text).filter_map(|word| key_in(text, word)));
    secrets.extend(memchr_iter(b'@', text).filter_map(|at| password_before(text, at)));
    secrets.extend(memchr_iter(b'=', text).filter_map(|at| password_after(text, at)));
    if secrets.is_empty() {
        return text.into();
    }
    secrets.sort_by_key(|secret| secret.start);
    let (mut redacted, mut copied) = (Vec::with_capacity(text.len()), None);
    for secret in secrets {
        if copied < Some(secret.start) {
            redacted.extend_from_slice(&text[copied.unwrap_or(0)..secret.start]);
            redacted.extend_from_slice(REDACTED.as_bytes());
        }
        copied = copied.max(Some(secret.end));
    }
    redacted.extend_from_slice(&text[copied.unwrap_or(0)..]);
    redacted.into()
}

/// The words that are long enough for a key. Most bytes of other text are skipped unread, because the whole log passes here.
fn long_words(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let (is_in_word, mut start) = (|byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'), 0);
    iter::from_fn(move || {
        while let Some(gap) = text.get(start..start + API_KEY_BYTES_MIN)?.iter().rposition(|byte| !is_in_word(byte)) {
            start += gap + 1;
        }
        let word = start..start + text[start..].iter().take_while(|byte| is_in_word(byte)).count();
        start = word.end;
        Some(word)
    })
}

fn key_in(text: &[u8], Range { start, end }: Range<usize>) -> Option<Range<usize>> {
    let word = &text[start..end];
    if let Some(at) = memmem::find(word, API_KEY_PREFIX).filter(|at| word.len() - at >= API_KEY_BYTES_MIN) {
        return Some(start + at..end);
    }
    let is_root_key = |part: &[u8]| part.iter().step_by(4).all(|byte| ROOT_KEY_MARKS.contains(byte));
    let at = word.windows(ROOT_KEY_BYTES_MIN).position(is_root_key)?;
    Some(start + at..end + text[end..].iter().take_while(|byte| **byte == b'=').count())
}

/// The password in `scheme://user:password@` or `scheme://password@`, given the position of the `@`.
fn password_before(text: &[u8], at: usize) -> Option<Range<usize>> {
    let before = &text[at.saturating_sub(CREDENTIALS_BYTES_MAX)..at];
    let url = before.rsplit(ends_url).next()?;
    let credentials = &url[memmem::rfind(url, b"://")? + b"://".len()..];
    let mut segments = credentials.split(|byte| *byte == b'/');
    let first = segments.next()?;
    let password = first.iter().position(|byte| *byte == b':').map(|colon| colon + 1);
    // A password may have a slash that was not escaped, but in `host:80/a@b` the `@` belongs to the path.
    let is_in_path =
        segments.next().is_some() && password.is_none_or(|start| first[start..].iter().all(u8::is_ascii_digit));
    // Messages show the syntax as `redis://[[USER:]PASSWORD@]HOST`.
    let is_syntax = credentials.starts_with(b"[");
    Some(at - credentials.len() + password.unwrap_or(0)..at).filter(|it| !it.is_empty() && !is_in_path && !is_syntax)
}

/// The value of a URL's parameter `password`, given the position of the `=`.
fn password_after(text: &[u8], at: usize) -> Option<Range<usize>> {
    text[..at].strip_suffix(b"password").filter(|before| matches!(before.last(), Some(b'?' | b'&')))?;
    let password = text[at + 1..].split(|byte| *byte == b'&' || ends_url(byte)).next()?;
    (!password.is_empty()).then(|| at + 1..at + 1 + password.len())
}

fn ends_url(byte: &u8) -> bool {
    byte.is_ascii_whitespace() || b"\"'`".contains(byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    const API_KEY: &str = "insi_7qO-GWithnWcKW899V6omtP-jSlwB5wz3Gs710gucHI";
    const ROOT_KEY: &str = "MTg2ZWY3NmU5ZDZhNzIzZWNiNTcwZDRkOWMyODc0ODdkMDAxZTVkMzVmN2VkNGEzMTMzNTBhNDA3OTUwMzE4ZQ==";

    #[test]
    fn a_key_is_hidden_wherever_it_stands_and_also_if_it_is_cut() {
        for key in [API_KEY, &API_KEY[..40], ROOT_KEY, &ROOT_KEY[..70]] {
            for text in ["#", "ä#ä", "unknown command '#'", "key=#&b=#", "/get/#", "Bearer%20#", "redis://:#@host"] {
                for text in (0..40).map(|shift| "a ".repeat(shift) + text) {
                    assert_eq!(redact(&text.replace('#', key)), text.replace('#', REDACTED));
                }
            }
        }
    }

    #[test]
    fn a_url_loses_only_its_password() {
        for (url, expected) in [
            ("`redis://user:hünter2@host:1/0`", "`redis://user:(redacted)@host:1/0`"),
            ("redis://host?db=1&password=a=b&c", "redis://host?db=1&password=(redacted)&c"),
            ("redis://hunter2@host", "redis://(redacted)@host"),
            ("rediss://:a/b@c@host, me@host", "rediss://:(redacted)@host, me@host"),
            ("http://a:1,http://b:c@d", "http://a:1,http://b:(redacted)@d"),
        ] {
            assert_eq!(redact(url), expected);
        }
    }

    #[test]
    fn other_text_stays() {
        let (digest, base64) = ("0123456789abcdef".repeat(8), "bG9uZyB2YWx1ZXMg".repeat(8) + "IQ==");
        let urls = "http://host/a@b http://host:80/a@b redis://[[USER:]PASSWORD@]HOST redis://:@host";
        for text in ["", "insi_settings", "f6f68e0c-fd5c-4cd5-a01d-c187ebb8bee6", "me@host", urls, &digest, &base64] {
            assert!(matches!(redact(text), Cow::Borrowed(_)), "{text}");
        }
    }
}
