//! The iterate routes, which list the keys with a prefix, one page at a time.

use api::many::Iterate;
use axum::response::Response;
use state::{
    bounds,
    ids::Store,
    kv::{Page, PageStart},
};

use super::kv::{add_staleness, consistency, staleness};
use crate::{
    KnownCall,
    error::Error,
    request::{
        bytes::bytes,
        query::{Query, agree},
    },
    response::{
        entries::{self, Shape},
        key_page::{self, IterateForm},
    },
};

/// Handles iterate with its parameters in the URL.
pub(crate) async fn iterate(call: KnownCall<'_>, store: Store, form: IterateForm) -> Result<Response, Error> {
    let query = call.call.query()?;
    respond_page(call, store, form, &query, Iterate::default()).await
}

/// Handles iterate with its parameters in the body, for prefixes that are too long for a URL.
pub(crate) async fn iterate_by_body(
    mut call: KnownCall<'_>,
    store: Store,
    form: IterateForm,
) -> Result<Response, Error> {
    let in_body = call.call.json_or_default().await?;
    let query = call.call.query()?;
    respond_page(call, store, form, &query, in_body).await
}

async fn respond_page(
    mut call: KnownCall<'_>,
    store: Store,
    form: IterateForm,
    query: &Query<'_>,
    mut in_body: Iterate,
) -> Result<Response, Error> {
    let consistency = consistency(query)?;
    let with_entries = agree("entries", query.truth("entries")?, in_body.entries)?.unwrap_or(false);
    // Except on the legacy routes, a tenant must give a prefix to list keys. With `entries=true` it need not, since an
    // export reads everything.
    let shape = if with_entries && form == IterateForm::Plain {
        Some(parse_shape(query, &mut in_body)?)
    } else {
        refuse_shape(query, &in_body, form)?;
        None
    };
    let page = parse_page(query, in_body, form, call.known.is_root() || with_entries)?.within(call.call.space());
    if shape.as_ref().is_some_and(|shape| shape.delimiter.is_some()) && matches!(page.start(), PageStart::Offset(1..)) {
        return Err(Error::invalid("With `delimiter`, page by `after` instead of `offset`"));
    }
    let staleness = staleness(&call, store, consistency)?;
    let (service, deadline) = (&call.call.app.service, call.call.deadline());
    let offsets = if shape.is_none() { service.offsets(store, call.known.scope(), &page).await } else { None };
    let (reader, settled_ms) =
        service.listing_reader((store, call.known.scope()), &page, consistency, deadline).await?;
    call.renew_caller()?;
    call.permit_read(page.prefix())?;
    let mut response = match shape {
        Some(shape) => entries::respond(call, (reader, settled_ms), store, page, shape)?,
        None => key_page::respond(call, (reader, settled_ms), (page, offsets), form).await?,
    };
    add_staleness(&mut response, staleness);
    Ok(response)
}

fn parse_shape(query: &Query<'_>, in_body: &mut Iterate) -> Result<Shape, Error> {
    let delimiter = agree("delimiter", query.text("delimiter")?.map(str::to_owned), in_body.delimiter.take())?;
    if delimiter.as_ref().is_some_and(String::is_empty) {
        return Err(Error::invalid("Parameter `delimiter` is empty"));
    }
    let has_values = agree("values", query.truth("values")?, in_body.values)?.unwrap_or(true);
    Ok(Shape { delimiter, has_values, has_all_types: query.has_all_types(in_body.types.as_deref())? })
}

/// Refuses the options of entries in a request that lists only keys.
fn refuse_shape(query: &Query<'_>, in_body: &Iterate, form: IterateForm) -> Result<(), Error> {
    let Iterate { entries, delimiter, values, types, .. } = in_body;
    let has_entries = *entries == Some(true) || query.truth("entries")? == Some(true);
    let mut is_shaped = has_entries || delimiter.is_some() || values.is_some() || types.is_some();
    for name in ["delimiter", "values", "types"] {
        is_shaped |= query.text(name)?.is_some();
    }
    match form {
        _ if !is_shaped => Ok(()),
        IterateForm::Plain => Err(Error::invalid("`delimiter`, `values` and `types` need `entries=true`")),
        IterateForm::LegacyArray | IterateForm::LegacyData => {
            Err(Error::invalid("This route lists only keys: for entries, use /vs/iterate or /cache/iterate"))
        }
    }
}

