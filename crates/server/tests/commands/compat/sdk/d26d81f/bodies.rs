//! The bodies and paths that d26d81f added. The types may gain fields and variants. Their fields, JSON names and constructors
//! stay.

use api::{
    access, account,
    code::Reason,
    history::{self, HistoryEventKind as Event, RestoreKind as Kind, RestoreStage as Stage},
    labels, moves, operating, path,
};
use serde_json::json;

use crate::compat::sdk::shapes::{answer, parse, request, some, text};

pub(crate) fn check() {
    histories();
    declarations();
    added_fields();
    names();
}

#[rustfmt::skip]
fn histories() {
    let point = || request!(history::Point { position: 1_u64, time: text("t") });
    let window = || request!(history::Window { from: point(), to: point() });
    request!(history::HistoryStatus { window_ms: 1_u64, windows: vec![window()], lag_ms: 2_u64 });
    request!(history::WhichHistory { key_uuid: text("u"), since: some("1h") });
    let minute = request!(history::Minute { time: text("t"), writes: 1_u64, deletes: 2_u64 });
    let event = request!(history::HistoryEvent {
        kind: Event::Flush, time: text("t"), position_before: 1_u64, databases: Some(vec![2_u8]), keys: Some(3_u64)
    });
    request!(history::TenantHistory {
        key_uuid: text("u"), windows: vec![window()], minutes: vec![minute], events: vec![event], events_omitted: 1_u64,
        deleted_after: Some(point())
    });
    request!(history::BeginRestore { key_uuid: text("u"), at: text("now"), dry_run: Some(true) });
    assert_eq!(parse::<history::BeginRestore>(json!({"key_uuid": "u", "at": "now", "as": "n"})).r#as, some("n"));
    request!(history::WhichRestore { id: 1_u64 });
    let past = request!(history::RestoredPast { at: point(), keys: 1_u64, bytes: 2_u64, expired_keys: 3_u64 });
    let key = || request!(history::DifferingKey { database: 1_u8, key: text("k") });
    let keys = || request!(history::DifferingKeys { count: 1_u64, first: vec![key()] });
    let difference = request!(history::Difference { returning: keys(), changing: keys(), going: keys(), obstacle: some("o") });
    let restore = request!(history::Restore {
        id: 1_u64, kind: Kind::Copy, key_uuid: text("u"), new_key_uuid: some("n"), new_key: some("k"), began: text("t"),
        stage: Stage::Done, percent: 2_u8, past: Some(past), difference: Some(difference), undo_position: Some(3_u64),
        failure: some("f")
    });
    assert!(restore.stage.has_ended());
    request!(history::Restores { restores: vec![restore] });
    request!(history::Scrub { began: some("t"), done: vec![text("1")], missing: vec![text("2")], archived_until: some("t") });
}

#[rustfmt::skip]
fn declarations() {
    request!(labels::DeclareKey {
        label: text("l"), key_name: text("n"), secret_sha256: text("h"), expires_at: some("t"), rights: access::Rights::all(),
        limits: account::LimitsPatch::for_redis()
    });
    request!(labels::SetLabel { key_uuid: text("u"), label: text("l"), key_name: text("n") });
    request!(labels::DeclareAlias { key_uuid: text("u"), name: text("n"), secret_sha256: some("h"), rights: access::Rights::all() });
    request!(labels::WhichAlias { alias: text("a") });
    answer!(labels::Declared { uuid: text("u"), has_secret: true });
    answer!(labels::Labels { default_limits: account::MaxLimits::default(), departed: vec![text("l")] });
}

#[rustfmt::skip]
fn added_fields() {
    let numbers = account::DatabaseNumbers::try_from(vec![1_u8, 15]).unwrap();
    assert_eq!((json!(numbers), Vec::<u8>::from(numbers)), (json!([1, 15]), numbers.iter().collect()));
    request!(account::LimitsPatch {
        patience_ms: Some(1_i64), max_value_size: Some(2_i64), databases: Some(16_i64), cache_databases: Some(numbers)
    });
    let limits = request!(account::MaxLimits {
        patience_ms: Some(1_u64), max_value_size: Some(2_u64), databases: Some(16_u64), cache_databases: Some(numbers)
    });
    assert_eq!(limits.layout(), (16_u64, numbers));
    let (mut endpoints, mut status) = (operating::Endpoints::default(), moves::MoveStatus::default());
    (endpoints.certificate_hosts, endpoints.certificate_pem, status.last_takeover) = (vec![text("h")], some("p"), Some(1_u64));
    let (endpoints, status) = (json!(endpoints), json!(status));
    assert_eq!(json!([endpoints["certificate_hosts"], endpoints["certificate_pem"], status["last_takeover"]]), json!([["h"], "p", 1]));
}

#[rustfmt::skip]
fn names() {
    assert_eq!(json!([Event::Flush, Event::Delete, Event::Restore, Event::Arrival]), json!(["flush", "delete", "restore", "arrival"]));
    assert_eq!(json!([Kind::DryRun, Kind::Copy, Kind::InPlace]), json!(["dry_run", "copy", "in_place"]));
    assert_eq!(
        json!([Stage::Waiting, Stage::Reading, Stage::Copying, Stage::Switching, Stage::Switched, Stage::Done, Stage::Failed, Stage::Cancelled]),
        json!(["waiting", "reading", "copying", "switching", "switched", "done", "failed", "cancelled"])
    );
    assert_eq!(json!(moves::MoveStep::Follow), "follow");
    let reasons = [Reason::RequestTooLarge, Reason::RestoreRefused].map(|reason| (reason.as_str(), reason.status()));
    assert_eq!(reasons, [("request_too_large", 400), ("restore_refused", 409)]);
    for (path, text) in [
        (path::DATABASES, "/databases"), (path::ADMIN_DECLARE, "/admin/api/declare"), (path::ADMIN_LABEL, "/admin/api/label"),
        (path::ADMIN_LABELS, "/admin/insight/labels"), (path::ADMIN_ALIAS_DECLARE, "/admin/alias/declare"),
        (path::ADMIN_ALIAS_DELETE, "/admin/alias/delete"), (path::ADMIN_USAGE, "/admin/metrics/usage"),
        (path::HISTORY, "/admin/history"), (path::HISTORY_RESTORE, "/admin/history/restore"),
        (path::HISTORY_RESTORES, "/admin/history/restores"), (path::HISTORY_CANCEL, "/admin/history/cancel"),
        (path::CLUSTER_SCRUB, "/admin/cluster/scrub"),
    ] {
        assert_eq!(path, text);
    }
}
