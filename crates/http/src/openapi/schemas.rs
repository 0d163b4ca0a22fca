//! The JSON Schemas of bodies, with the rules that handlers check after parsing.

use api::{
    access::GRACE_MS_MAX,
    write::{KEYS_MAX, TTL_MS_MAX},
};
use schemars::{JsonSchema, SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};
use state::bounds::{KEY_NAME_BYTES_MAX, PAGE_KEYS_MAX};

/// The request fields in which `null` has a meaning. All others refuse it.
const NULLABLE: [(&str, &str); 3] = [("Touch", "ttl_ms"), ("BatchWrite", "ttl_ms"), ("SetExpiry", "expires_at")];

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

    pub(super) fn request<T: JsonSchema>(&mut self) -> Value {
        tidy(self.requests.subschema_for::<T>().to_value(), "Request")
    }

    pub(super) fn response<T: JsonSchema>(&mut self) -> Value {
        tidy(self.responses.subschema_for::<T>().to_value(), "")
    }

    pub(super) fn finish(mut self) -> Map<String, Value> {
        let requests = self.requests.take_definitions(true).into_iter();
        let requests =
            requests.map(|(name, schema)| (format!("{name}Request"), tidy(restrict(&name, schema), "Request")));
        let responses = self.responses.take_definitions(true).into_iter().map(|(name, mut schema)| {
            // A field that may be absent is never `null`.
            let required = schema["required"].as_array().cloned().unwrap_or_default();
            fields(&mut schema)
                .filter(|(name, _)| !required.contains(&json!(name)))
                .for_each(|(_, it)| refuse_null(it));
            (name, tidy(schema, ""))
        });
        requests.chain(responses).collect()
    }
}

fn fields(schema: &mut Value) -> impl Iterator<Item = (&String, &mut Value)> {
    schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten()
}

fn refuse_null(field: &mut Value) {
    if let Some(kind) = field["type"].get(0).cloned() {
        field["type"] = kind;
    }
    if let Some(choices) = field.as_object_mut().unwrap().remove("anyOf") {
        extend(field, choices[0].clone());
    }
}

fn extend(schema: &mut Value, more: Value) {
    if let Value::Object(more) = more {
        schema.as_object_mut().unwrap().extend(more);
    }
}

/// Adds the required fields and the ranges to the schema of a request.
fn restrict(name: &str, mut schema: Value) -> Value {
    for (field, property) in fields(&mut schema) {
        if !NULLABLE.contains(&(name, field)) {
            refuse_null(property);
        }
        extend(property, range(name, field));
    }
    let one_of = |one: &str, other: &str| json!({"oneOf": [{"required": [one]}, {"required": [other]}]});
    let either = |field: &str| one_of(field, &format!("{field}_base64"));
    let rules = match name {
        "Set" => json!({"required": ["key"], "allOf": [either("value")]}),
        "CompareAndSwap" => json!({"required": ["key"], "allOf": [either("old_value"), either("new_value")]}),
        "Bump" => json!({"required": ["key", "value"]}),
        "Touch" => json!({"required": ["key", "ttl_ms"]}),
        "BatchWrite" => json!({"required": ["op", "key"]}),
        "Batch" => json!({"required": ["writes"]}),
        "Clear" => json!({"required": ["prefix"]}),
        _ => Value::Null,
    };
    extend(&mut schema, rules);
    schema
}

fn range(body: &str, field: &str) -> Value {
    match (body, field) {
        (_, "key_name") => json!({"minLength": 1, "maxLength": KEY_NAME_BYTES_MAX}),
        (_, "ttl_ms") => json!({"minimum": 1, "maximum": TTL_MS_MAX}),
        (_, "grace_ms") => json!({"maximum": GRACE_MS_MAX}),
        (_, "limit") => json!({"minimum": 1, "maximum": PAGE_KEYS_MAX}),
        (_, "keys" | "writes") => json!({"minItems": 1, "maxItems": KEYS_MAX}),
        (_, "expires_at") => json!({"format": "date-time"}),
        (_, "key" | "delimiter") | ("Clear", "prefix") => json!({"minLength": 1}),
        ("Bump", "value") => json!({"pattern": "^[+-]?[0-9]+$"}),
        ("LimitsPatch", "bytes_on_disk" | "bytes_in_memory" | "rate_per_second_data_limit") => json!({"minimum": 0}),
        _ if field.ends_with("_base64") => json!({"contentEncoding": "base64"}),
        _ => Value::Null,
    }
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
            ("format", Value::String(format)) if format.starts_with("uint") => json!("int64"),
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
