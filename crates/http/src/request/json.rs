//! Reads a body's text as JSON, and names the field that is wrong.

use api::request::Object;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::unknown::{self, Part};
use crate::{error::Error, long_texts};

/// Parses a body as JSON. The types of [`api`] refuse fields that they do not have, at any depth.
///
/// # Errors
/// 400, which names the field, and never repeats its value.
pub(crate) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    long_texts::work(text.len(), || {
        serde_json::from_str(text).map(|Object(body)| body).map_err(|error| explain::<T>(text, &error))
    })
}

/// Parses the text again with path tracking, which is slower, to find the invalid field.
fn explain<T: DeserializeOwned>(text: &str, error: &serde_json::Error) -> Error {
    // serde_json reports a syntax error, not a data error, when an enum's value is not a string.
    let lacks_name = error.is_syntax()
        && error.to_string().starts_with("expected value")
        && serde_json::from_str::<IgnoredAny>(text).is_ok();
    if !error.is_data() && !lacks_name {
        return Error::MalformedBody("The body is not JSON".into());
    }
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let Err(located) = serde_path_to_error::deserialize::<_, Object<T>>(&mut deserializer) else {
        return Error::MalformedBody("The body is not JSON".into());
    };
    let path = located.path().to_string();
    let message = located.inner().to_string();
    if let Some(rest) = message.strip_prefix("unknown field `") {
        // The client's name comes before the last "expected". The names after it are the struct's own.
        let (name, known) = rest.rsplit_once("`, expected ").unwrap_or_default();
        let known: Vec<&str> = known.split('`').skip(1).step_by(2).collect();
        return unknown::refuse(Part::Field, &path, unknown::nearest_first(name, &known));
    }
    // For a missing or duplicate field, serde quotes a field name of the server's own struct, which is safe to repeat.
    // The rest of its message may contain the client's input.
    for (start, fault) in [("missing field `", "is missing"), ("duplicate field `", "is given twice")] {
        if let Some(field) = message.strip_prefix(start).and_then(|rest| rest.split('`').next()) {
            return Error::invalid(format!("Field `{field}` {fault}"));
        }
    }
    match path.as_str() {
        "." => Error::MalformedBody("The body is not a JSON object".into()),
        field if lacks_name => Error::invalid(format!("Field `{field}` must be a string")),
        field => Error::invalid(format!("Field `{field}` must be {}", expected(field, &message))),
    }
}

/// Translates the type that serde expected into words for an error message.
fn expected<'a>(field: &str, message: &'a str) -> &'a str {
    let expected = message.rsplit_once(", expected ").map_or("", |(_, expected)| expected);
    match expected.split(" at line ").next().unwrap_or_default() {
        "a string" => "a string",
        "u64" => expected_number(field),
        "i64" => "a whole number",
        // Only the numbers of databases have these.
        "u8" => "a whole number from 0 to 15",
        "numbers from 0 to 15" => "a list of numbers from 0 to 15",
        "an object" => "an object",
        "a boolean" => "true or false",
        "a sequence" => "a list",
        // The client's input comes before the last "expected". The names after it are the enum's own.
        names if message.starts_with("unknown variant `") => names,
        other if other.starts_with("struct ") => "an object",
        _ => "of another type",
    }
}

/// Describes the valid values of an unsigned field or parameter. A time to live cannot be 0.
pub(super) fn expected_number(name: &str) -> &'static str {
    if name.rsplit('.').next() == Some("ttl_ms") { "a whole number, 1 or more" } else { "a whole number, 0 or more" }
}

#[cfg(test)]
mod tests {
    use api::{account, many, request};

    use super::*;

    #[derive(Debug, serde::Deserialize)]
    struct Pair {
        key: String,
        value: String,
    }

    fn fault<T: DeserializeOwned>(text: &str) -> String {
        parse::<T>(text).map(drop).unwrap_err().describe().text.into_owned()
    }

