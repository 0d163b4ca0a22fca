//! The routes that read and write keys by name. Both stores have them.

use api::{
    header,
    many::{Entries, Written},
    path,
    response::Data,
    write::{Batch, Bump, CompareAndSwap, Delete, Op, Set, TTL_MS_MAX, Touch},
};
use axum::http::Method;
use state::ids::Store;

use crate::{
    declaration::{Permission::Tenant, Values::*, *},
    handlers::{kv, many, write, write::by_body},
};

/// The routes of `store`, whose paths begin with `base`, or for older clients with `legacy_base`.
pub(super) fn routes(store: Store, base: &str, legacy_base: &str) -> Vec<Route> {
    let route = |method, path: &str, handler| Route::new(method, format!("{base}{path}"), Tenant, handler);
    let raw = |method, handler| route(method, path::RAW, handler).strict();
    let legacy = |path: &str| format!("{legacy_base}{path}");
    let mut routes = vec![
        route(Method::GET, "", Handler::Get(store))
            .legacy(Method::GET, legacy("/get"))
            .query(&[ONLY_KEY, KEY_BASE64, CONSISTENCY])
            .headers(READ_HEADERS)
            .doc(to("Get a value").reads().gives::<Data>()),
        route(Method::POST, path::GET, handler(move |call| Box::pin(kv::get_by_body(call, store))))
            .read_only()
            .query(&[KEY, KEY_BASE64, CONSISTENCY, TYPES])
            .headers(READ_HEADERS)
            .doc(to("Get one or many keys").may_take::<kv::KeyOrKeys>().reads().gives_either::<Data, Entries>()),
        route(Method::POST, "", handler(move |call| Box::pin(by_body::<Set>(call, store, Op::Set))))
            .legacy(Method::POST, legacy("/set"))
            .query(&[KEY, KEY_BASE64, TTL_MS, KEEP_TTL, IF_REVISION, IF_VALUE, IF_VALUE_BASE64])
            .headers(WRITE_HEADERS)
            .doc(to("Set a value").takes::<Set>().writes().gives_nothing()),
        route(Method::POST, path::SETNX, handler(move |call| Box::pin(by_body::<Set>(call, store, Op::SetNx))))
            .legacy(Method::POST, legacy("/setnx"))
            .query(&[KEY, KEY_BASE64, TTL_MS])
            .headers(&[IDEMPOTENCY_KEY])
            .doc(
                to("Set a value if the key does not exist")
                    .takes::<Set>()
                    .narrowed_to("SetIfAbsent")
                    .writes()
                    .gives_nothing(),
            ),
        route(Method::POST, path::CAS, handler(move |call| Box::pin(by_body::<CompareAndSwap>(call, store, Op::Cas))))
            .legacy(Method::POST, legacy("/cas"))
            .query(&[KEY, KEY_BASE64, TTL_MS, KEEP_TTL, OLD_VALUE, OLD_VALUE_BASE64])
            .headers(&[IDEMPOTENCY_KEY])
            .doc(to("Compare and swap").takes::<CompareAndSwap>().writes().gives_nothing()),
        route(Method::DELETE, "", handler(move |call| Box::pin(write::delete(call, store))))
            .legacy(Method::POST, legacy("/delete"))
            .legacy(Method::DELETE, legacy("/delete"))
            .query(&[KEY, KEY_BASE64, IF_REVISION, IF_VALUE, IF_VALUE_BASE64])
            .headers(WRITE_HEADERS)
            .doc(to("Delete a key").may_take::<Delete>().writes().gives_nothing()),
        route(Method::POST, path::TOUCH, handler(move |call| Box::pin(by_body::<Touch>(call, store, Op::Touch))))
            .query(&[KEY, KEY_BASE64, TTL_MS, IF_REVISION, IF_VALUE, IF_VALUE_BASE64])
            .headers(WRITE_HEADERS)
            .doc(to("Change a key's expiry").takes::<Touch>().writes().gives_nothing().fails(&[404])),
        route(Method::POST, path::BATCH, handler(move |call| Box::pin(many::batch(call, store))))
            .headers(&[IDEMPOTENCY_KEY])
            .doc(to("Apply writes atomically").takes::<Batch>().writes().gives::<Written>().fails(&[404])),
        raw(Method::GET, handler(move |call| Box::pin(kv::get_raw(call, store))))
            .query(&[ONLY_KEY, KEY_BASE64, CONSISTENCY])
            .headers(READ_HEADERS)
            .doc(to("Get a value as bytes").reads().gives_content(BYTES)),
        raw(Method::PUT, handler(move |call| Box::pin(write::put_raw(call, store))))
            .query(&[ONLY_KEY, KEY_BASE64, TTL_MS, KEEP_TTL])
            .headers(WRITE_HEADERS)
            .doc(
                to("Set a value from bytes")
                    .takes_content(BYTES)
                    .writes()
                    .status(201, "Created")
                    .status(204, "Replaced"),
            ),
        raw(Method::DELETE, handler(move |call| Box::pin(write::delete_raw(call, store))))
            .instead_of_fields("Give the key in the URL, and a condition in If-Match")
            .query(&[ONLY_KEY, KEY_BASE64])
            .headers(WRITE_HEADERS)
            .doc(to("Delete a key").writes().status(204, "Success")),
    ];
    if store == Store::Values {
        routes.push(
            route(Method::POST, path::BUMP, handler(|call| Box::pin(by_body::<Bump>(call, Store::Values, Op::Bump))))
                .legacy(Method::POST, legacy("/bump"))
                .query(&[KEY, KEY_BASE64, TTL_MS, IF_REVISION, IF_VALUE, IF_VALUE_BASE64])
                .headers(WRITE_HEADERS)
                .doc(to("Add to a counter").takes::<Bump>().writes().gives::<Data>()),
        );
    }
    routes
}

