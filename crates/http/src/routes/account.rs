//! The routes through which a tenant reads its limits and rights, and manages its aliases.

use api::{
    access,
    account::{Limits, Ping},
    path, request, response,
};
use axum::http::Method;

use super::keys::IDEMPOTENCY_KEY;
use crate::{
    declaration::{Permission::*, *},
    handlers::{account, rights},
};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, path::PING, AnyKey, handler(|call| Box::pin(account::ping(call))))
            .doc(to("Check the connection and the API key").gives::<Ping>()),
        Route::new(Method::GET, path::LIMITS, Tenant, handler(|call| Box::pin(account::limits(call))))
            .doc(to("Get the caller's usage and limits").gives::<Limits>()),
        Route::new(Method::GET, path::RIGHTS, Tenant, Handler::Immediate(rights::own))
            .doc(to("Get the caller's rights").gives::<access::KeyRights>()),
        Route::new(Method::POST, path::ALIAS_SET, Tenant, handler(|call| Box::pin(account::alias_create(call))))
            .also(Method::GET)
            .instead_of_fields(
                "For an alias with a name, or with only `read` and `write` prefixes, use POST /alias/grant",
            )
            .without_head()
            .audited()
            .headers(&[IDEMPOTENCY_KEY])
            .doc(to("Create an alias with all rights").issues::<response::Alias>()),
        Route::new(Method::POST, path::ALIAS_GRANT, Tenant, handler(|call| Box::pin(account::alias_grant(call))))
            .audited()
            .headers(&[IDEMPOTENCY_KEY])
            .doc(to("Create an alias with some rights").takes::<access::GrantAlias>().issues::<access::GrantedAlias>()),
        Route::new(Method::POST, path::ALIAS_DELETE, Tenant, handler(|call| Box::pin(account::alias_delete(call))))
            .audited()
            .doc(to("Delete an alias").about::<request::Alias>().gives::<response::Status>()),
        Route::new(Method::GET, path::ALIAS_LIST, Tenant, handler(|call| Box::pin(account::alias_list(call))))
            .doc(to("List the caller's aliases").gives::<response::Aliases>()),
    ]
}
