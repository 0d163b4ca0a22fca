//! Adds the rules that handlers check after parsing to the schemas of requests. `crates/server/tests/openapi` compares
//! them with a running server, and calls that server through generated clients.
//!
//! Generators read a `oneOf` or `anyOf` beside `properties` as a union, and drop the properties. So such rules go into an
//! `allOf`.

use api::{
    access::GRACE_MS_MAX,
    limits::{Limit, Spec, UNBOUNDED, Unit},
    write::{KEYS_MAX, TTL_MS_MAX},
};
use serde_json::{Map, Value, json};
use state::{
    bounds::{KEY_NAME_BYTES_MAX, PAGE_KEYS_MAX},
    databases::DATABASES_MAX,
    labels::LABEL_BYTES_MAX,
};

/// Standard base64, with its padding.
pub(super) const BASE64: &str = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$";
/// The same, of at least one byte.
pub(super) const FILLED_BASE64: &str =
    "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{4}|[A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)$";
const CONDITIONS: [&str; 3] = ["if_revision", "if_value", "if_value_base64"];
/// The request fields in which `null` has a meaning. All others refuse it.
const NULLABLE: [(&str, &str); 2] = [("Touch", "ttl_ms"), ("SetExpiry", "expires_at")];

/// Restricts the schemas of all requests, and adds those that have no Rust type of their own.
pub(super) fn restrict(mut schemas: Map<String, Value>) -> Map<String, Value> {
    for (name, schema) in &mut schemas {
        for (field, property) in fields(schema) {
            if !NULLABLE.contains(&(name, field)) {
                refuse_null(property);
            }
            extend(property, range(name, field));
            // openapi-typescript would require a field that has a default.
            property.as_object_mut().unwrap().remove("default");
        }
        extend(schema, required(name));
    }
    let (mut setnx, mut legacy) = (schemas["Set"].clone(), schemas["Iterate"].clone());
    forbid(&mut setnx, &[&CONDITIONS[..], &["keep_ttl"]].concat());
    forbid(&mut schemas["CompareAndSwap"], &CONDITIONS);
    let Value::Object(listed) = &mut legacy["properties"] else { unreachable!("it is a struct") };
    listed.retain(|field, _| ["prefix", "prefix_base64", "after", "after_base64", "offset"].contains(&field.as_str()));
    listed.insert("limit".to_owned(), json!({"type": "integer", "minimum": 0, "maximum": u64::MAX}));
    schemas.extend([("SetIfAbsent".to_owned(), setnx), ("LegacyIterate".to_owned(), legacy)]);
    // The fields that accept other names are described by their main one.
    schemas["WhichKey"]["properties"]["key"]["description"] =
        json!("The secret. Also accepted as `api_key` and `root_api_key`.");
    schemas["BatchWrite"] = batch_write(&schemas);
    schemas.remove("Op");
    schemas
}

/// A write of a batch has the body of its single operation, an `op`, and no other field.
fn batch_write(schemas: &Map<String, Value>) -> Value {
    let bodies = [
        ("set", "Set"),
        ("setnx", "SetIfAbsent"),
        ("cas", "CompareAndSwap"),
        ("delete", "Delete"),
        ("bump", "Bump"),
        ("touch", "Touch"),
        ("check", "Delete"),
    ];
    let write = |(op, body): (&str, &str)| {
        let mut write = schemas[body].clone();
        write.as_object_mut().unwrap().remove("not");
        write["properties"]["op"] = json!({"const": op});
        if body == "Delete" {
            write["allOf"] = json!([either("key")]);
        }
        let mut required = write["required"].as_array().cloned().unwrap_or_default();
        required.push(json!("op"));
        extend(&mut write, json!({"title": op, "required": required}));
        write.as_object_mut().unwrap().remove("description");
        if op == "check" {
            write["allOf"].as_array_mut().unwrap().push(one_of(&CONDITIONS));
        }
        write
    };
    json!({"description": "One write of a batch.", "oneOf": bodies.map(write)})
}

/// Refuses these fields. The schema `false` would say the same, but openapi-python-client cannot parse it.
fn forbid(schema: &mut Value, names: &[&str]) {
    schema["properties"].as_object_mut().unwrap().retain(|field, _| !names.contains(&field.as_str()));
    schema["not"] = json!({"anyOf": one_of(names)["oneOf"]});
}

