//! The descriptions of URL parameters and headers.

use api::{
    header,
    stats::{MINUTES_MAX, TENANTS_MAX},
    write::TTL_MS_MAX,
};
use serde_json::{Map, Value, json};
use state::bounds::PAGE_KEYS_MAX;

use super::rules::{BASE64, CONDITIONS, FILLED_BASE64};
use crate::{
    request::parameters::known,
    routes::{IterateForm, Operation, routes},
};

const UUID: &str = "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}";

/// A request header: its name, its description, and the pattern of its values.
type Header = (&'static str, &'static str, &'static str);

/// References to the parameters of an operation.
pub(super) fn of(operation: Operation) -> Vec<Value> {
    described(operation).map(|(id, _)| json!({"$ref": format!("#/components/parameters/{id}")})).collect()
}

/// The parameters of all operations.
pub(super) fn all() -> Map<String, Value> {
    routes().into_iter().flat_map(|route| described(route.operation)).collect()
}

fn described(operation: Operation) -> impl Iterator<Item = (String, Value)> {
    // setnx reads these only to refuse them.
    let is_refused = move |name| {
        matches!(operation, Operation::SetIfAbsent(_)) && (CONDITIONS.contains(&name) || name == "keep_ttl")
    };
    let in_url = known(operation).iter().filter(move |name| !is_refused(name)).map(move |name| in_url(operation, name));
    in_url.chain(request_headers(operation).iter().map(|(name, description, pattern)| {
        let schema = json!({"type": "string", "pattern": pattern});
        ((*name).to_owned(), json!({"name": name, "in": "header", "description": description, "schema": schema}))
    }))
}

/// The id and the description of a URL parameter. The id has a prefix where the meaning depends on the operation.
fn in_url(operation: Operation, name: &str) -> (String, Value) {
    use Operation::{AdminStats, DeleteRaw, Get, GetRaw, Iterate, IterateByBody, PutRaw, Watch};
    let (text, flag) = (json!({"type": "string"}), json!({"type": "boolean"}));
    let (filled, count) =
        (json!({"type": "string", "minLength": 1}), json!({"type": "integer", "minimum": 0, "maximum": u64::MAX}));
    let up_to = |max: u64| json!({"type": "integer", "minimum": 1, "maximum": max});
    let is_legacy = matches!(operation, Iterate(_, form) | IterateByBody(_, form) if form != IterateForm::Plain);
    let (prefix, schema, description) = match (name, operation) {
        ("key", Get(_) | GetRaw(_) | PutRaw(_) | DeleteRaw(_)) => {
            ("only_", filled, "The key. It is required, unless `key_base64` is given")
        }
        ("key", _) => ("", filled, "The key. It must not contradict the body"),
        ("key_base64", _) => ("", json!({"type": "string", "pattern": FILLED_BASE64}), "Replaces `key`, for any bytes"),
        ("prefix_base64" | "after_base64", _) => (
            "",
            json!({"type": "string", "pattern": BASE64}),
            "Replaces the parameter without `_base64`, for any bytes",
        ),
        ("types", _) => {
            ("", json!({"type": "string", "enum": ["all"]}), "`all` includes collections, and keys that are not UTF-8")
        }
        ("consistency", _) => (
            "",
            json!({"type": "string", "enum": ["linearizable", "stale"]}),
            "`stale` reads the node's replica at once",
        ),
        ("ttl_ms", _) => ("", up_to(TTL_MS_MAX), "The time to live, in milliseconds"),
        ("keep_ttl", _) => ("", flag, "Whether an existing key keeps its expiry"),
        ("if_revision", _) => ("", count, "Write only if the key has this revision, or with 0 if it does not exist"),
        ("if_value" | "old_value", _) => ("", text, "Write only if the key has this value"),
        ("if_value_base64" | "old_value_base64", _) => {
            ("", json!({"type": "string", "pattern": BASE64}), "Write only if the key has this value, given in base64")
        }
        ("up_to_revision", _) => ("", count, "Keys written after this revision are kept"),
        ("prefix", _) => ("", text, "The prefix of the keys"),
        ("exact", _) => ("", flag, "Whether `prefix` is the one key to watch"),
        ("snapshot", _) => ("", flag, "Whether the stream begins with all current keys"),
        ("values", _) => ("", flag, "`false` leaves the values out"),
        ("after", Watch(_)) => ("watch_", count, "Resume after this revision"),
        ("after", _) => ("", text, "Start after this key or folder"),
        ("offset" | "limit", _) if is_legacy => {
            ("legacy_", json!({"type": "integer", "maximum": u64::MAX}), "Below 1 means the default")
        }
        ("offset", _) => ("", count, "The number of keys to skip"),
        ("limit", AdminStats) => {
            ("stats_", up_to(TENANTS_MAX as u64), "The most tenants to return. The default is 100")
        }
        ("limit", _) => ("", up_to(PAGE_KEYS_MAX.into()), "The page size. The default is 100"),
        ("entries", _) => ("", flag, "Whether to return entries instead of only keys"),
        ("delimiter", _) => ("", filled, "With `entries=true`: the text that ends the name of a folder"),
        ("minutes", _) => ("", up_to(MINUTES_MAX.into()), "How many minutes to cover. The default is 60"),
        ("key_uuid", _) => (
            "",
            json!({"type": "string", "pattern": format!("^{UUID}(,{UUID}){{0,99}}$")}),
            "Up to 100 ids of API keys, separated by commas. They are returned with each minute",
        ),
        _ => panic!("describe the parameter `{name}`"),
    };
    let parameter = json!({"name": name, "in": "query", "description": description, "schema": schema});
    (format!("{prefix}{name}"), parameter)
}

fn request_headers(operation: Operation) -> &'static [Header] {
    use Operation::*;
    const ONCE: Header =
        ("Idempotency-Key", "1 to 64 printable ASCII characters that make a retry safe", "^[!-~]([ -~]{0,62}[!-~])?$");
    const IF: Header = (
        "If-Match",
        "Revisions in quotes, or `*`. It applies if the key is in the URL",
        r#"^(\*|(W/)?"[!#-~]*"(, ?(W/)?"[!#-~]*")*)$"#,
    );
    const UNLESS: Header = ("If-None-Match", IF.1, IF.2);
    match operation {
        Get(_) | GetByBody(_) | GetRaw(_) => &[IF, UNLESS],
        Set(_) | Delete(_) | Touch(_) | Bump | PutRaw(_) | DeleteRaw(_) => &[ONCE, IF, UNLESS],
        SetIfAbsent(_) | CompareAndSwap(_) | Batch(_) => &[ONCE],
        AliasCreate | AliasGrant | AdminCreate | AdminRotate | OperatorsCreate => &[ONCE],
        Commands(..) => &[("Upstash-Encoding", "`base64` asks for the strings of the replies in base64", "^base64$")],
        Watch(_) => &[("Last-Event-ID", "The `id` of the last event that the client has received", "^[0-9]{0,19}$")],
        _ => &[],
    }
}

/// References to these response headers, and to those that any response may have.
pub(super) fn header_references(names: &[&str]) -> Map<String, Value> {
    let names = [header::REQUEST_ID, header::IGNORED_FIELDS].into_iter().chain(names.iter().copied());
    names.map(|name| (name.to_owned(), json!({"$ref": format!("#/components/headers/{name}")}))).collect()
}

/// All response headers.
pub(super) fn response_headers() -> Map<String, Value> {
    let describe = |name: &str| match name {
        header::REQUEST_ID => ("string", "The request's id, which the node's log has too"),
        header::IGNORED_FIELDS => ("string", "The names of ignored fields and parameters"),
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
