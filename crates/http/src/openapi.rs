//! Derives `openapi.json` from the routes' declarations and the types of `api`, and fails if the file differs.
//! `INSIDB_UPDATE_DOCS=1` rewrites the file. The program serves the file, so it needs none of this code.

use std::{env, fs};

use api::{code::Code, header, path};
use axum::http::Method;
use serde_json::{Map, Value, json};

use self::schemas::Schemas;
use crate::{
    declaration::{Content, Permission, Route, Schema},
    routes::{Listener, Row, rows},
};

mod parameters;
mod rules;
mod schemas;

const INTRODUCTION: &str = "A multi-tenant key-value service with a durable Value Store (`vs`) and an in-memory Cache \
    (`cache`). Any node serves any request. Tenants use the public listener, and operators the private one. Errors are \
    problem documents if `Accept` names JSON, and one line of text otherwise. So give a generated client the header \
    `Accept: application/json`. For one of a tenant's numbered databases, replace `/vs` or `/cache` in a path by \
    `/databases/N`, and `/redis/0` by `/databases/N/redis`.";

#[test]
fn the_description_is_that_of_the_routes_and_types() {
    let (file, expected) = (concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json"), format!("{:#}\n", description()));
    if env::var_os("INSIDB_UPDATE_DOCS").is_some() {
        fs::write(file, &expected).unwrap();
    }
    assert!(
        fs::read_to_string(file).unwrap() == expected,
        "openapi.json is stale: run this test with INSIDB_UPDATE_DOCS=1"
    );
}

fn description() -> Value {
    let (mut schemas, mut paths) = (Schemas::new(), json!({}));
    // Routes without a key exist several times. They are described at the root, and on the public listener if it has them.
    for row in rows().filter(|row| row.route.permission != Permission::Open || !row.path.starts_with(path::BASE)) {
        paths[&row.path][row.method.as_str().to_lowercase()] = operation(&row, &mut schemas);
    }
    let mut schemas = schemas.finish();
    schemas.insert("Problem".to_owned(), problem());
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "InsiDB",
            "version": state::VERSION,
            "description": INTRODUCTION,
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [server("The public listener", 8080)],
        "security": [{"apiKey": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {"apiKey": {"type": "http", "scheme": "bearer"}},
            "schemas": schemas,
            "parameters": parameters::all(),
            "headers": parameters::response_headers(),
            "responses": error_responses(),
        },
    })
}

fn server(description: &str, port: u16) -> Value {
    json!({"url": "{url}", "description": description, "variables": {"url": {"default": format!("http://127.0.0.1:{port}")}}})
}

fn operation(row: &Row, schemas: &mut Schemas) -> Value {
    let (route, described) = (&*row.route, &row.route.description);
    assert!(!described.responses.is_empty(), "describe {} and its response with `doc`", row.path);
    let below_base = row.path.strip_prefix(path::BASE).unwrap_or(&row.path);
    let words = below_base.split(['/', '.', '{', '}']).filter(|word| !word.is_empty()).collect::<Vec<_>>();
    let mut operation = json!({
        "operationId": format!("{}_{}", row.method.as_str().to_lowercase(), words.join("_")),
        "summary": described.text,
        "tags": [if row.is_legacy { "legacy" } else { tag(route) }],
        "parameters": parameters::of(route),
        "responses": responses(route, schemas),
    });
    if let Some((summary, description)) = described.text.split_once("\n\n") {
        (operation["summary"], operation["description"]) = (json!(summary), json!(description));
    }
    if let Some(body) = described.body.as_ref().filter(|_| row.method != Method::GET) {
        operation["requestBody"]["content"] = content(body, |schema| schemas.request(schema));
        if let Some(is_required) = described.is_body_required {
            operation["requestBody"]["required"] = json!(is_required);
        }
    }
    if route.permission == Permission::Open {
        operation["security"] = json!([]);
    }
    if row.listener == Listener::Private {
        operation["servers"] = json!([server("The private listener", 8081)]);
    }
    operation
}

fn responses(route: &Route, schemas: &mut Schemas) -> Value {
    let (described, mut responses) = (&route.description, json!({}));
    for (status, meaning, body) in &described.responses {
        let response = &mut responses[status.to_string()];
        *response =
            json!({"description": meaning, "headers": parameters::header_references(described.response_headers)});
        if let Some(body) = body {
            response["content"] = content(body, |schema| schemas.response(schema));
        }
    }
    let of_any_key = [401, 408, 415].into_iter().filter(|_| route.permission != Permission::Open);
    let of_tenants = matches!(route.permission, Permission::Tenant | Permission::AnyKey).then_some(421);
    let common = [400, 403, 414, 429, 431, 500, 503].into_iter().chain(of_any_key).chain(of_tenants);
    for status in common.chain(described.errors.iter().copied()) {
        responses[status.to_string()] = json!({"$ref": format!("#/components/responses/{status}")});
    }
    if let Some((status, meaning)) = described.empty_error {
        responses[status.to_string()] = json!({"description": meaning});
    }
    responses
}

fn content(content: &Content, mut resolve: impl FnMut(&Schema) -> Value) -> Value {
    let of_json = |schema: Value| json!({"application/json": {"schema": schema}});
    match content {
        Content::Json(schema) => of_json(resolve(schema)),
        Content::JsonEither(one, other) => of_json(json!({"oneOf": [resolve(one), resolve(other)]})),
        Content::JsonNarrowed(name) => of_json(json!({"$ref": format!("#/components/schemas/{name}Request")})),
        Content::AnyJson => json!({"application/json": {}}),
        Content::Events(data) => json!({"text/event-stream": {"x-event-data": resolve(data)}}),
        // Generated clients return a body only if it has a schema.
        Content::Bytes(media_type) => json!({*media_type: {"schema": {"type": "string", "format": "binary"}}}),
        Content::Text(media_type) => json!({*media_type: {"schema": {"type": "string"}}}),
    }
}

fn tag(route: &Route) -> &'static str {
    match route.permission {
        Permission::Open => "monitoring",
        Permission::Observer | Permission::Admin | Permission::Root => "admin",
        Permission::AnyKey | Permission::Tenant => route.class.name(),
    }
}