impl Description {
    fn reads(self) -> Self {
        use header::{CACHE_GENERATION, LEFT_OUT, REVISION, STALENESS_MS, TTL_MS};
        self.with_headers(&[REVISION, LEFT_OUT, TTL_MS, STALENESS_MS, CACHE_GENERATION, "etag"])
            .status(304, "The key has the revision in `If-None-Match`")
            .fails(&[404, 412])
    }

    pub(super) fn writes(self) -> Self {
        self.with_headers(&[header::REVISION, header::IDEMPOTENT_REPLAYED, header::CACHE_GENERATION])
            .fails(&[307, 409, 412, 422])
    }
}

const BYTES: Content = Content::Bytes("application/octet-stream");

const KEY: Parameter = parameter("key", FilledText, "The key. It must not contradict the body");
const ONLY_KEY: Parameter =
    parameter("key", FilledText, "The key. It is required, unless `key_base64` is given").with_id("only_key");
const KEY_BASE64: Parameter = parameter("key_base64", FilledBase64, "Replaces `key`, for any bytes");
pub(super) const NO_TOUCH: Parameter = parameter(
    "X-InsiDB-No-Touch",
    Pattern("^true$"),
    "`true` keeps a read of the Cache from protecting its keys against eviction",
);
pub(super) const CONSISTENCY: Parameter =
    parameter("consistency", OneOf(&["linearizable", "stale"]), "`stale` reads the node's replica at once");
pub(super) const TYPES: Parameter =
    parameter("types", OneOf(&["all"]), "`all` includes collections, and keys that are not UTF-8");
const TTL_MS: Parameter = parameter("ttl_ms", UpTo(TTL_MS_MAX), "The time to live, in milliseconds");
const KEEP_TTL: Parameter = parameter("keep_ttl", Flag, "Whether an existing key keeps its expiry");
const IF_REVISION: Parameter =
    parameter("if_revision", Count, "Write only if the key has this revision, or with 0 if it does not exist");
const IF_VALUE: Parameter = parameter("if_value", Text, "Write only if the key has this value");
const IF_VALUE_BASE64: Parameter =
    parameter("if_value_base64", Base64, "Write only if the key has this value, given in base64");
const OLD_VALUE: Parameter = parameter("old_value", Text, IF_VALUE.text);
const OLD_VALUE_BASE64: Parameter = parameter("old_value_base64", Base64, IF_VALUE_BASE64.text);

const READ_HEADERS: &[Parameter] = &[IF_MATCH, IF_NONE_MATCH, NO_TOUCH];
const WRITE_HEADERS: &[Parameter] = &[IDEMPOTENCY_KEY, IF_MATCH, IF_NONE_MATCH];
const IF_MATCH: Parameter =
    parameter("If-Match", Pattern(r#"^(\*|(W/)?"[!#-~]*"(, ?(W/)?"[!#-~]*")*)$"#), "Revisions in quotes, or `*`");
const IF_NONE_MATCH: Parameter = parameter("If-None-Match", IF_MATCH.values, IF_MATCH.text);
pub(super) const IDEMPOTENCY_KEY: Parameter = parameter(
    "Idempotency-Key",
    Pattern("^[!-~]([ -~]{0,62}[!-~])?$"),
    "1 to 64 printable ASCII characters that make a retry safe",
);