    #[test]
    fn faults_name_the_field_and_never_its_value() {
        for (text, expected) in [
            ("", "The body is not JSON"),
            ("{", "The body is not JSON"),
            (r#"{"key":"a","value":"b"}x"#, "The body is not JSON"),
            (r#"{"key":"\ud800","value":"b"}"#, "The body is not JSON"),
            (r#"["a","b"]"#, "The body is not a JSON object"),
            ("null", "The body is not a JSON object"),
            (r#""secret""#, "The body is not a JSON object"),
            (r#"{"key":"a"}"#, "Field `value` is missing"),
            (r#"{"value":"b"}"#, "Field `key` is missing"),
            (r#"{"key":null,"value":"b"}"#, "Field `key` must be a string"),
            (r#"{"key":5,"value":"b"}"#, "Field `key` must be a string"),
            (r#"{"key":"a","value":{"secret":1}}"#, "Field `value` must be a string"),
            (r#"{"key":"a","key":"a","value":"b"}"#, "Field `key` is given twice"),
        ] {
            assert_eq!(fault::<Pair>(text), expected, "{text}");
        }
        for (text, expected) in [
            (r#"{"api_key":"a"}"#, "Field `limits` is missing"),
            (r#"{"api_key":"a","limits":[1,2,3]}"#, "Field `limits` must be an object"),
            (
                r#"{"api_key":"a","limits":{"bytes_on_disk":"9"}}"#,
                "Field `limits.bytes_on_disk` must be a whole number",
            ),
            (
                r#"{"api_key":"a","limits":{"bytes_on_disk":null}}"#,
                "Field `limits.bytes_on_disk` must be a whole number",
            ),
            (r#"{"api_key":"a","key":"a","limits":{}}"#, "Field `api_key` is given twice"),
        ] {
            assert_eq!(fault::<account::SetLimits>(text), expected, "{text}");
        }
        assert_eq!(fault::<many::Iterate>(r#"{"limit":-1}"#), "Field `limit` must be a whole number, 0 or more");
        assert_eq!(fault::<many::Iterate>(r#"{"prefix":null}"#), "Field `prefix` must be a string");
    }

    #[test]
    fn faults_in_a_batch_say_what_belongs_there() {
        let ops = "Field `writes[0].op` must be one of `set`, `setnx`, `cas`, `delete`, `bump`, `touch`, `check`";
        for (text, expected) in [
            (r#"{"writes":{"op":"set"}}"#, "Field `writes` must be a list"),
            (r#"{"writes":["set"]}"#, "Field `writes[0]` must be an object"),
            (r#"{"writes":[{"op":5}]}"#, "Field `writes[0].op` must be a string"),
            (r#"{"writes":[{"op":null}]}"#, "Field `writes[0].op` must be a string"),
            (r#"{"writes":[{"ttl_ms":-1}]}"#, "Field `writes[0].ttl_ms` must be a whole number, 1 or more"),
            (r#"{"writes":[{"op":set}]}"#, "The body is not JSON"),
            (r#"{"writes":[{"op":"put"}]}"#, ops),
            (r#"{"writes":[{"op":"`, expected secret"}]}"#, ops),
        ] {
            assert_eq!(fault::<api::write::Batch>(text), expected, "{text}");
        }
    }

    #[test]
    fn an_unknown_field_is_named_with_the_nearest_one() {
        for (text, expected) in [
            (r#"{"ifValue":"a"}"#, "Field `ifValue` is not known here: did you mean `if_value`?"),
            (r#"{"ttl":5}"#, "Field `ttl` is not known here: did you mean `ttl_ms`?"),
            (r#"{"if_revison":5}"#, "Field `if_revison` is not known here: did you mean `if_revision`?"),
            (r#"{"value\r\n":5}"#, "A field is not known here: did you mean `value`?"),
        ] {
            assert_eq!(fault::<api::write::Set>(text), expected, "{text}");
        }
        assert_eq!(
            fault::<api::account::SetLimits>(r#"{"limits":{"script":false}}"#),
            "Field `limits.script` is not known here: did you mean `scripts`?"
        );
        assert_eq!(fault::<request::Alias>(r#"{"insi_secret":1}"#), "A field is not known here: use only `alias`");
    }

    #[test]
    fn all_text_is_legal() {
        let set = parse::<Pair>(r#" {"key":"\u0000€\ud83d\ude00","value":""} "#).unwrap();
        assert_eq!((set.key.as_str(), set.value.as_str()), ("\0€😀", ""));
    }
}
