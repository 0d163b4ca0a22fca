//! The routes that execute Redis commands.

use api::{
    path,
    redis::{Argument, Executed},
};
use axum::http::Method;
use state::ids::Keyspace;

use crate::{
    declaration::{Permission::Tenant, Values::*, *},
    handlers::{CommandsForm, commands},
};

/// The routes of the Redis database that is `store`.
pub(super) fn routes(store: Keyspace) -> Vec<Route> {
    let database = match store {
        Keyspace::Values => 0,
        Keyspace::Cache => 1,
    };
    let route = |path: &str, form| {
        let handler = Handler::commands(move |call, client| Box::pin(commands::execute(call, client, store, form)));
        Route::new(Method::POST, format!("{}/{database}{path}", path::REDIS), Tenant, handler).headers(&[ENCODING])
    };
    vec![
        route("", CommandsForm::Single).doc(to("Execute a Redis command").takes::<Vec<Argument>>().gives::<Executed>()),
        route(path::PIPELINE, CommandsForm::Pipeline)
            .doc(to("Execute Redis commands in order").takes::<Vec<Vec<Argument>>>().gives::<Vec<Executed>>()),
        route(path::MULTI_EXEC, CommandsForm::Transaction).doc(
            to("Execute Redis commands as one transaction").takes::<Vec<Vec<Argument>>>().gives::<Vec<Executed>>(),
        ),
    ]
}

const ENCODING: Parameter =
    parameter("Upstash-Encoding", Pattern("^base64$"), "`base64` asks for the strings of the replies in base64");
