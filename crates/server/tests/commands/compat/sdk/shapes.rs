//! Checks for the fields, JSON names and constructors of types that may grow.

use std::fmt::Debug;

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

/// The type has what every body has, and takes this JSON.
pub(super) fn parse<T: Clone + Debug + Eq + Serialize + DeserializeOwned + Send + Sync + 'static>(json: Value) -> T {
    let body: T = serde_json::from_value(json.clone()).unwrap_or_else(|error| panic!("{json}: {error}"));
    let written = serde_json::to_value(&body).unwrap();
    assert!(crate::compat::requests::fits(&json, &written), "{json} is written as {written}");
    body
}

/// The type has a default, and these fields, each under its own name in JSON.
macro_rules! request {
    ($type:ty { $($field:ident: $value:expr),* }) => {{
        let mut body = <$type>::default();
        $(body.$field = $value;)*
        assert_eq!(parse::<$type>(json!({ $(stringify!($field): body.$field),* })), body);
        body
    }};
}

/// `new` takes these fields in this order, and each has its own name in JSON.
macro_rules! answer {
    ($type:ty { $($field:ident: $value:expr),* }) => {{
        let body = <$type>::new($($value),*);
        $(assert_eq!(json!(body.$field), json!($value));)*
        assert_eq!(parse::<$type>(json!({ $(stringify!($field): body.$field),* })), body);
        body
    }};
}

pub(super) use {answer, request};

pub(super) fn text(text: &str) -> String {
    text.to_owned()
}

pub(super) fn some(text: &str) -> Option<String> {
    Some(text.to_owned())
}
