//! The handlers: one function for each operation.
//!
//! 1. [`operate`] calls the function of the route's operation.
//! 2. The function parses what it needs of the [`request`](super::request).
//! 3. It calls the service, and writes the [`response`](super::response).

pub(crate) mod account;
pub(crate) mod api_keys;
pub(crate) mod backup;
pub(crate) mod clear;
pub(crate) mod cluster;
pub(crate) mod commands;
pub(crate) mod fields;
pub(crate) mod iterate;
pub(crate) mod kv;
pub(crate) mod many;
pub(crate) mod monitoring;
pub(crate) mod moves;
pub(crate) mod operators;
pub(crate) mod reload;
pub(crate) mod rights;
mod secrets;
pub(crate) mod stats;
pub(crate) mod watch;
pub(crate) mod write;

use axum::response::Response;
use futures_util::future::BoxFuture;

use crate::{KnownCall, error::Error, routes::Operation};

/// Calls the handler of an operation. The caller has already been authorized.
///
/// A future is as large as the largest future that it awaits, and it is copied several times. So every handler whose
/// future is larger than that of get is boxed.
pub(crate) async fn operate(operation: Operation, call: KnownCall<'_>) -> Result<Response, Error> {
    let boxed: BoxFuture<'_, Result<Response, Error>> = match operation {
        Operation::Get(keyspace) => return kv::get(call, keyspace).await,
        Operation::GetByBody(keyspace) => Box::pin(kv::get_by_body(call, keyspace)),
        Operation::Set(keyspace) => Box::pin(write::set(call, keyspace)),
        Operation::SetIfAbsent(keyspace) => Box::pin(write::set_if_absent(call, keyspace)),
        Operation::CompareAndSwap(keyspace) => Box::pin(write::compare_and_swap(call, keyspace)),
        Operation::Delete(keyspace) => Box::pin(write::delete(call, keyspace)),
        Operation::Touch(keyspace) => Box::pin(write::touch(call, keyspace)),
        Operation::Batch(keyspace) => Box::pin(many::batch(call, keyspace)),
        Operation::GetRaw(keyspace) => Box::pin(kv::get_raw(call, keyspace)),
        Operation::PutRaw(keyspace) => Box::pin(write::put_raw(call, keyspace)),
        Operation::DeleteRaw(keyspace) => Box::pin(write::delete_raw(call, keyspace)),
        Operation::Clear(keyspace) => Box::pin(clear::clear(call, keyspace)),
        Operation::Watch(keyspace) => Box::pin(watch::watch(call, keyspace)),
        Operation::Commands(..) => unreachable!("commands take their own tokens, and are dispatched before this"),
        Operation::Bump => Box::pin(write::bump(call)),
        Operation::Ping => Box::pin(account::ping(call)),
        Operation::AdminOps => return Ok(monitoring::admin_ops(&call)),
        Operation::Iterate(keyspace, form) => Box::pin(iterate::iterate(call, keyspace, form)),
        Operation::IterateByBody(keyspace, form) => Box::pin(iterate::iterate_by_body(call, keyspace, form)),
        Operation::Limits => Box::pin(account::limits(call)),
        Operation::Stats => Box::pin(stats::own(call)),
        Operation::AdminStats => Box::pin(stats::admin(call)),
        Operation::AliasCreate => Box::pin(account::alias_create(call)),
        Operation::AliasDelete => Box::pin(account::alias_delete(call)),
        Operation::AliasList => Box::pin(account::alias_list(call)),
        Operation::AdminCreate => Box::pin(api_keys::admin_create(call)),
        Operation::AdminDelete => Box::pin(api_keys::admin_delete(call)),
        Operation::AdminLimitsSet => Box::pin(api_keys::admin_limits_set(call)),
        Operation::AdminLimitsGet => Box::pin(api_keys::admin_limits_get(call)),
        Operation::AdminEntity => Box::pin(api_keys::admin_entity(call)),
        Operation::AdminEntities => Box::pin(api_keys::admin_entities(call)),
        Operation::AdminEntityByAlias => Box::pin(api_keys::admin_entity_by_alias(call)),
        Operation::AliasGrant => Box::pin(account::alias_grant(call)),
        Operation::Rights => return rights::own(&call),
        Operation::AdminRightsSet => Box::pin(rights::admin_set(call)),
        Operation::AdminRightsGet => Box::pin(rights::admin_get(call)),
        Operation::AdminRotate => Box::pin(api_keys::admin_rotate(call)),
        Operation::AdminExpiry => Box::pin(api_keys::admin_expiry(call)),
        Operation::AdminMove => Box::pin(moves::step(call)),
        Operation::OperatorsCreate => Box::pin(operators::create(call)),
        Operation::OperatorsDelete => Box::pin(operators::delete(call)),
        Operation::OperatorsList => Box::pin(operators::list(call)),
        Operation::Reload => Box::pin(reload::reload(call)),
        Operation::Backup => Box::pin(backup::backup(call)),
        Operation::ClusterStatus => Box::pin(cluster::status(call)),
        Operation::ClusterAdd => Box::pin(cluster::add(call)),
        Operation::ClusterRemove => Box::pin(cluster::remove(call)),
        Operation::ClusterTransfer => Box::pin(cluster::transfer(call)),
        Operation::Live | Operation::Ready | Operation::Metrics | Operation::OpenApi | Operation::ConsoleFile(_) => {
            Box::pin(monitoring::serve(call.call.app, operation))
        }
    };
    boxed.await
}
