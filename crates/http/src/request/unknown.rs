//! Refuses a field, parameter or header that a route does not take, and names those that the client may have meant.

use crate::error::Error;

/// The most bytes of a name that are compared, or repeated in a message.
const NAME_BYTES_MAX: usize = 64;
/// The Jaro-Winkler similarity from which a name counts as a misspelling of another.
const SIMILARITY_MIN: f64 = 0.85;

/// The part of a request that has a name.
#[derive(Clone, Copy)]
pub(crate) enum Part {
    Field,
    Parameter,
    Header,
}

/// The names that a route takes, compared with one that it does not take.
pub(crate) enum Known<'a> {
    /// The unknown name looks like a misspelling of this one.
    Similar(&'a str),
    /// It resembles none of these. The nearest comes first.
    Others(Vec<&'a str>),
}

/// Compares a name with the known ones, regardless of case and punctuation.
pub(crate) fn nearest_first<'a>(name: &str, known: &[&'a str]) -> Known<'a> {
    let name = letters(name);
    let mut ranked: Vec<_> = known.iter().map(|known| (strsim::jaro_winkler(&letters(known), &name), *known)).collect();
    ranked.sort_by(|(one, _), (other, _)| other.total_cmp(one));
    match ranked.first() {
        Some(&(similarity, nearest)) if similarity >= SIMILARITY_MIN => Known::Similar(nearest),
        _ => Known::Others(ranked.into_iter().map(|(_, known)| known).collect()),
    }
}

/// The 400 for an unknown name. It repeats the name only if that is a plain word, and so neither a secret nor markup.
pub(crate) fn refuse(part: Part, name: &str, known: Known<'_>) -> Error {
    let (titled, word) = match part {
        Part::Field => ("Field", "field"),
        Part::Parameter => ("Parameter", "parameter"),
        Part::Header => ("Header", "header"),
    };
    let is_plain = (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.[]".contains(&byte))
        && !name.contains("insi_");
    let subject = if is_plain { format!("{titled} `{name}`") } else { format!("A {word}") };
    let advice = match known {
        Known::Similar(nearest) => format!("did you mean `{nearest}`?"),
        Known::Others(others) if others.is_empty() => "remove it".to_owned(),
        Known::Others(others) => format!("use only `{}`", others.join("`, `")),
    };
    Error::invalid(format!("{subject} is not known here: {advice}"))
}

/// A name without case and punctuation, so that `ifValue` and `if-value` equal `if_value`.
pub(crate) fn letters(name: &str) -> String {
    name.chars().take(NAME_BYTES_MAX).filter(char::is_ascii_alphanumeric).map(|it| it.to_ascii_lowercase()).collect()
}
