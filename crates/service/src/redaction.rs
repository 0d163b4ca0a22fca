//! Hides the password of `INSIDB_PASSWORD`, which has no form by which it could be recognized.

use std::{borrow::Cow, sync::OnceLock};

use text::secrets::REDACTED;

/// The name of the password's tenant, as of Redis's first user.
pub const TENANT: &str = "default";
/// A shorter password may be part of any word, where hiding it would give it away. It is hidden where it is a whole text.
const DISTINCTIVE_BYTES: usize = 8;

/// The password of this process, for the log.
pub(crate) static HIDDEN: OnceLock<String> = OnceLock::new();

/// Hides the password in lines of the log, also within quotes. One that could be a word of the node's own messages stays, because
/// the gap would give it away.
pub fn redact(text: &[u8]) -> Cow<'_, [u8]> {
    let hidden = HIDDEN.get().filter(|password| !is_wordlike(password));
    hidden.map_or(text.into(), |password| without(password, &String::from_utf8_lossy(text)).into_bytes().into())
}

fn is_wordlike(password: &str) -> bool {
    password.len() < DISTINCTIVE_BYTES
        || (password.len() < 2 * DISTINCTIVE_BYTES && !password.contains(char::is_numeric))
}

/// Hides the password in what clients have sent. No other tenant may see the result, or it could test guesses.
pub(crate) fn redact_all<'a>(texts: impl IntoIterator<Item = &'a mut String>) {
    let Some(password) = HIDDEN.get() else { return };
    texts.into_iter().for_each(|text| *text = without(password, text));
}

fn without(password: &str, text: &str) -> String {
    let quoted = format!("{password:?}");
    match password.len() {
        DISTINCTIVE_BYTES.. => text.replace(&quoted[1..quoted.len() - 1], REDACTED).replace(password, REDACTED),
        _ if text == password => REDACTED.to_owned(),
        _ => text.replace(&quoted, &format!("{REDACTED:?}")).replace(&format!("'{password}'"), REDACTED),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_hidden_in_json_and_a_short_one_not_within_words() {
        assert_eq!(without(r#"pass"word"#, r#""a pass\"word" pass"word"#), r#""a (redacted)" (redacted)"#);
        assert_eq!(without("test", r#"latest "test""#), r#"latest "(redacted)""#);
    }
}
