//! `If-Match` and `If-None-Match` (RFC 9110, section 13): conditions on the revision of the request's key.
//!
//! A key's entity tag is its revision in quotes. A tag that is not a revision matches no key.

use axum::http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{IF_MATCH, IF_NONE_MATCH, PRAGMA, USER_AGENT},
};
use state::command::Condition;

use crate::error::Error;

/// The most tags that one request names.
const TAGS_MAX: usize = 100;

/// A request's condition on the key's revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Precondition {
    /// `If-Match`: proceed only if the key has one of these revisions.
    Match(Condition),
    /// `If-None-Match`: proceed only if the key has none of these revisions.
    NoneMatch(Condition),
}

impl Precondition {
    /// Parses the conditional headers, if there are any.
    ///
    /// # Errors
    /// 400 if both headers are present, or one is malformed.
    pub(crate) fn parse(headers: &HeaderMap) -> Result<Option<Self>, Error> {
        match (headers.contains_key(IF_MATCH), headers.contains_key(IF_NONE_MATCH)) {
            (false, false) => Ok(None),
            (true, true) => Err(Error::invalid("Send If-Match or If-None-Match, not both")),
            (true, false) => Ok(Some(Self::Match(match tags(headers, &IF_MATCH)? {
                None => Condition::RevisionNotAmong(vec![0]),
                // `If-Match` requires strong comparison, so weak tags never match.
                Some(tags) => Condition::RevisionAmong(revisions(tags.into_iter().filter(|tag| !tag.is_weak))),
            }))),
            (false, true) => Ok(Some(Self::NoneMatch(match tags(headers, &IF_NONE_MATCH)? {
                None => Condition::RevisionAmong(vec![0]),
                Some(tags) => Condition::RevisionNotAmong(revisions(tags.into_iter())),
            }))),
        }
    }

    /// Whether a browser may have added this condition itself, to revalidate a stored response.
    ///
    /// Earlier releases let browsers store raw values, and a 304 would show such a value to whichever tenant asks now.
    /// Chromium sends the same headers for a page's own `If-None-Match`, unless the page bypasses the cache, which adds
    /// `Pragma` (WHATWG Fetch, "HTTP-network-or-cache fetch"). Every browser engine names Gecko in `User-Agent`.
    pub(crate) fn may_come_from_browser_cache(&self, headers: &HeaderMap) -> bool {
        let has = |name, text| headers.get(name).and_then(|it| it.to_str().ok()).is_some_and(|it| it.contains(text));
        matches!(self, Self::NoneMatch(Condition::RevisionNotAmong(_)))
            && has(USER_AGENT, "Gecko")
            && !has(PRAGMA, "no-cache")
    }

    /// The condition of a write.
    pub(crate) fn into_condition(self) -> Condition {
        match self {
            Self::Match(condition) | Self::NoneMatch(condition) => condition,
        }
    }

    /// Evaluates the condition for a read of a key at `revision`. `Ok(false)` means 304 Not Modified.
    ///
    /// # Errors
    /// 412 if `If-Match` names other revisions.
    pub(crate) fn allows(&self, revision: u64) -> Result<bool, Error> {
        match self {
            Self::Match(condition) if !holds(condition, revision) => Err(Error::PreconditionFailed),
            Self::Match(_) => Ok(true),
            Self::NoneMatch(condition) => Ok(holds(condition, revision)),
        }
    }
}

/// The entity tag of a key with this revision.
pub(crate) fn entity_tag(revision: u64) -> HeaderValue {
    HeaderValue::from_str(&format!("\"{revision}\"")).expect("digits in quotes are a header value")
}

