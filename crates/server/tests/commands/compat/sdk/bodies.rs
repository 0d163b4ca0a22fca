//! The request and response bodies: each is constructed and taken apart with all its fields, as a caller may do.

use std::fmt::Debug;

use insidb_client::{Code, request, response};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

fn text(text: &str) -> String {
    text.to_owned()
}

/// Checks that a body type has the common traits, and survives a JSON round trip.
fn body<T: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static>(body: T) {
    let json = serde_json::to_string(&body.clone()).unwrap();
    assert_eq!(serde_json::from_str::<T>(&json).unwrap(), body, "{json}");
}

fn has_default<T: Default + Eq>() -> T {
    T::default()
}

fn is_copy<T: Copy>(_: T) {}

pub(crate) fn check() {
    requests();
    responses();
    cluster();
}

fn requests() {
    body(request::Set { key: text("k"), value: text("v") });
    body(request::CompareAndSwap { key: text("k"), old_value: text("a"), new_value: text("b") });
    body(request::KeyOnly { key: text("k") });
    body(request::Bump { key: text("k"), value: text("1") });
    body(request::Alias { alias: text("a") });
    body(request::Iterate { prefix: Some(text("p")), offset: Some(1), limit: Some(2), after: Some(text("a")) });
    body(request::CreateKey { key_name: text("n"), expires_at: Some(text("2030-01-01T00:00:00Z")) });
    body(request::WhichKey { key: Some(text("k")), key_uuid: None });
    let limits = request::LimitsPatch {
        bytes_on_disk: Some(1),
        bytes_in_memory: Some(2),
        rate_per_second_data_limit: Some(3_i64),
    };
    is_copy(limits);
    body(limits);
    body(request::SetLimits { api_key: None, key_uuid: Some(text("u")), limits });
    let page = request::Entities { offset: 0, limit: Some(1) };
    is_copy(page);
    body(page);
    body(request::ClusterAdd { address: text("h:1") });
    body(request::ClusterRemove { node: text("n") });
    body(request::ClusterTransfer { node: Some(text("n")) });

    let request::Set { key, value } = has_default();
    let request::CompareAndSwap { key: _, old_value: _, new_value: _ } = has_default();
    let request::Iterate { prefix: None, offset: None, limit: None, after: None } = has_default() else { panic!() };
    let request::ClusterTransfer { node: None } = has_default() else { panic!() };
    assert_eq!((key, value), (String::new(), String::new()));
    has_default::<request::KeyOnly>();
    has_default::<request::Bump>();
    has_default::<request::Alias>();
    has_default::<request::CreateKey>();
    has_default::<request::WhichKey>();
    has_default::<request::LimitsPatch>();
    has_default::<request::SetLimits>();
    has_default::<request::Entities>();

    let request::Object(limits) = serde_json::from_str::<request::Object<request::LimitsPatch>>("{}").unwrap();
    assert_eq!(limits, request::LimitsPatch::default());
    #[derive(Deserialize)]
    struct Own {
        #[serde(default, deserialize_with = "request::present")]
        field: Option<u8>,
    }
    assert_eq!(serde_json::from_str::<Own>("{\"field\":1}").unwrap().field, Some(1));
    assert!(serde_json::from_str::<Own>("{\"field\":null}").is_err());
}

fn responses() {
    let usage = response::Usage { bytes_on_disk: 1, bytes_in_memory: 2 };
    let max_limits = response::MaxLimits {
        bytes_on_disk: Some(1),
        bytes_in_memory: Some(2),
        rate_per_second_data_limit: Some(3_u64),
    };
    is_copy(max_limits);
    has_default::<response::MaxLimits>();
    let limits = response::Limits { usage, max_limits };
    let entity = response::Entity {
        key_name: text("n"),
        key_uuid: text("u"),
        data_scope_uuid: text("s"),
        aliases: vec![text("a")],
        expires_at: None,
        usage: limits.clone(),
    };
    body(limits);
    body(response::OneEntity { entity: entity.clone() });
    body(response::Entities { entities: vec![entity] });
    body(response::Data { data: text("d") });
    body(response::Keys { data: vec![text("k")] });
    let [status, entity, node, leader, uptime] = ["ok", "n", "1", "1", "3s"].map(text);
    body(response::Ping { status, entity, node, leader, uptime });
    body(response::Alias { alias: text("a") });
    body(response::Aliases { aliases: vec![text("a")] });
    body(response::Status { status: text("ok") });
    body(response::CreatedKey { key_name: text("n"), key: text("k"), key_uuid: text("u") });
    body(response::Deleted { success: text("true") });
    let ops = response::Ops { op_vs: 0.5, op_cache: 0.0, op_system: 0.0 };
    is_copy(ops);
    body(ops);
    body(response::Problem {
        r#type: text("about:blank"),
        title: text("t"),
        status: 404,
        detail: text("d"),
        code: Code::KeyNotFound,
    });
}

fn cluster() {
    let member = |role| response::ClusterMember {
        role,
        incarnation: 0,
        generation: 0,
        term: Some(1),
        last_index: Some(2),
        applied_index: Some(3),
        state_hash: Some(text("h")),
        lag: Some(4),
        last_contact_ms: Some(5),
    };
    for role in [response::Role::Leader, response::Role::Voter, response::Role::Learner] {
        is_copy(role);
        let name = match role {
            response::Role::Leader => "\"leader\"",
            response::Role::Voter => "\"voter\"",
            response::Role::Learner => "\"learner\"",
        };
        assert_eq!(serde_json::to_string(&role).unwrap(), name);
        body(response::Cluster {
            node: text("1"),
            leader: Some(text("1")),
            cache_leader: None,
            cache_generation: 1,
            nodes: vec![response::ClusterNode {
                node: text("1"),
                address: text("h:1"),
                reachable: true,
                version: Some(text("0.1.0")),
                values: member(role),
                cache: Some(member(role)),
            }],
        });
    }
}
