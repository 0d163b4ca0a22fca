//! A web server whose checkout page follows the flag `flags/new-checkout`. Start any number of them:
//!
//! ```sh
//! export INSIDB_URL=http://127.0.0.1:8080 INSIDB_API_KEY=insi_…
//! cargo run -p insidb-client --example feature_flags
//! ```

#![allow(clippy::print_stdout, clippy::disallowed_methods, reason = "a program with settings and output of its own")]

use std::{env, error::Error};

use axum::{Router, extract::State};
use insidb_client::{Client, Mirror};
use tokio::net::TcpListener;

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    let setting = |name| env::var(name).map_err(|_| format!("set the environment variable {name}"));
    let client = Client::builder().urls(setting("INSIDB_URL")?.split(',')).key(setting("INSIDB_API_KEY")?).build()?;
    let mut flags = client.values().mirror("flags/").await?;

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("listening on {}", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, Router::new().fallback(checkout_page).with_state(flags.clone())).into_future());
    loop {
        // Fails only if the flags can no longer be followed, as when the API key is deleted.
        println!("the flags are at revision {}", flags.changed().await?.revision());
    }
}

async fn checkout_page(State(flags): State<Mirror>) -> &'static str {
    let is_on = flags.get("flags/new-checkout").is_some_and(|flag| flag.text() == Some("on"));
    if is_on { "the new checkout\n" } else { "the old checkout\n" }
}
