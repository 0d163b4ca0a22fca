//! The routes that list, watch and delete the keys with a prefix. Both stores have them.

use api::{header, many, path, response, watch::Change, write::Clear};
use axum::http::Method;
use state::{bounds::PAGE_KEYS_MAX, ids::Store};

use super::keys::{CONSISTENCY, TYPES};
use crate::{
    declaration::{Permission::Tenant, Values::*, *},
    handlers::{clear, iterate, watch},
    response::key_page::IterateForm,
};

/// The routes of `store`, whose paths begin with `base`, or for older clients with `legacy_base`.
pub(super) fn routes(store: Store, base: &str, legacy_base: &str) -> Vec<Route> {
    let route = |method, path: &str, handler| Route::new(method, format!("{base}{path}"), Tenant, handler);
    let legacy = |method, handler| Route::new(method, format!("{legacy_base}/iterate/prefix"), Tenant, handler);
    let by_url = |form| handler(move |call| Box::pin(iterate::iterate(call, store, form)));
    let by_body = |form| handler(move |call| Box::pin(iterate::iterate_by_body(call, store, form)));
    let legacy_form = match store {
        Store::Values => IterateForm::LegacyData,
        Store::Cache => IterateForm::LegacyArray,
    };
    vec![
        route(Method::GET, path::ITERATE, by_url(IterateForm::Plain))
            .query(ITERATE)
            .doc(to("List keys").lists(IterateForm::Plain)),
        route(Method::POST, path::ITERATE, by_body(IterateForm::Plain))
            .read_only()
            .query(ITERATE)
            .doc(to(LIST_BY_BODY).may_take::<many::Iterate>().lists(IterateForm::Plain)),
        legacy(Method::GET, by_url(legacy_form))
            .legacy_only()
            .query(LEGACY_ITERATE)
            .doc(to("List keys").lists(legacy_form)),
        legacy(Method::POST, by_body(legacy_form))
            .read_only()
            .legacy_only()
            .query(LEGACY_ITERATE)
            .doc(to(LIST_BY_BODY).may_take::<many::Iterate>().narrowed_to("LegacyIterate").lists(legacy_form)),
        route(Method::GET, path::WATCH, handler(move |call| Box::pin(watch::watch(call, store))))
            .without_head()
            .query(&[PREFIX, PREFIX_BASE64, EXACT, VALUES, SNAPSHOT, AFTER_REVISION, TYPES])
            .strict()
            .headers(&[LAST_EVENT_ID])
            .doc(to("Stream the changes under a prefix").gives_content(Content::Events(schema::<Change>()))),
        route(Method::POST, path::CLEAR, handler(move |call| Box::pin(clear::clear(call, store))))
            .query(&[UP_TO_REVISION])
            .doc(to("Delete the keys with a prefix").takes::<Clear>().writes().gives::<many::Cleared>()),
    ]
}

impl Description {
    fn lists(self, form: IterateForm) -> Self {
        match form {
            IterateForm::Plain => self.with_headers(&[header::LEFT_OUT]).gives_either::<Vec<String>, many::Page>(),
            IterateForm::LegacyArray => self.gives::<Vec<String>>(),
            IterateForm::LegacyData => self.gives::<response::Keys>(),
        }
    }
}

const LIST_BY_BODY: &str = "List keys, with the parameters in the body";
const ITERATE: &[Parameter] =
    &[PREFIX, PREFIX_BASE64, OFFSET, LIMIT, AFTER, AFTER_BASE64, CONSISTENCY, ENTRIES, DELIMITER, VALUES, TYPES];
const LEGACY_ITERATE: &[Parameter] =
    &[PREFIX, PREFIX_BASE64, LEGACY_OFFSET, LEGACY_LIMIT, AFTER, AFTER_BASE64, CONSISTENCY];

const PREFIX: Parameter = parameter("prefix", Text, "The prefix of the keys");
const PREFIX_BASE64: Parameter =
    parameter("prefix_base64", Base64, "Replaces the parameter without `_base64`, for any bytes");
const AFTER: Parameter = parameter("after", Text, "Start after this key or folder");
const AFTER_BASE64: Parameter = parameter("after_base64", Base64, PREFIX_BASE64.text);
const OFFSET: Parameter = parameter("offset", Count, "The number of keys to skip");
const LIMIT: Parameter = parameter("limit", UpTo(PAGE_KEYS_MAX as u64), "The page size. The default is 100");
const LEGACY_OFFSET: Parameter = parameter("offset", Integer, "Below 1 means the default").with_id("legacy_offset");
const LEGACY_LIMIT: Parameter = parameter("limit", Integer, LEGACY_OFFSET.text).with_id("legacy_limit");
const ENTRIES: Parameter = parameter("entries", Flag, "Whether to return entries instead of only keys");
const DELIMITER: Parameter =
    parameter("delimiter", FilledText, "With `entries=true`: the text that ends the name of a folder");
const VALUES: Parameter = parameter("values", Flag, "`false` leaves the values out");
const EXACT: Parameter = parameter("exact", Flag, "Whether `prefix` is the one key to watch");
const SNAPSHOT: Parameter = parameter("snapshot", Flag, "Whether the stream begins with all current keys");
const AFTER_REVISION: Parameter = parameter("after", Count, "Resume after this revision").with_id("watch_after");
const UP_TO_REVISION: Parameter = parameter("up_to_revision", Count, "Keys written after this revision are kept");
const LAST_EVENT_ID: Parameter =
    parameter("Last-Event-ID", Pattern("^[0-9]{0,19}$"), "The `id` of the last event that the client has received");