fn one_of(names: &[&str]) -> Value {
    json!({"oneOf": names.iter().map(|name| json!({"required": [name]})).collect::<Vec<_>>()})
}

fn either(field: &str) -> Value {
    one_of(&[field, &format!("{field}_base64")])
}

fn required(body: &str) -> Value {
    let filled = |field: &str| json!({"required": [field], "properties": {field: {"minItems": 1}}});
    match body {
        "Set" => json!({"allOf": [either("key"), either("value")]}),
        "CompareAndSwap" => json!({"allOf": [either("key"), either("old_value"), either("new_value")]}),
        "Bump" => json!({"required": ["value"], "allOf": [either("key")]}),
        "Touch" => json!({"required": ["ttl_ms"], "allOf": [either("key")]}),
        "Batch" => json!({"required": ["writes"]}),
        "Clear" => json!({"allOf": [either("prefix")]}),
        "WhichKey" | "Rotate" | "SetRights" | "Move" => json!({"allOf": [one_of(&["key", "key_uuid"])]}),
        "SetExpiry" => json!({"required": ["expires_at"], "allOf": [one_of(&["key", "key_uuid"])]}),
        "SetLimits" => json!({"allOf": [one_of(&["api_key", "key_uuid"])]}),
        "GrantAlias" | "Rights" => json!({"allOf": [{"anyOf": [filled("read"), filled("write")]}]}),
        _ => Value::Null,
    }
}

fn range(body: &str, field: &str) -> Value {
    match (body, field) {
        (_, "key_name" | "as") => json!({"minLength": 1, "maxLength": KEY_NAME_BYTES_MAX}),
        (_, "label") => json!({"minLength": 1, "maxLength": LABEL_BYTES_MAX}),
        (_, "secret_sha256") => json!({"pattern": "^[0-9a-fA-F]{64}$"}),
        (_, "ttl_ms") => json!({"minimum": 1, "maximum": TTL_MS_MAX}),
        (_, "grace_ms") => json!({"maximum": GRACE_MS_MAX}),
        (_, "if_revision" | "up_to_revision" | "offset") | ("WhichRestore", "id") => json!({"maximum": u64::MAX}),
        (_, "limit") => json!({"minimum": 1, "maximum": PAGE_KEYS_MAX}),
        (_, "writes") => json!({"minItems": 1, "maxItems": KEYS_MAX}),
        (_, "keys") => json!({"minItems": 1, "maxItems": KEYS_MAX, "items": {"type": "string", "minLength": 1}}),
        (_, "keys_base64") => {
            json!({"minItems": 1, "maxItems": KEYS_MAX, "items": {"type": "string", "minLength": 1, "pattern": BASE64}})
        }
        (_, "key_base64") | ("Clear", "prefix_base64") => {
            json!({"minLength": 1, "contentEncoding": "base64", "pattern": BASE64})
        }
        (_, "ids") => {
            json!({"maxItems": api::activity::ITEMS_MAX, "items": {"type": "integer", "minimum": 0, "maximum": u64::MAX}})
        }
        (_, "types") => json!({"enum": ["all"]}),
        (_, "expires_at") => json!({"format": "date-time"}),
        (_, "node") => json!({"pattern": "^[0-9a-f]{16}$"}),
        (_, "key" | "delimiter") | ("Clear", "prefix") => json!({"minLength": 1}),
        ("Bump", "value") => json!({"pattern": "^[+-]?[0-9]+$"}),
        ("LimitsPatch", _) => Limit::ALL.iter().map(|it| it.spec()).find(|it| it.field == field).map(limit).into(),
        _ if field.ends_with("_base64") => json!({"contentEncoding": "base64", "pattern": BASE64}),
        _ => Value::Null,
    }
}

fn limit(Spec { unit, range, .. }: Spec) -> Value {
    match unit {
        _ if range == UNBOUNDED => json!({"minimum": 0}),
        Unit::Count | Unit::Bytes | Unit::Millis => json!({"minimum": range.start(), "maximum": range.end()}),
        Unit::Databases => json!({"items": {"type": "integer", "minimum": 0, "maximum": DATABASES_MAX - 1}}),
        _ => Value::Null,
    }
}

pub(super) fn fields(schema: &mut Value) -> impl Iterator<Item = (&String, &mut Value)> {
    schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten()
}

pub(super) fn refuse_null(field: &mut Value) {
    if let Some(kind) = field.get("type").and_then(|kinds| kinds.get(0)).cloned() {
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