fn parse_page(query: &Query<'_>, in_body: Iterate, form: IterateForm, may_list_all: bool) -> Result<Page, Error> {
    let (offset, limit) = match form {
        IterateForm::Plain => (query.number("offset")?, query.number("limit")?),
        IterateForm::LegacyArray | IterateForm::LegacyData => {
            (query.number_from_0("offset")?, query.number_from_0("limit")?)
        }
    };
    let prefix = bytes("prefix", in_body.prefix, in_body.prefix_base64)?;
    let prefix = agree("prefix", query.bytes("prefix")?, prefix)?.unwrap_or_default();
    let offset = agree("offset", offset, in_body.offset)?.unwrap_or(0);
    let limit = agree("limit", limit, in_body.limit)?.unwrap_or(bounds::PAGE_KEYS_DEFAULT.into());
    let limit = u32::try_from(limit).unwrap_or(u32::MAX);
    let after = agree("after", query.bytes("after")?, bytes("after", in_body.after, in_body.after_base64)?)?;
    let start = match after {
        Some(_) if offset != 0 => return Err(Error::invalid("Give `after` or `offset`, not both")),
        Some(after) => PageStart::After(after),
        None => PageStart::Offset(offset),
    };
    match form {
        IterateForm::Plain if prefix.is_empty() && !may_list_all => {
            Err(Error::invalid("Parameter `prefix` is missing or empty"))
        }
        IterateForm::Plain => Page::new(prefix, start, limit)
            .ok_or_else(|| Error::invalid(format!("Parameter `limit` must be 1 to {}", bounds::PAGE_KEYS_MAX))),
        IterateForm::LegacyArray | IterateForm::LegacyData => {
            let limit = if limit == 0 { bounds::PAGE_KEYS_DEFAULT } else { limit };
            Ok(Page::unbounded(prefix.strip_suffix(b"*").unwrap_or(&prefix), start, limit))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(query: &str, form: IterateForm, is_root: bool) -> Result<Page, String> {
        let query = Query::parse(Some(query)).unwrap();
        parse_page(&query, Iterate::default(), form, is_root).map_err(|error| error.describe().text.into_owned())
    }

    fn expected(prefix: &str, start: PageStart, limit: u32) -> Result<Page, String> {
        Ok(Page::new(prefix, start, limit).unwrap())
    }

    #[test]
    fn pages_are_parsed_by_the_rules_of_their_form() {
        use IterateForm::{LegacyArray, LegacyData, Plain};
        let missing = || Err("Parameter `prefix` is missing or empty".to_owned());
        let limit = || Err("Parameter `limit` must be 1 to 1000".to_owned());
        let offset = PageStart::Offset;
        for (query, form, is_root, wanted) in [
            ("prefix=a", Plain, false, expected("a", offset(0), 100)),
            ("prefix=a*&offset=2&limit=1000", Plain, false, expected("a*", offset(2), 1000)),
            ("prefix=a*", LegacyArray, false, expected("a", offset(0), 100)),
            ("prefix=a**", LegacyData, false, expected("a*", offset(0), 100)),
            ("", LegacyData, false, expected("", offset(0), 100)),
            ("prefix=*", LegacyData, false, expected("", offset(0), 100)),
            ("prefix=a&offset=-3&limit=0", LegacyData, false, expected("a", offset(0), 100)),
            ("offset=5&limit=-1", LegacyArray, false, expected("", offset(5), 100)),
            ("limit=2048", LegacyData, false, Ok(Page::unbounded("", offset(0), 2_048))),
            ("limit=9223372036854775807", LegacyArray, false, Ok(Page::unbounded("", offset(0), u32::MAX))),
            ("limit=x", LegacyData, false, Err("Parameter `limit` must be a whole number, 0 or more".to_owned())),
            ("", Plain, true, expected("", offset(0), 100)),
            ("prefix=a&after=ab&offset=0", Plain, false, expected("a", PageStart::After(b"ab".to_vec()), 100)),
            ("", Plain, false, missing()),
            ("prefix=", Plain, false, missing()),
            ("prefix=a&limit=0", Plain, false, limit()),
            ("prefix=a&limit=1001", Plain, false, limit()),
            ("prefix=a&limit=4294967297", Plain, false, limit()),
            ("prefix=a&limit=-1", Plain, false, Err("Parameter `limit` must be a whole number, 0 or more".to_owned())),
            ("prefix=a&offset=x", Plain, false, Err("Parameter `offset` must be a whole number, 0 or more".to_owned())),
            ("prefix=a&after=b&offset=1", Plain, false, Err("Give `after` or `offset`, not both".to_owned())),
            ("prefix=a&prefix=a", Plain, false, Err("Parameter `prefix` is given twice".to_owned())),
        ] {
            assert_eq!(page(query, form, is_root), wanted, "{query}");
        }
    }

    #[test]
    fn query_and_body_must_agree() {
        let query = Query::parse(Some("prefix=a&limit=5")).unwrap();
        let in_body = |prefix: &str| serde_json::from_value(serde_json::json!({ "prefix": prefix })).unwrap();
        assert_eq!(
            parse_page(&query, in_body("a"), IterateForm::Plain, false).unwrap(),
            Page::new("a", PageStart::Offset(0), 5).unwrap()
        );
        let error = parse_page(&query, in_body("b"), IterateForm::Plain, false).unwrap_err();
        assert_eq!(error.describe().text, "`prefix` differs between the query and the body");
    }
}
