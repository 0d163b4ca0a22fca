//! The routes through which operators manage API keys, other operators and the cluster.

use api::{
    access, account, history as past,
    labels::{DeclareAlias, DeclareKey, Declared, Labels, Precheck, Prechecked, SetLabel, WhichAlias},
    moves::{Move, MoveStatus},
    operating, path,
    request::{self, WhichKey},
    response::{self, Status},
};
use axum::http::Method;

use super::keys::IDEMPOTENCY_KEY;
use crate::{
    declaration::{Permission::*, *},
    handlers::{api_keys, backup, cluster, history, labels, limits, moves, operators, reload, restores, rights},
};

pub(super) fn routes() -> Vec<Route> {
    let get = |path: &str, permission, handler| Route::new(Method::GET, path, permission, handler);
    let post = |path: &str, permission, handler| Route::new(Method::POST, path, permission, handler);
    vec![
        post(path::ADMIN_CREATE, Admin, handler(|call| Box::pin(api_keys::admin_create(call))))
            .headers(&[IDEMPOTENCY_KEY])
            .doc(to("Create an API key").takes::<request::CreateKey>().issues::<response::CreatedKey>()),
        post(path::ADMIN_DELETE, Admin, handler(|call| Box::pin(api_keys::admin_delete(call))))
            .headers(&[IDEMPOTENCY_KEY])
            .doc(to("Delete an API key and its data").about::<WhichKey>().gives::<response::Deleted>().fails(&[422])),
        post(path::ADMIN_ROTATE, Admin, handler(|call| Box::pin(api_keys::admin_rotate(call))))
            .headers(&[IDEMPOTENCY_KEY])
            .doc(to("Give an API key a new secret").about::<access::Rotate>().issues::<access::Rotated>()),
        post(path::ADMIN_EXPIRY, Admin, handler(|call| Box::pin(api_keys::admin_expiry(call))))
            .headers(&[IDEMPOTENCY_KEY])
            .doc(to("Change when an API key expires").about::<access::SetExpiry>().gives_nothing().fails(&[422])),
        post(path::ADMIN_MOVE, Admin, handler(|call| Box::pin(moves::step(call))))
            .doc(to("Perform a step of a tenant's move").about::<Move>().gives::<MoveStatus>().fails(&[409])),
        post(path::ADMIN_DECLARE, Admin, handler(|call| Box::pin(labels::declare_key(call))))
            .doc(to("Create an API key with a label, once").about::<DeclareKey>().gives::<Declared>().fails(&[409])),
        post(path::ADMIN_LABEL, Admin, handler(|call| Box::pin(labels::set(call))))
            .doc(to("Give an API key a label and a name").about::<SetLabel>().gives_nothing().fails(&[409])),
        get(path::ADMIN_LABELS, Observer, handler(|call| Box::pin(labels::list(call))))
            .doc(to("Get the default limits, and the labels of moved tenants").gives::<Labels>()),
        post(path::ADMIN_PRECHECK, Observer, handler(|call| Box::pin(labels::precheck(call))))
            .doc(to("Check a declaration or new limits beforehand").about::<Precheck>().gives::<Prechecked>()),
        post(path::ADMIN_ALIAS_DECLARE, Admin, handler(|call| Box::pin(labels::declare_alias(call)))).doc(
            to("Create or change an API key's named alias").about::<DeclareAlias>().gives::<Declared>().fails(&[409]),
        ),
        post(path::ADMIN_ALIAS_DELETE, Admin, handler(|call| Box::pin(labels::delete_alias(call))))
            .doc(to("Delete an alias of any API key").about::<WhichAlias>().gives_nothing().fails(&[409])),
        post(path::ADMIN_RIGHTS_SET, Admin, handler(|call| Box::pin(rights::admin_set(call))))
            .doc(to("Change an API key's rights").about::<access::SetRights>().gives_nothing()),
        post(path::ADMIN_RIGHTS_GET, Observer, handler(|call| Box::pin(rights::admin_get(call))))
            .doc(to("Get an API key's rights").about::<WhichKey>().gives::<access::KeyRights>()),
        post(path::ADMIN_LIMITS_SET, Admin, handler(|call| Box::pin(limits::admin_set(call))))
            .headers(&[IDEMPOTENCY_KEY])
            .doc(to("Change an API key's limits").about::<account::SetLimits>().gives_nothing().fails(&[422])),
        post(path::ADMIN_LIMITS_GET, Observer, handler(|call| Box::pin(limits::admin_get(call))))
            .doc(to("Get an API key's usage and limits").about::<WhichKey>().gives::<account::Limits>()),
        post(path::ADMIN_ENTITY, Observer, handler(|call| Box::pin(api_keys::admin_entity(call))))
            .doc(to("Get an API key").about::<WhichKey>().gives::<account::OneEntity>()),
        post(path::ADMIN_ENTITIES, Observer, handler(|call| Box::pin(api_keys::admin_entities(call))))
            .doc(to("List the API keys").may_take::<request::Entities>().gives::<account::Entities>()),
        post(path::ADMIN_ENTITY_BY_ALIAS, Observer, handler(|call| Box::pin(api_keys::admin_entity_by_alias(call))))
            .doc(to("Get the API key of an alias").about::<request::Alias>().gives::<account::OneEntity>()),
        // Root only: otherwise an admin could create a new key to outlive its own expiry, or to act under another name.
        post(path::OPERATORS_CREATE, Root, handler(|call| Box::pin(operators::create(call))))
            .headers(&[IDEMPOTENCY_KEY])
            .doc(to("Create an operator").takes::<access::CreateOperator>().issues::<access::CreatedOperator>()),
        post(path::OPERATORS_DELETE, Root, handler(|call| Box::pin(operators::delete(call))))
            .doc(to("Delete an operator").about::<access::WhichOperator>().gives_nothing()),
        get(path::OPERATORS_LIST, Observer, handler(|call| Box::pin(operators::list(call))))
            .doc(to("List the operators").gives::<access::Operators>()),
        get(path::ADMIN_BACKUP, Admin, handler(|call| Box::pin(backup::backup(call))))
            .without_head()
            .doc(to("Stream a backup of the Value Store").gives_content(Content::Bytes("application/zstd"))),
        post(path::HISTORY, Observer, handler(|call| Box::pin(history::tenant(call)))).doc(
            to("Get a tenant's history").about::<past::WhichHistory>().gives::<past::TenantHistory>().fails(&[409]),
        ),
        post(path::HISTORY_RESTORE, Admin, handler(|call| Box::pin(restores::begin(call))))
            .headers(&[IDEMPOTENCY_KEY])
            .doc(to("Begin to restore a tenant").about::<past::BeginRestore>().issues::<past::Restore>().fails(&[409])),
        get(path::HISTORY_RESTORES, Observer, handler(|call| Box::pin(restores::list(call))))
            .doc(to("List the restores").gives::<past::Restores>()),
        post(path::HISTORY_CANCEL, Admin, handler(|call| Box::pin(restores::cancel(call))))
            .doc(to("Cancel a restore").takes::<past::WhichRestore>().gives::<past::Restore>().fails(&[409])),
        post(path::CLUSTER_SCRUB, Admin, handler(|call| Box::pin(history::begin_scrub(call))))
            .doc(to("Begin to remove deleted tenants from the nodes' files").gives::<past::Scrub>()),
        get(path::CLUSTER_SCRUB, Observer, handler(|call| Box::pin(history::scrub(call))))
            .doc(to("Get the newest scrub").gives::<past::Scrub>()),
        post(path::ADMIN_RELOAD, Admin, handler(|call| Box::pin(reload::reload(call))))
            .without_lease()
            .doc(to("Reload the node's settings and certificates").gives::<operating::Reloaded>()),
        get(path::CLUSTER_STATUS, Observer, handler(|call| Box::pin(cluster::status(call))))
            .without_lease()
            .doc(to("Get the cluster's status").gives::<operating::ClusterStatus>()),
        post(path::CLUSTER_ADD, Admin, handler(|call| Box::pin(cluster::add(call))))
            .doc(to("Add a node").takes::<request::ClusterAdd>().gives::<Status>().fails(&[409])),
        post(path::CLUSTER_REMOVE, Admin, handler(|call| Box::pin(cluster::remove(call))))
            .doc(to("Remove a node").takes::<request::ClusterRemove>().gives::<Status>().fails(&[409])),
        post(path::CLUSTER_TRANSFER, Admin, handler(|call| Box::pin(cluster::transfer(call))))
            .doc(to("Transfer the leadership").may_take::<request::ClusterTransfer>().gives::<Status>().fails(&[409])),
    ]
}
