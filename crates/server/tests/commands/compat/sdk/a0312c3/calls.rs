//! Every call that a0312c3 added, against a node.

use std::time::Duration;

use insidb_client::{
    Admin, Answer, ApiKey, Backup, Batch, BatchWrite, Client, Entry, Error, Keyspace, Lock, Outcome, Store, Unmet,
    Value, Values, WriteOptions,
    access::{self, Rights, Role},
    account::{self, CacheWhenFull},
    operating, request,
};

type Result<T = ()> = std::result::Result<T, Error>;

const HOUR: Duration = Duration::from_secs(3_600);

fn is_value<T: Clone + std::fmt::Debug + Eq + Send + Sync + 'static>(_: &T) {}

fn is_send<T: Send>(value: T) -> T {
    value
}

fn client(public: &str, private: &str, key: &str) -> Client {
    let builder = Client::builder().url(public).admin_url(private).key(key);
    let builder = builder.wait_for_rate_limit(Duration::from_secs(30), |_: Duration| {});
    builder.tell_ignored_fields(|fields: &str| panic!("the node ignored {fields}")).build().unwrap()
}

/// Makes every call, on a node that has no operator and no backup yet.
pub(crate) async fn check(public: &str, private: &str, root_key: &str) -> Result {
    let admin = client(public, private, root_key).admin();
    let made = admin.create_key("second tenant", None).await?;
    let key = ApiKey::Uuid(made.key_uuid);
    let fast = request::LimitsPatch { rate_per_second_data_limit: Some(100_000), ..request::LimitsPatch::default() };
    admin.set_limits(key.clone(), fast).await?;
    let tenant = client(public, private, &made.key);
    is_send(single_writes(&tenant.values())).await?;
    is_send(single_writes(&tenant.cache())).await?;
    is_send(many_keys(&tenant.values())).await?;
    is_send(locks(&tenant.values())).await?;
    is_send(account(&tenant, &admin, key)).await?;
    is_send(operate(&admin)).await
}

async fn single_writes<S: Keyspace>(store: &Store<S>) -> Result {
    assert!(format!("{store:?}").starts_with("Store") && ["", "/cache"].contains(&S::ALL_KEYS_PATH));
    let options = WriteOptions::new;
    is_value(&(WriteOptions::default(), Value::Text(String::new()), Value::Bytes(Vec::new())));
    let set: Answer<bool> = store.set_with("a", "1", options().ttl(HOUR)).await?;
    assert!(set.value && !store.setnx_with("a", "2".to_owned(), options()).await?.value);
    assert!(store.cas_with("a", "1", vec![0xff_u8], options().keep_ttl()).await?.value);
    let bytes: Answer<Option<Vec<u8>>> = store.get_bytes("a").await?;
    assert_eq!(bytes.value, Some(vec![0xff]));
    let entry: Entry = store.entry("a").await?.value.unwrap();
    is_value(&entry);
    assert_eq!(entry.text(), None);
    let Entry { key, value, revision, ttl, .. } = entry;
    assert!(key == "a" && ttl.is_some_and(|ttl| ttl <= HOUR));
    assert!(store.touch("a", None, options().if_revision(revision)).await?.value);
    assert!(store.delete_with("a", options().if_value(value.as_slice())).await?.value);
    Ok(())
}

async fn many_keys(store: &Store<Values>) -> Result {
    let options = WriteOptions::new;
    let batch = Batch::new()
        .set("m/a", "1", options())
        .setnx("m/b", "2", options())
        .delete("m/c", options())
        .touch("m/a", Some(HOUR), options())
        .check("m/b", options().if_value("2"))
        .bump("m/b", 3, options());
    let outcomes: Vec<Outcome> = store.batch(&batch).await?.value.unwrap();
    let Outcome { revision, sum, .. } = outcomes[5];
    assert_eq!((revision.is_some(), sum), (true, Some(5_i64)));
    let Unmet { write, .. } = store.batch(&batch).await?.value.unwrap_err();
    assert_eq!(write, 1_usize);
    assert_eq!(Batch::default().write(BatchWrite::default()), [BatchWrite::default()].into_iter().collect());
    let sum: Answer<Option<i64>> = store.bump_with("m/b", 1, options().if_value("5")).await?;
    assert_eq!(sum.value, Some(6));

    let found: Vec<Option<Entry>> = store.get_many(&["m/b", "m/c"]).await?.value;
    assert_eq!((found[0].as_ref().and_then(Entry::text), &found[1]), (Some("6"), &None));
    let page = request::Iterate { prefix: Some("m/".to_owned()), limit: Some(1), ..request::Iterate::default() };
    let (entries, next): (Vec<Entry>, Option<String>) = store.entries(&page).await?.value;
    assert_eq!((entries.len(), next.as_deref()), (1, Some("m/a")));
    assert_eq!(store.clear("m/").await?, 2_u64);
    Ok(())
}

async fn locks(store: &Store<Values>) -> Result {
    let lock: Lock = store.lock("lock", HOUR).await?.unwrap();
    assert!(lock.is_held() && store.wait_for_lock("lock", HOUR, Duration::ZERO).await?.is_none());
    assert!(tokio::time::timeout(Duration::ZERO, lock.lost()).await.is_err());
    assert!(lock.release().await?);
    Ok(())
}

async fn account(tenant: &Client, admin: &Admin, key: ApiKey) -> Result {
    admin.set_cache_when_full(key.clone(), CacheWhenFull::Evict).await?;
    let limits: account::Limits = tenant.all_limits().await?;
    assert_eq!(limits.max_limits.cache_when_full, Some(CacheWhenFull::Evict));
    assert_eq!(admin.all_limits(key.clone()).await?, limits);

    let granted: access::GrantedAlias = tenant.grant_alias(&Rights::default().read("a/").write("b/")).await?;
    admin.set_rights(key.clone(), Rights::read_only()).await?;
    let rights: access::KeyRights = tenant.rights().await?;
    assert_eq!((&rights.rights, &rights.aliases[0].alias_uuid), (&Rights::read_only(), &granted.alias_uuid));
    assert_eq!(admin.rights(key.clone()).await?, rights);
    let rotated: access::Rotated = admin.rotate_key(key, HOUR, true).await?;
    assert!(rotated.former_expires_at.is_some() && rotated.aliases.is_empty());
    Ok(())
}

async fn operate(admin: &Admin) -> Result {
    let created: access::CreatedOperator = admin.create_operator("ada", Role::Observer, None).await?;
    assert_eq!(admin.operators().await?, [created.operator]);
    admin.delete_operator("ada").await?;
    let status: operating::ClusterStatus = admin.cluster_status().await?;
    assert_eq!(status.last_backup, None);
    let reloaded: operating::Reloaded = admin.reload().await?;
    assert_eq!(reloaded.node, status.cluster.node);
    let (mut backup, mut bytes): (Backup, usize) = (admin.backup().await?, 0);
    while let Some(piece) = backup.piece().await? {
        bytes += piece.len();
    }
    assert!(bytes > 0);
    Ok(())
}
