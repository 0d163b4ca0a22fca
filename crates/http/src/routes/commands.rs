//! The routes that execute Redis commands.

use api::{
    path,
    redis::{Argument, Executed},
};
use axum::http::Method;
use state::ids::Store;

use super::keys::{IDEMPOTENCY_KEY, NO_TOUCH};
use crate::{
    declaration::{Permission::Tenant, Values::*, *},
    handlers::{CommandsForm, commands},
};

/// The routes of one store.
pub(super) fn routes(store: Store) -> Vec<Route> {
    let base = format!("{}/{}", path::REDIS, store as u8);
    let post = |path: &str, form, description: Description| {
        let handler = Handler::commands(move |call| Box::pin(commands::execute(call, store, form)));
        let route = Route::new(Method::POST, format!("{base}{path}"), Tenant, handler);
        route.headers(&[ENCODING, IDEMPOTENCY_KEY, NO_TOUCH]).doc(description.fails(&[422]))
    };
    let several = |text| to(text).takes::<Vec<Vec<Argument>>>().gives::<Vec<Executed>>();
    let read = Handler::commands(move |call| Box::pin(commands::read(call, store)));
    vec![
        post("", CommandsForm::Single, to("Execute a Redis command").takes::<Vec<Argument>>().gives::<Executed>()),
        post(path::PIPELINE, CommandsForm::Pipeline, several("Execute Redis commands in order")),
        post(path::MULTI_EXEC, CommandsForm::Transaction, several("Execute Redis commands as one transaction")),
        Route::new(Method::GET, base.clone(), Tenant, read)
            .tail(&[COMMAND, KEY])
            .headers(&[ENCODING, NO_TOUCH])
            .strict()
            .doc(
                to("Execute a Redis command that only reads\n\nFurther arguments are further segments.")
                    .gives::<Executed>(),
            ),
    ]
}

const COMMAND: Parameter = parameter("command", Pattern("^[A-Za-z_]+$"), "The name of the command");
const KEY: Parameter = parameter("key", FilledText, "Its first argument").with_id("first_argument");
const ENCODING: Parameter =
    parameter("Upstash-Encoding", Pattern("^base64$"), "`base64` asks for the strings of the replies in base64");
