//! The Rust SDK's public interface. These modules use all that commit b9c4c64 offered. `a0312c3`, `r944e4c7`,
//! `r656d023`, `d26d81f` and `r8da595f` use what those commits added. They change only when the SDK may break its callers.

mod a0312c3;
mod bodies;
mod calls;
mod codes;
mod d26d81f;
mod errors;
mod r656d023;
mod r8da595f;
mod r944e4c7;
mod shapes;

use crate::harness::Server;

#[test]
fn what_callers_construct_and_match_stays() {
    codes::check();
    bodies::check();
    errors::check();
    calls::check_names();
    a0312c3::bodies::check();
    r944e4c7::bodies::check();
    r656d023::bodies::check();
    d26d81f::bodies::check();
    r8da595f::check_bodies();
}

#[test]
fn every_call_of_the_sdk_is_served() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let [public, private] = [server.public, server.private].map(|address| format!("http://{address}"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(calls::check(&public, &private, &server.root_key)).unwrap();
    runtime.block_on(a0312c3::calls::check(&public, &private, &server.root_key)).unwrap();
    runtime.block_on(r944e4c7::calls::check(&public, &private, &server.root_key)).unwrap();
    runtime.block_on(r656d023::calls::check(&public, &private, &server.root_key)).unwrap();
    runtime.block_on(d26d81f::calls::check(&public, &private, &server.root_key)).unwrap();
    runtime.block_on(r8da595f::check_calls(&public, &private, &server.root_key)).unwrap();
}
