//! The `Idempotency-Key` header, with which a client can retry a write without applying it twice.

use api::header;
use axum::http::{HeaderMap, HeaderName};
use state::command::{Once, Write};

use crate::error::Error;

static IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static(header::IDEMPOTENCY_KEY);

/// The most characters of an idempotency key.
const LENGTH_MAX: usize = 64;

/// Identifies the request for its idempotency record, if it has an idempotency key.
///
/// # Errors
/// 400 if the header is given twice, or its value is invalid.
pub(crate) fn once(headers: &HeaderMap, writes: &[Write]) -> Result<Option<Once>, Error> {
    Ok(key(headers)?.map(|key| Once::new(key, writes)))
}

/// The request's idempotency key, if it has one.
///
/// # Errors
/// As [`once`].
pub(crate) fn key(headers: &HeaderMap) -> Result<Option<&[u8]>, Error> {
    let Some(name) = headers.get(&IDEMPOTENCY_KEY) else { return Ok(None) };
    if headers.get_all(&IDEMPOTENCY_KEY).iter().nth(1).is_some() {
        return Err(Error::invalid("Header Idempotency-Key is given twice"));
    }
    let name = name.as_bytes().trim_ascii();
    let name = name.strip_prefix(b"\"").and_then(|name| name.strip_suffix(b"\"")).unwrap_or(name);
    if !(1..=LENGTH_MAX).contains(&name.len()) || !name.iter().all(|byte| matches!(byte, b' '..=b'~')) {
        return Err(Error::invalid(format!("Header Idempotency-Key must have 1 to {LENGTH_MAX} printable characters")));
    }
    Ok(Some(name))
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;
    use state::kv::Key;

    use super::*;

    fn named(names: &[&[u8]], delta: i64) -> Result<Option<Once>, String> {
        let mut headers = HeaderMap::new();
        for name in names {
            headers.append(&IDEMPOTENCY_KEY, HeaderValue::from_bytes(name).unwrap());
        }
        let write = Write::bump(Key::new("k", 8).unwrap(), delta);
        once(&headers, &[write]).map_err(|error| error.describe().text.into_owned())
    }

    #[test]
    fn a_name_is_a_few_printable_characters() {
        assert_eq!(named(&[], 1), Ok(None));
        let plain = named(&[b"a b"], 1).unwrap().unwrap();
        assert_eq!(named(&[b" \"a b\" "], 1), Ok(Some(plain)), "quotes around it are dropped");
        let other = named(&[b"a b"], 2).unwrap().unwrap();
        assert!(other.request == plain.request && other.fingerprint != plain.fingerprint);
        for name in [&b""[..], b"\"\"", &[b'x'; 65], "ä".as_bytes(), b"a\tb"] {
            assert!(named(&[name], 1).unwrap_err().contains("1 to 64 printable"), "{name:?}");
        }
        assert!(named(&[&[b'x'; 64]], 1).unwrap().is_some());
        assert!(named(&[b"a", b"a"], 1).unwrap_err().contains("twice"));
    }
}
