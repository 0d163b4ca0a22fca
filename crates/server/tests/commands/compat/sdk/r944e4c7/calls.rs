//! Every call that 944e4c7 added, against a node.

use std::{fmt::Debug, sync::Arc, time::Duration};

use insidb_client::{
    Admin, Answer, ApiKey, Cache, Change, ChangeKind, Client, ConfigError, Error, Keyspace, Mirror, MirrorEntry,
    MirrorView, Reply, Store, Values, Watch, WatchEvent, WatchOptions, WriteOptions,
    access::{self, Rights},
    account, many,
    moves::{Move, MoveStatus},
    operating, request, stats,
};

type Result<T = ()> = std::result::Result<T, Error>;

const HOUR: Duration = Duration::from_secs(3_600);

fn is_value<T: Clone + Debug + Eq + Send + Sync + 'static>(_: &T) {}

fn is_shared<T: Debug + Send + Sync + 'static>(_: &T) {}

fn is_send<T: Send>(value: T) -> T {
    value
}

fn client(public: &str, private: &str, key: &str) -> Client {
    Client::builder().url(public).admin_url(private).key(key).build().unwrap()
}

/// Makes every call.
pub(crate) async fn check(public: &str, private: &str, root_key: &str) -> Result {
    is_value(&Error::from(ConfigError::NoUrl));
    assert_eq!((Values::DATABASE, Cache::DATABASE), (0_u8, 1_u8));
    let admin = client(public, private, root_key).admin();
    let once = client(public, private, root_key).admin().idempotency_key("the third tenant");
    let made = once.create_key("third tenant", None).await?;
    assert_eq!(once.create_key("third tenant", None).await?.key, made.key);
    let key = ApiKey::Uuid(made.key_uuid.clone());
    let fast = request::LimitsPatch { rate_per_second_data_limit: Some(100_000), ..request::LimitsPatch::default() };
    admin.set_limits(key.clone(), fast).await?;
    let tenant = client(public, private, &made.key);
    is_send(data(&tenant.values())).await?;
    is_send(data(&tenant.cache())).await?;
    is_send(account(&tenant, &admin, key, &made.key_uuid)).await
}

async fn data<S: Keyspace>(store: &Store<S>) -> Result {
    commands(store).await?;
    watch(store).await?;
    mirror(store).await
}

async fn commands<S: Keyspace>(store: &Store<S>) -> Result {
    let replies: Vec<Reply> = store.pipeline([vec!["SADD", "c/set", "a"], vec!["GET", "c/set"]]).await?;
    is_value(&replies);
    assert!(matches!(&replies[..], [Reply::Integer(1), Reply::Error(error)] if error.starts_with("WRONGTYPE")));
    let replies: Vec<Reply> = store.transaction([["SMEMBERS", "c/set"], ["GET", "absent"]]).await?;
    assert_eq!(replies, [Reply::Array(vec![Reply::Bytes(b"a".to_vec())]), Reply::Null]);

    let (used, quota): (u64, Option<u64>) = store.usage().await?;
    assert!(used == 6 && quota.is_some());
    let mut all = many::Iterate::default();
    all.types = Some("all".to_owned());
    let page: Answer<many::Page> = store.page(all).await?;
    assert_eq!(page.value.entries[0].kind.as_deref(), Some("set"));
    Ok(())
}

/// The next change. Each write here is a batch of its own.
async fn next_change(watch: &mut Watch) -> Result<Change> {
    loop {
        match watch.next().await? {
            WatchEvent::Changes { mut changes, revision, .. } => {
                assert_eq!((changes.len(), changes[0].revision), (1, revision));
                return Ok(changes.remove(0));
            }
            WatchEvent::Alive { revision: 0.., .. } => {}
            WatchEvent::Disconnected(error) => return Err(error),
            WatchEvent::Reset => panic!("the watch was reset"),
            other => panic!("{other:?}"),
        }
    }
}

