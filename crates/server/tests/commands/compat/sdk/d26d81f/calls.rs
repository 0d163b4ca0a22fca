//! Every call that d26d81f added, against a node without history.

use insidb_client::{
    ApiKey, Client, Error, Numbered, Store,
    access::Rights,
    account::LimitsPatch,
    history::{BeginRestore, HistoryStatus, Restore, Scrub, TenantHistory, WhichHistory},
    labels::{DeclareAlias, DeclareKey, Declared, Labels, SetLabel},
};

use crate::compat::sdk::shapes::{some, text};

fn is_send<T: Send>(value: T) -> T {
    value
}

/// Makes every call.
pub(crate) async fn check(public: &str, private: &str, root_key: &str) -> Result<(), Error> {
    let builder = || Client::builder().url(public).admin_url(private).tell_ignored_fields(|it: &str| panic!("{it}"));
    let admin = builder().key(root_key).build().unwrap().admin();
    let made = admin.create_key("fifth tenant", None).await?;
    let (id, key) = (|| made.key_uuid.clone(), || ApiKey::Uuid(made.key_uuid.clone()));
    let () = is_send(admin.require_upgraded()).await?;
    let () = is_send(admin.set_all_limits(key(), LimitsPatch::for_redis())).await?;
    let database: Store<Numbered> = builder().key(&made.key).build().unwrap().database(15_u8);
    is_send(database.set("k", "v")).await?;
    assert_eq!(database.number(), Some(15_u8));

    let (mut new, mut label, mut alias) = (DeclareKey::default(), SetLabel::default(), DeclareAlias::default());
    (new.label, new.key_name, new.secret_sha256, new.rights) = (text("a"), text("a"), "1".repeat(64), Rights::all());
    let declared: Declared = is_send(admin.declare_key(&new)).await?;
    let labels: Labels = is_send(admin.labels()).await?;
    assert!(declared.has_secret && labels.departed.is_empty());
    (label.key_uuid, label.label, label.key_name) = (id(), text("b"), text("b"));
    let () = is_send(admin.set_label(&label)).await?;
    assert_eq!(admin.account(key()).await?.label, some("b"));
    (alias.key_uuid, alias.name, alias.secret_sha256, alias.rights) =
        (id(), text("c"), Some("2".repeat(64)), Rights::all());
    let declared: Declared = is_send(admin.declare_alias(&alias)).await?;
    assert!(admin.rights(key()).await?.aliases[0].is_declared);
    let () = is_send(admin.delete_alias(declared.uuid)).await?;

    let (mut which, mut restore) = (WhichHistory::default(), BeginRestore::default());
    (which.key_uuid, restore.key_uuid, restore.at) = (id(), id(), text("now"));
    let history: Result<TenantHistory, Error> = is_send(admin.history(&which)).await;
    let begun: Result<Restore, Error> = is_send(admin.begin_restore(&restore)).await;
    let cancelled: Result<Restore, Error> = is_send(admin.cancel_restore(1_u64)).await;
    let errors = [history.unwrap_err(), begun.unwrap_err(), cancelled.unwrap_err()];
    assert_eq!(errors.map(|error| error.refusal().unwrap().status), [409, 409, 400]);
    let restores: Vec<Restore> = is_send(admin.restores()).await?;
    let status = admin.cluster_status().await?;
    assert!(restores.is_empty() && status.feature_level >= 8_u32);
    assert_eq!(status.history, None::<HistoryStatus>);
    let scrubs: [Scrub; 2] = [is_send(admin.begin_scrub()).await?, is_send(admin.scrub()).await?];
    assert!(scrubs.iter().all(|scrub| scrub.began.is_some()));
    Ok(())
}
