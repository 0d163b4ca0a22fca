//! Derives `openapi.json` from the routing table and the types of `api`, and fails if the file differs.
//! `INSIDB_UPDATE_DOCS=1` rewrites the file. The program serves the file, so it needs none of this code.

#![allow(clippy::unwrap_used)]

use std::{env, fs};

use api::{
    code::{Code, Reason},
    header, path,
};
use axum::http::Method;
use serde_json::{Map, Value, json};

use self::schemas::Schemas;
use crate::routes::{Listener, Operation, Permission, Route, existing_clients, routes};

mod operations;
mod parameters;
mod rules;
mod schemas;

const INTRODUCTION: &str = "A multi-tenant key-value service with a durable Value Store (`vs`) and an in-memory Cache \
    (`cache`). Any node serves any request. Tenants use the public listener, and operators the private one. Errors are \
    problem documents if `Accept` names JSON, and one line of text otherwise. So give a generated client the header \
    `Accept: application/json`.";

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
    for route in
        routes().iter().filter(|route| route.permission != Permission::Open || !route.path.starts_with(path::BASE))
    {
        paths[&route.path][route.method.as_str().to_lowercase()] = operation(route, &mut schemas);
    }
    let mut schemas = schemas.finish();
    schemas.insert("Problem".to_owned(), problem());
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "InsiDB",
            "version": env!("CARGO_PKG_VERSION"),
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

fn operation(route: &Route, schemas: &mut Schemas) -> Value {
    let described = operations::describe(route.operation, schemas);
    let below_base = route.path.strip_prefix(path::BASE).unwrap_or(&route.path);
    let words = below_base.split(['/', '.']).filter(|word| !word.is_empty()).collect::<Vec<_>>();
    let is_legacy = existing_clients().iter().any(|(method, path, _)| *method == route.method && path == below_base);
    let mut responses: Map<_, _> =
        described.responses.into_iter().map(|(status, it)| (status.to_string(), it)).collect();
    let of_any_key = [401, 408, 415].into_iter().filter(|_| route.permission != Permission::Open);
    let of_tenants = matches!(route.permission, Permission::Tenant | Permission::AnyKey).then_some(421);
    for status in
        [400, 403, 414, 429, 431, 500, 503].into_iter().chain(of_any_key).chain(of_tenants).chain(described.errors)
    {
        responses.insert(status.to_string(), json!({"$ref": format!("#/components/responses/{status}")}));
    }
    let mut operation = json!({
        "operationId": format!("{}_{}", route.method.as_str().to_lowercase(), words.join("_")),
        "summary": described.summary,
        "tags": [if is_legacy { "legacy" } else { tag(route) }],
        "parameters": parameters::of(route.operation),
        "responses": responses,
    });
    if let Some(body) = described.body.filter(|_| route.method != Method::GET) {
        operation["requestBody"] = body;
    }
    if route.permission == Permission::Open {
        operation["security"] = json!([]);
    }
    if route.listener == Listener::Private {
        operation["servers"] = json!([server("The private listener", 8081)]);
    }
    if route.listener == Listener::Public && route.operation == Operation::Ready {
        operation["responses"]["503"] = json!({"description": "The node does not serve"});
    }
    operation
}

fn tag(route: &Route) -> &'static str {
    match route.permission {
        Permission::Open => "monitoring",
        Permission::Observer | Permission::Admin | Permission::Root => "admin",
        Permission::AnyKey | Permission::Tenant => route.class.name(),
    }
}

fn codes() -> impl Iterator<Item = Reason> {
    Code::ALL.iter().copied().map(Reason::from).chain(Reason::LATER.iter().copied())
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
                "enum": codes().map(Reason::as_str).collect::<Vec<_>>(),
            },
            "error": {"type": "string", "description": "On the routes of Redis commands: the same as `detail`."},
            "max_value_size": {"type": "integer", "description": "With `key_too_large` and `value_too_large`."},
        },
    })
}

/// One response for each status, which lists its codes.
fn error_responses() -> Map<String, Value> {
    let response = |status: u16| {
        let codes: Vec<_> = codes().filter(|code| code.status() == status).map(|code| format!("`{code}`")).collect();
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
    codes().map(|code| (code.status().to_string(), response(code.status()))).collect()
}
