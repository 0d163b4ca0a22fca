//! The parts of a declaration that `openapi.json` shows: parameters, bodies and responses.

use api::header;
#[cfg(test)]
use schemars::{JsonSchema, SchemaGenerator};

/// Stands in for the trait of `schemars`, which only the tests depend on.
#[cfg(not(test))]
pub(crate) trait JsonSchema {}
#[cfg(not(test))]
impl<T> JsonSchema for T {}

/// The JSON Schema of a Rust type. Outside the tests it is empty.
pub(crate) struct Schema(#[cfg(test)] pub(crate) fn(&mut SchemaGenerator) -> schemars::Schema);

#[cfg_attr(not(test), allow(clippy::extra_unused_type_parameters))]
pub(crate) fn schema<T: JsonSchema>() -> Schema {
    Schema(
        #[cfg(test)]
        SchemaGenerator::subschema_for::<T>,
    )
}

/// A URL parameter or a request header.
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    /// The key in `components`. It differs from the name if the name has several meanings.
    pub(crate) id: &'static str,
    pub(crate) values: Values,
    pub(crate) text: &'static str,
}

pub(crate) const fn parameter(name: &'static str, values: Values, text: &'static str) -> Parameter {
    Parameter { name, id: name, values, text }
}

impl Parameter {
    pub(crate) const fn with_id(self, id: &'static str) -> Self {
        Self { id, ..self }
    }
}

/// The values that a parameter accepts.
pub(crate) enum Values {
    Text,
    FilledText,
    Base64,
    FilledBase64,
    Pattern(&'static str),
    OneOf(&'static [&'static str]),
    Flag,
    /// A whole number, which may be negative.
    Integer,
    /// A whole number from 0.
    Count,
    /// A whole number from 1 to this bound.
    UpTo(u64),
}

/// The body of a request or a response.
pub(crate) enum Content {
    Json(Schema),
    JsonEither(Schema, Schema),
    /// JSON with a request schema that `openapi/rules.rs` derives under this name.
    JsonNarrowed(&'static str),
    AnyJson,
    /// Server-sent events with this data.
    Events(Schema),
    /// Any bytes of this media type.
    Bytes(&'static str),
    /// Text of this media type.
    Text(&'static str),
}

/// The text, the body and the responses of a route.
#[derive(Default)]
pub(crate) struct Description {
    pub(crate) text: &'static str,
    pub(crate) body: Option<Content>,
    pub(crate) is_body_required: Option<bool>,
    /// The status, the meaning and the body of each response that is not an error.
    pub(crate) responses: Vec<(u16, &'static str, Option<Content>)>,
    /// The headers of those responses.
    pub(crate) response_headers: &'static [&'static str],
    /// The statuses of errors that not every route has.
    pub(crate) errors: Vec<u16>,
    /// The status and the meaning of an error that has no body.
    pub(crate) empty_error: Option<(u16, &'static str)>,
}

/// Begins a description. The first paragraph of `text` is the OpenAPI summary, and the rest is the description.
pub(crate) fn to(text: &'static str) -> Description {
    Description { text, ..Description::default() }
}

impl Description {
    pub(crate) fn takes<T: JsonSchema>(self) -> Self {
        Self { is_body_required: Some(true), ..self }.takes_content(Content::Json(schema::<T>()))
    }

    pub(crate) fn may_take<T: JsonSchema>(self) -> Self {
        Self { is_body_required: Some(false), ..self.takes::<T>() }
    }

    pub(crate) fn takes_content(self, content: Content) -> Self {
        Self { body: Some(content), ..self }
    }

    /// Replaces the body's schema by one that `openapi/rules.rs` derives from it.
    pub(crate) fn narrowed_to(self, name: &'static str) -> Self {
        self.takes_content(Content::JsonNarrowed(name))
    }

    /// The body names an API key, an alias or an operator, which may not exist.
    pub(crate) fn about<T: JsonSchema>(self) -> Self {
        self.takes::<T>().fails(&[404])
    }

    pub(crate) fn gives<T: JsonSchema>(self) -> Self {
        self.gives_content(Content::Json(schema::<T>()))
    }

    pub(crate) fn gives_either<A: JsonSchema, B: JsonSchema>(self) -> Self {
        self.gives_content(Content::JsonEither(schema::<A>(), schema::<B>()))
    }

    pub(crate) fn gives_content(mut self, content: Content) -> Self {
        self.responses.push((200, "Success", Some(content)));
        self
    }

    pub(crate) fn gives_nothing(self) -> Self {
        self.status(200, "Success")
    }

    /// The response has a new secret, which a retry with the same `Idempotency-Key` gets again.
    pub(crate) fn issues<T: JsonSchema>(self) -> Self {
        self.with_headers(&[header::IDEMPOTENT_REPLAYED]).gives::<T>().fails(&[422])
    }

    /// Adds a response without a body.
    pub(crate) fn status(mut self, status: u16, meaning: &'static str) -> Self {
        self.responses.push((status, meaning, None));
        self
    }

    pub(crate) fn with_headers(self, response_headers: &'static [&'static str]) -> Self {
        Self { response_headers, ..self }
    }

    pub(crate) fn fails(mut self, statuses: &[u16]) -> Self {
        self.errors.extend(statuses);
        self
    }

    pub(crate) fn fails_without_body(self, status: u16, meaning: &'static str) -> Self {
        Self { empty_error: Some((status, meaning)), ..self }
    }
}
