//! What the SDK and the `api` crate of commit 8da595f added to those of d26d81f.

use insidb_client::{
    Client, Error,
    findings::{Finding, SERIOUS, WARNING},
    labels::{DeclareAlias, Precheck, Prechecked},
    limits::{Limit, LimitsPatch, SWITCH, UNBOUNDED},
};
use serde_json::json;

use super::shapes::{parse, request, some};

#[rustfmt::skip]
pub(super) fn check_bodies() {
    let mut limits = request!(LimitsPatch { scripts: Some(false) });
    request!(Precheck {
        key_uuid: some("u"), label: some("l"), alias_name: some("a"), secret_sha256: some("s"), limits: Some(limits)
    });
    request!(Prechecked { is_secret_used: true, alias_uuid: some("u") });
    assert_eq!(DeclareAlias::default().alias_uuid, None::<String>);
    assert_eq!(api::path::ADMIN_PRECHECK, "/admin/insight/precheck");

    limits.set(Limit::Connections, Some(2_u64));
    assert_eq!((limits.connections, limits.get(Limit::Scripts)), (Some(2), Some(1_u64)));
    let spec = Limit::Scripts.spec();
    assert_eq!((spec.field, spec.option, spec.unit, spec.level), ("scripts", "scripts", SWITCH, 9_u32));
    assert!(spec.is_optional && !spec.help.is_empty() && Limit::Connections.spec().range == UNBOUNDED);
    assert!(Limit::ALL.contains(&Limit::Scripts) && Limit::Scripts.is_set_by(1_u64));

    let found = Finding::NodeLagging.saying("m").at(&"n");
    assert_eq!((found.name.as_str(), found.severity.as_str()), ("node_lagging", WARNING));
    assert!(Finding::NAMES.contains(&"node_lagging") && !found.consequence.is_empty() && !found.remedy.is_empty());
    assert_eq!(found.error_if(true).severity, SERIOUS);
}

fn is_send<T: Send>(value: T) -> T {
    value
}

pub(super) async fn check_calls(public: &str, private: &str, root_key: &str) -> Result<(), Error> {
    let admin = Client::builder().url(public).admin_url(private).key(root_key).build().unwrap().admin();
    let () = is_send(admin.require_level(9_u32)).await?;
    let () = is_send(admin.require_limits(&LimitsPatch::for_redis())).await?;
    let step = request!(Precheck { secret_sha256: Some("9".repeat(64)) });
    let checked: Prechecked = is_send(admin.precheck(&step)).await?;
    assert!(!checked.is_secret_used);
    Ok(())
}
