//! The JSON Schemas of bodies.

use schemars::{SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};

use super::rules::{self, fields, refuse_null};
use crate::declaration::Schema;

/// Collects the schemas of all bodies. The names of those in requests end with `Request`.
pub(super) struct Schemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

impl Schemas {
    pub(super) fn new() -> Self {
        let settings = SchemaSettings::draft2020_12;
        Self {
            requests: settings().for_deserialize().into_generator(),
            responses: settings().for_serialize().into_generator(),
        }
    }

    pub(super) fn request(&mut self, Schema(generate): &Schema) -> Value {
        tidy(generate(&mut self.requests).to_value(), "Request")
    }

    pub(super) fn response(&mut self, Schema(generate): &Schema) -> Value {
        tidy(generate(&mut self.responses).to_value(), "")
    }

    pub(super) fn finish(mut self) -> Map<String, Value> {
        let requests = rules::restrict(self.requests.take_definitions(true)).into_iter();
        let requests = requests.map(|(name, schema)| (format!("{name}Request"), tidy(schema, "Request")));
        let responses = self.responses.take_definitions(true).into_iter().map(|(name, mut schema)| {
            // A field that may be absent is never `null`.
            let required = schema["required"].as_array().cloned().unwrap_or_default();
            fields(&mut schema)
                .filter(|(name, _)| !required.contains(&json!(name)))
                .for_each(|(_, it)| refuse_null(it));
            if name == "Reply" {
                end_recursion(&mut schema);
            }
            (name, tidy(schema, ""))
        });
        requests.chain(responses).map(|(name, schema)| (name, as_enum(schema))).collect()
    }
}

/// Turns a choice among constants into an `enum`. A client from openapi-python-client accepts only the first of such a choice.
fn as_enum(schema: Value) -> Value {
    let Some(choices) = schema["oneOf"].as_array().filter(|all| all.iter().all(|it| it["const"].is_string())) else {
        return schema;
    };
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let meanings = choices.iter().map(|it| format!(" `{}`: {}", text(&it["const"]), text(&it["description"])));
    let description = text(&schema["description"]) + &String::from_iter(meanings);
    json!({"description": description, "type": "string", "enum": Vec::from_iter(choices.iter().map(|it| &it["const"]))})
}

/// Leaves the items of a reply's array open. openapi-typescript turns a union that contains itself into a circular type.
fn end_recursion(reply: &mut Value) {
    let array = reply["anyOf"].as_array_mut().unwrap().iter_mut().find(|choice| choice["type"] == "array");
    array.unwrap()["items"] = json!({"description": "Another reply."});
}

/// Points references into `components`, and drops what only Rust needs.
fn tidy(schema: Value, suffix: &str) -> Value {
    let keyword = |(name, value): (String, Value)| {
        let value = match (name.as_str(), value) {
            ("$ref", Value::String(to)) => {
                json!(format!("{}{suffix}", to.replace("#/$defs/", "#/components/schemas/")))
            }
            ("description", Value::String(text)) => {
                json!(text.replace("[`", "`").replace("`]", "`").replace('\n', " "))
            }
            ("default", Value::Null) => return None,
            (_, value) => tidy(value, suffix),
        };
        Some((name, value))
    };
    match schema {
        Value::Object(keywords) => Value::Object(keywords.into_iter().filter_map(keyword).collect()),
        Value::Array(items) => items.into_iter().map(|item| tidy(item, suffix)).collect(),
        other => other,
    }
}
