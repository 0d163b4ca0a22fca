//! Builds successful responses: a value, a page of keys or entries, the replies of Redis commands, or a struct as JSON.

pub(crate) use crate::typed::typed;

pub(crate) mod entries;
pub(crate) mod events;
pub(crate) mod json;
pub(crate) mod key_page;
pub(crate) mod long_json;
pub(crate) mod replies;
pub(crate) mod value;

/// The response extension that marks a body which may never end.
#[derive(Clone, Copy)]
pub(crate) struct Endless;