async fn watch<S: Keyspace>(store: &Store<S>) -> Result {
    let options: WatchOptions = WatchOptions::new();
    assert_eq!(options, WatchOptions::default());
    let mut watch: Watch = store.watch("c/", options.snapshot().all_types().silence_max(HOUR)).await?;
    is_shared(&watch);
    let event = watch.next().await?;
    is_value(&event);
    let WatchEvent::Snapshot { entries, revision, .. } = event else { panic!("{event:?}") };
    assert_eq!(entries[0].collection, Some(("set".to_owned(), 1_u64)));

    store.set_with("c/a", "1", WriteOptions::new()).await?;
    store.touch("c/a", Some(HOUR), WriteOptions::new()).await?;
    store.delete_with("c/a", WriteOptions::new()).await?;
    let set = next_change(&mut watch).await?;
    assert_eq!((set.key_text(), set.text()), (Some("c/a"), Some("1")));
    let Change { kind, key, value, ttl, reason, .. } = set;
    assert_eq!((kind, key, value), (ChangeKind::Set, b"c/a".to_vec(), Some(b"1".to_vec())));
    assert_eq!((ttl, reason), (None::<Duration>, None::<String>));

    let mut resumed = store.watch("c/a", options.exact().after(revision).without_values()).await?;
    for (kind, name) in [(ChangeKind::Set, "set"), (ChangeKind::Touch, "touch"), (ChangeKind::Delete, "delete")] {
        let change = next_change(&mut resumed).await?;
        assert_eq!((change.kind, kind.as_str(), change.value), (kind, name, None));
    }
    Ok(())
}

async fn mirror<S: Keyspace>(store: &Store<S>) -> Result {
    let mut mirror: Mirror = store.mirror("m/").await?;
    is_shared(&(mirror.clone(), MirrorView::default()));
    assert!(mirror.is_connected() && mirror.view().iter().len() == 0);
    store.set_with("m/a", "1", WriteOptions::new()).await?;
    let view: MirrorView = mirror.changed().await?;
    let entry: MirrorEntry = mirror.get("m/a").unwrap();
    is_value(&entry);
    assert_eq!((entry.text(), view.get(b"m/a")), (Some("1"), Some(&entry)));
    assert_eq!(view.iter().collect::<Vec<_>>(), [(&b"m/a"[..], &entry)]);
    let MirrorEntry { value, revision, .. } = entry;
    assert_eq!((value, revision), (Arc::<[u8]>::from(&b"1"[..]), view.revision()));
    Ok(())
}

async fn account(tenant: &Client, admin: &Admin, key: ApiKey, uuid: &str) -> Result {
    let _: access::GrantedAlias = tenant.grant_named_alias("worker", &Rights::all()).await?;
    assert_eq!(tenant.rights().await?.aliases[0].name.as_deref(), Some("worker"));
    admin.set_key_expiry(key.clone(), Some("2199-12-31T00:00:00Z".to_owned())).await?;
    let accounts: Vec<account::Entity> = admin.accounts(0, Some(100)).await?;
    let own = accounts.iter().find(|account| account.key_uuid == uuid).unwrap();
    assert!(own.expires_at.is_some() && own.move_state.is_none());
    let status: MoveStatus = admin.step_move(key, Move::default()).await?;
    assert_eq!((status.key_uuid.as_deref(), status.keys), (Some(uuid), 2));

    let own: stats::OwnStats = tenant.stats(5).await?;
    assert!(own.tenant.total.requests > 0);
    let all: stats::Stats = admin.stats(5, 100).await?;
    assert!(all.tenants.iter().any(|tenant| tenant.key_uuid == uuid));
    let status = admin.cluster_status().await?;
    let (health, _): (Vec<operating::NodeHealth>, Vec<operating::Attention>) = (status.health, status.attention);
    assert_eq!(health[0].node, status.cluster.node);
    Ok(())
}