fn problem() -> Value {
    json!({
        "type": "object",
        "description": "An error as RFC 9457 problem details.",
        "required": ["type", "title", "status", "detail", "code"],
        "properties": {
            "type": {"const": "about:blank"},
            "title": {"type": "string"},
            "status": {"type": "integer"},
            "detail": {"type": "string", "description": "The cause of the error and, where possible, the next step."},
            "code": {
                "type": "string",
                "description": "The meaning of a code never changes. Later releases may add codes.",
                "enum": Code::ALL.iter().map(|code| code.as_str()).collect::<Vec<_>>(),
            },
            "error": {"type": "string", "description": "On the routes of Redis commands: the same as `detail`."},
            "max_value_size": {"type": "integer", "description": "With `key_too_large` and `value_too_large`."},
        },
    })
}

/// One response for each status, which lists its codes.
fn error_responses() -> Map<String, Value> {
    let response = |status: u16| {
        let codes: Vec<_> =
            Code::ALL.iter().filter(|code| code.status() == status).map(|code| format!("`{code}`")).collect();
        let headers: &[&str] = match status {
            307 => &["location"],
            400 => &[
                header::FAILED_WRITE,
                header::MAX_VALUE_SIZE,
                header::CURRENT_DISK_USAGE,
                header::DISK_USAGE_LIMIT,
                header::CURRENT_MEMORY_USAGE,
                header::MEMORY_USAGE_LIMIT,
            ],
            403 | 404 | 409 => &[header::FAILED_WRITE],
            421 => &[header::MOVED_TO],
            429 => &["retry-after", header::RATE_LIMIT, header::RATE_BURST],
            503 => &["retry-after"],
            _ => &[],
        };
        json!({
            "description": codes.join(", "),
            "headers": parameters::header_references(headers),
            "content": {
                "application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}},
                "text/plain": {"schema": {"type": "string"}},
            },
        })
    };
    Code::ALL.iter().map(|code| (code.status().to_string(), response(code.status()))).collect()
}
