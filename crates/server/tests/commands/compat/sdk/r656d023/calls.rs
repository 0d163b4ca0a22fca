//! Every call that 656d023 added, against a node.

use std::time::Duration;

use insidb_client::{
    ApiKey, Client, Error, account,
    activity::{Activity, Killed},
    operating, stats,
};

fn is_send<T: Send>(value: T) -> T {
    value
}

/// Makes every call.
pub(crate) async fn check(public: &str, private: &str, root_key: &str) -> Result<(), Error> {
    let client = |key: &str| Client::builder().url(public).admin_url(private).key(key).build().unwrap();
    let admin = client(root_key).admin();
    let made = admin.create_key("fourth tenant", None).await?;
    let (tenant, key) = (client(&made.key), || ApiKey::Uuid(made.key_uuid.clone()));

    let () = is_send(admin.set_connections(key(), 50_i64)).await?;
    let entity: account::Entity = is_send(admin.account(key())).await?;
    assert_eq!(entity.usage.max_limits.connections, Some(50));
    let alias: String = tenant.create_alias().await?;
    let entity: account::Entity = is_send(admin.account_by_alias(alias)).await?;
    assert_eq!(entity.key_uuid, made.key_uuid);

    let lock = tenant.values().lock("job", Duration::from_secs(60)).await?.unwrap();
    let () = is_send(lock.ends_within(Duration::from_secs(3_600))).await;

    let stats: stats::Stats = is_send(admin.stats_of(&made.key_uuid, 1_u32)).await?;
    assert_eq!(stats.tenants[0].key_uuid, made.key_uuid);
    let own: Activity = is_send(tenant.activity(10_usize)).await?;
    let seen: Activity = is_send(admin.activity(Some(made.key_uuid.as_str()), 10_usize)).await?;
    assert!(!own.commands.is_empty() && !seen.commands.is_empty());
    let killed: [Killed; 2] =
        [is_send(tenant.kill_connections(&[1_u64])).await?, is_send(admin.kill_connections(&[1_u64])).await?];
    assert_eq!(killed.map(|killed| (killed.killed, killed.nodes_answered)), [(0, 1); 2]);
    let endpoints: Vec<operating::Endpoints> = admin.cluster_status().await?.endpoints;
    assert_eq!(endpoints.len(), 1);
    Ok(())
}