fn holds(condition: &Condition, revision: u64) -> bool {
    match condition {
        Condition::RevisionAmong(revisions) => revisions.contains(&revision),
        Condition::RevisionNotAmong(revisions) => !revisions.contains(&revision),
        Condition::Always
        | Condition::Absent
        | Condition::ValueIs(_)
        | Condition::RevisionIs(_)
        | Condition::Unchanged { .. }
        | Condition::Until(_) => true,
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Tag<'a> {
    text: &'a str,
    is_weak: bool,
}

fn revisions<'a>(tags: impl Iterator<Item = Tag<'a>>) -> Vec<u64> {
    // Revision 0 stands for an absent key, which has no entity tag. So the tag "0" must match nothing.
    tags.filter_map(|tag| tag.text.parse().ok()).filter(|revision| *revision > 0).collect()
}

/// Parses the entity tags of a header. Returns `None` for `*`, which matches any tag.
fn tags<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<Vec<Tag<'a>>>, Error> {
    let malformed = || {
        let name = if *name == IF_MATCH { "If-Match" } else { "If-None-Match" };
        Error::invalid(format!("Header {name} takes *, or revisions in quotes, such as \"17\""))
    };
    let mut tags = Vec::new();
    for line in headers.get_all(name) {
        let mut rest = line.to_str().map_err(|_| malformed())?.trim();
        if rest == "*" && headers.get_all(name).iter().count() == 1 {
            return Ok(None);
        }
        while !rest.is_empty() {
            let is_weak = rest.starts_with("W/");
            let quoted = rest.strip_prefix("W/").unwrap_or(rest).strip_prefix('"').ok_or_else(malformed)?;
            let (text, after) = quoted.split_once('"').ok_or_else(malformed)?;
            tags.push(Tag { text, is_weak });
            let after = after.trim_start();
            rest = match after.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if after.is_empty() => after,
                None => return Err(malformed()),
            };
        }
    }
    match tags.len() {
        0 => Err(malformed()),
        1..=TAGS_MAX => Ok(Some(tags)),
        _ => Err(Error::invalid(format!("A condition takes {TAGS_MAX} tags at most"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: HeaderName, values: &[&'static str]) -> Result<Precondition, String> {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(name.clone(), HeaderValue::from_static(value));
        }
        let parsed = Precondition::parse(&headers).map_err(|error| error.describe().text.into_owned());
        parsed.map(Option::unwrap)
    }

    #[test]
    fn tags_are_revisions_in_quotes() {
        let among = |revisions: &[u64]| Ok(Precondition::Match(Condition::RevisionAmong(revisions.to_vec())));
        assert_eq!(parse(IF_MATCH, &["\"17\""]), among(&[17]));
        assert_eq!(parse(IF_MATCH, &["\"17\" , \"5\",", "\"9\""]), among(&[17, 5, 9]));
        assert_eq!(parse(IF_MATCH, &["W/\"17\", \"a,b\", \"0\""]), among(&[]), "weak, of somebody else, and of no key");
        assert_eq!(parse(IF_MATCH, &["*"]), Ok(Precondition::Match(Condition::RevisionNotAmong(vec![0]))));
        assert_eq!(parse(IF_NONE_MATCH, &["*"]), Ok(Precondition::NoneMatch(Condition::RevisionAmong(vec![0]))));
        let weak = parse(IF_NONE_MATCH, &["W/\"17\""]);
        assert_eq!(weak, Ok(Precondition::NoneMatch(Condition::RevisionNotAmong(vec![17]))));
        for malformed in ["17", "", "\"17", "\"17\" \"18\"", "*, \"17\"", "x\"17\""] {
            let expected = "Header If-Match takes *, or revisions in quotes, such as \"17\"";
            assert_eq!(parse(IF_MATCH, &[malformed]).unwrap_err(), expected, "{malformed}");
        }
    }

    #[test]
    fn a_read_goes_on_or_has_nothing_new() {
        let known = parse(IF_NONE_MATCH, &["\"17\""]).unwrap();
        assert!(!known.allows(17).unwrap());
        assert!(known.allows(18).unwrap());
        let wanted = parse(IF_MATCH, &["\"17\""]).unwrap();
        assert!(wanted.allows(17).unwrap());
        assert!(matches!(wanted.allows(18), Err(Error::PreconditionFailed)));
    }
}
