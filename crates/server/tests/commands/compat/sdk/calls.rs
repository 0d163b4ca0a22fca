//! Every call of the SDK, against a node.

use std::time::Duration;

use insidb_client::{
    Admin, Answer, ApiKey, Builder, Cache, Client, Code, Cursor, Error, Keyspace, Store, Values, request, response,
};

type Result<T = ()> = std::result::Result<T, Error>;

fn is_shared<T: Clone + Send + Sync + 'static>(_: &T) {}

fn client(public: &str, private: &str, key: &str) -> Client {
    let builder: Builder = Client::builder()
        .url(public)
        .urls([public])
        .admin_url(private.to_owned())
        .admin_urls(vec![private.to_owned()])
        .key(key)
        .timeout(Duration::from_secs(15))
        .connect_timeout(Duration::from_secs(3))
        .tries_max(4)
        .retry_wait_max(Duration::from_secs(5))
        .answer_bytes_max(1 << 20);
    is_shared(&builder);
    assert!(Builder::default().ca_certificate("no certificate").url("https://localhost").build().is_err());
    builder.build().unwrap()
}

/// Calls everything on a node of its own.
pub(crate) async fn check(public: &str, private: &str, root_key: &str) -> Result {
    let root = client(public, private, root_key);
    is_shared(&root);
    let admin: Admin = root.admin();
    is_shared(&admin);
    let made: response::CreatedKey = admin.create_key("tenant", Some("2199-01-01T00:00:00Z".to_owned())).await?;
    let fast = request::LimitsPatch { rate_per_second_data_limit: Some(100_000), ..request::LimitsPatch::default() };
    admin.set_limits(ApiKey::Uuid(made.key_uuid.clone()), fast).await?;
    let tenant = client(public, private, &made.key);
    store(&tenant.values()).await?;
    store(&tenant.cache()).await?;
    bump(&tenant.values()).await?;
    own_key(&tenant, &admin).await?;
    keys(&admin, &made).await?;
    node(&admin).await
}

async fn store<S: Keyspace>(store: &Store<S>) -> Result {
    is_shared(&store.clone());
    assert!(["/vs", "/cache"].contains(&S::PATH));
    let set: Answer<()> = store.set("a", "1").await?;
    assert!(set.revision.is_some());
    let got: Answer<Option<String>> = store.get("a").await?;
    assert_eq!((got.value.as_deref(), got.revision), (Some("1"), set.revision));
    assert_eq!(store.get("absent").await?.value, None);
    assert!(store.clone().stale().get("a").await?.staleness.is_some());
    assert!(store.setnx("b", "1").await?.value);
    assert!(!store.setnx("b", "2").await?.value);
    assert!(store.cas("b", "1", "2").await?.value);
    assert!(!store.cas("b", "1", "3").await?.value);
    let page = request::Iterate { prefix: Some("b".to_owned()), ..request::Iterate::default() };
    assert_eq!(store.iterate(&page).await?.value, ["b"]);
    store.set("bb", "").await?;
    let mut keys: Cursor<S> = store.keys("b").after("b").page_keys(1);
    assert_eq!((keys.next().await?, keys.next().await?), (Some("bb".to_owned()), None));
    assert_eq!(store.keys("b").next_page().await?, ["b", "bb"]);
    store.delete("bb").await?;
    Ok(())
}

async fn bump(values: &Store<Values>) -> Result {
    let sum: Answer<i64> = values.bump("counter", 5).await?;
    assert_eq!((sum.value, values.bump("counter", -2).await?.value), (5, 3));
    let refused = values.bump("a", i64::MAX).await.unwrap_err();
    assert_eq!(refused.code(), Some(Code::SumOutOfRange));
    Ok(())
}

async fn own_key(tenant: &Client, admin: &Admin) -> Result {
    let pong: response::Ping = tenant.ping().await?;
    assert_eq!((pong.status.as_str(), pong.entity.as_str()), ("ok", "tenant"));
    let limits: response::Limits = tenant.limits().await?;
    assert!(limits.usage.bytes_on_disk > 0);
    let alias: String = tenant.create_alias().await?;
    let ids: Vec<String> = tenant.aliases().await?;
    assert_eq!(admin.entity_by_alias(alias.as_str()).await?.aliases, ids);
    tenant.delete_alias(alias).await?;
    assert!(tenant.aliases().await?.is_empty());
    Ok(())
}

async fn keys(admin: &Admin, made: &response::CreatedKey) -> Result {
    let by_uuid = || ApiKey::Uuid(made.key_uuid.clone());
    let patch = request::LimitsPatch { bytes_on_disk: Some(12_345), ..request::LimitsPatch::default() };
    admin.set_limits(by_uuid(), patch).await?;
    let limits: response::Limits = admin.limits(ApiKey::Text(made.key.clone())).await?;
    assert_eq!(limits.max_limits.bytes_on_disk, Some(12_345));
    let entity: response::Entity = admin.entity(by_uuid()).await?;
    let all: Vec<response::Entity> = admin.entities(0, Some(1000)).await?;
    assert!(all.contains(&entity) && entity.usage == limits);
    admin.delete_key(by_uuid()).await?;
    assert_eq!(admin.entity(by_uuid()).await.unwrap_err().code(), Some(Code::ApiKeyNotFound));
    Ok(())
}

async fn node(admin: &Admin) -> Result {
    admin.live().await?;
    assert!(admin.is_ready().await?);
    assert!(admin.metrics().await?.contains("# TYPE "));
    let _: response::Ops = admin.ops().await?;
    let cluster: response::Cluster = admin.cluster().await?;
    assert_eq!(cluster.nodes.len(), 1);
    // On a single node these calls are refused or have no effect.
    assert!(admin.add_node("").await.unwrap_err().refusal().is_some());
    assert!(admin.remove_node("none").await.unwrap_err().refusal().is_some());
    let transferred = admin.transfer_leadership(Some(cluster.node)).await;
    assert!(transferred.as_ref().err().is_none_or(|error| error.refusal().is_some()));
    Ok(())
}

/// The stores are types that a caller's own generic code can name.
pub(crate) fn check_names() {
    fn path<S: Keyspace + std::fmt::Debug>() -> &'static str {
        S::PATH
    }
    assert_eq!((path::<Values>(), path::<Cache>()), ("/vs", "/cache"));
}

#[test]
fn a_builder_may_be_taken_into_catch_unwind() {
    let builder = Client::builder().url("http://127.0.0.1:1");
    assert!(std::panic::catch_unwind(|| builder.clone().build().is_ok()).unwrap());
    assert!(std::panic::catch_unwind(move || builder.build().is_ok()).unwrap());
}
