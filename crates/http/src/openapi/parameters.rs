//! The descriptions of URL parameters and headers.

use api::header;
use serde_json::{Map, Value, json};

use super::rules::{BASE64, FILLED_BASE64};
use crate::{
    declaration::{Parameter, Route, Values},
    routes::rows,
};

/// References to the parameters of a route.
pub(super) fn of(route: &Route) -> Vec<Value> {
    described(route).map(|(id, _)| json!({"$ref": format!("#/components/parameters/{id}")})).collect()
}

/// The parameters of all routes.
pub(super) fn all() -> Map<String, Value> {
    let mut all = Map::new();
    for (id, parameter) in rows().flat_map(|row| described(&row.route)) {
        assert_eq!(*all.entry(id).or_insert(parameter.clone()), parameter, "use `with_id` on one of these parameters");
    }
    all
}

fn described(route: &Route) -> impl Iterator<Item = (&'static str, Value)> + use<> {
    [("path", route.tail), ("query", route.query), ("header", route.headers)].into_iter().flat_map(
        |(place, parameters)| {
            parameters.iter().map(move |Parameter { name, id, values, text }| {
                let mut parameter = json!({"name": name, "in": place, "description": text, "schema": schema(values)});
                if place == "path" {
                    parameter["required"] = json!(true);
                }
                (*id, parameter)
            })
        },
    )
}

fn schema(values: &Values) -> Value {
    match values {
        Values::Text => json!({"type": "string"}),
        Values::FilledText => json!({"type": "string", "minLength": 1}),
        Values::Base64 => json!({"type": "string", "pattern": BASE64}),
        Values::FilledBase64 => json!({"type": "string", "pattern": FILLED_BASE64}),
        Values::Pattern(pattern) => json!({"type": "string", "pattern": pattern}),
        Values::OneOf(choices) => json!({"type": "string", "enum": choices}),
        Values::Flag => json!({"type": "boolean"}),
        Values::Integer => json!({"type": "integer", "maximum": u64::MAX}),
        Values::Count => json!({"type": "integer", "minimum": 0, "maximum": u64::MAX}),
        Values::UpTo(max) => json!({"type": "integer", "minimum": 1, "maximum": max}),
    }
}

/// References to these response headers, and to those that any response may have.
pub(super) fn header_references(names: &[&str]) -> Map<String, Value> {
    let names = [header::REQUEST_ID].into_iter().chain(names.iter().copied());
    names.map(|name| (name.to_owned(), json!({"$ref": format!("#/components/headers/{name}")}))).collect()
}

/// All response headers.
pub(super) fn response_headers() -> Map<String, Value> {
    let describe = |name: &str| match name {
        header::REQUEST_ID => ("string", "The request's id, which the node's log has too"),
        header::LEFT_OUT => ("integer", "The collections and binary keys that only `types=all` shows"),
        header::REVISION => ("integer", "For a write, the store's revision. For a get, the key's"),
        header::CACHE_GENERATION => ("integer", "Rises when the Cache was lost and has restarted empty"),
        header::STALENESS_MS => ("integer", "For a stale read, the time since the node heard from the leader"),
        header::TTL_MS => ("integer", "The key's remaining time to live"),
        header::FAILED_WRITE => ("integer", "The index of the batch's write that failed"),
        header::IDEMPOTENT_REPLAYED => ("string", "`true` if this is the response to an earlier attempt"),
        header::CURRENT_DISK_USAGE | header::CURRENT_MEMORY_USAGE => ("integer", "The bytes in use"),
        header::DISK_USAGE_LIMIT | header::MEMORY_USAGE_LIMIT => ("integer", "The quota in bytes"),
        header::MAX_VALUE_SIZE => ("integer", "The most bytes of a key or a value"),
        header::MOVED_TO => ("string", "The URLs of the tenant's new cluster, separated by commas"),
        header::RATE_LIMIT => ("integer", "Requests per second"),
        header::RATE_BURST => ("integer", "The most requests in one burst"),
        "etag" => ("string", "The key's revision in quotes"),
        "location" => ("string", "The URL at the leader"),
        "retry-after" => ("integer", "Seconds to wait. It is present only if the request had no effect"),
        _ => panic!("describe the header `{name}`"),
    };
    let names = header::IN_RESPONSES.iter().copied().chain(["etag", "location", "retry-after"]);
    let header = |(kind, description)| json!({"description": description, "schema": {"type": kind}});
    names.map(|name| (name.to_owned(), header(describe(name)))).collect()
}
