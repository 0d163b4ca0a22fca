//! The API key in the `Authorization` header.

use axum::http::{
    HeaderMap,
    header::{ACCEPT, AUTHORIZATION},
};
use service::admission::callers::KEY_BYTES_MAX;

use crate::error::Error;

const MISSING: &str = "Give an API key: Authorization: Bearer <key>";
const MALFORMED: &str = "The Authorization header is malformed: send it once, as Bearer <key> or <key>";

/// Extracts the API key from `Authorization: Bearer <key>` or `Authorization: <key>`.
pub(crate) fn presented(headers: &HeaderMap) -> Result<&str, Error> {
    const BEARER: &str = "Bearer ";
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let value = values.next().ok_or(Error::Unauthorized(MISSING))?;
    // The check for visible ASCII follows below.
    let text = std::str::from_utf8(value.as_bytes()).map_err(|_| Error::Unauthorized(MALFORMED))?.trim_ascii();
    let key = match text.split_at_checked(BEARER.len()) {
        Some((scheme, key)) if scheme == BEARER || scheme.eq_ignore_ascii_case(BEARER) => key.trim_start(),
        // Any other scheme is followed by a space, so the check below refuses it.
        _ => text,
    };
    let well_formed = (1..=KEY_BYTES_MAX).contains(&key.len()) && key.bytes().all(|byte| byte.is_ascii_graphic());
    if values.next().is_some() || !well_formed {
        return Err(Error::Unauthorized(MALFORMED));
    }
    Ok(key)
}

/// Whether a request has the headers of the older InsiDB's Go client: an API key without `Bearer`, and no `Accept`.
pub(crate) fn is_from_older_client(headers: &HeaderMap) -> bool {
    let is_bare = |value: &[u8]| !value.trim_ascii().contains(&b' ');
    !headers.contains_key(ACCEPT) && headers.get(AUTHORIZATION).is_some_and(|value| is_bare(value.as_bytes()))
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn the_header_holds_one_key_with_or_without_bearer() {
        let long = "k".repeat(KEY_BYTES_MAX + 1);
        for (values, expected) in [
            (vec!["Bearer insi_x"], Ok("insi_x")),
            (vec!["bearer  insi_x "], Ok("insi_x")),
            (vec!["insi_x"], Ok("insi_x")),
            (vec![], Err(MISSING)),
            (vec![""], Err(MALFORMED)),
            (vec!["Bearer "], Ok("Bearer")),
            (vec!["Basic dXNlcg=="], Err(MALFORMED)),
            (vec!["insi_x insi_y"], Err(MALFORMED)),
            (vec!["Bearer insi_x insi_y"], Err(MALFORMED)),
            (vec!["Bearer\tinsi_x"], Err(MALFORMED)),
            (vec!["Bearer “insi_x”"], Err(MALFORMED)),
            (vec!["insi_x", "insi_x"], Err(MALFORMED)),
            (vec![long.as_str()], Err(MALFORMED)),
        ] {
            let mut headers = HeaderMap::new();
            for value in &values {
                headers.append(AUTHORIZATION, HeaderValue::from_str(value).unwrap());
            }
            let found = presented(&headers).map_err(|error| error.describe().text.into_owned());
            assert_eq!(found, expected.map_err(str::to_owned), "{values:?}");
        }
    }
}
