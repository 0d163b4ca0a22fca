//! Checks that the texts and statuses of the error codes stay stable.

use insidb_client::Code;

/// Names every code, as a caller's exhaustive match does.
fn text_and_status(code: Code) -> (&'static str, u16) {
    match code {
        Code::MalformedBody => ("malformed_body", 400),
        Code::MalformedRequest => ("malformed_request", 400),
        Code::InvalidParameter => ("invalid_parameter", 400),
        Code::KeyEmpty => ("key_empty", 400),
        Code::KeyTooLarge => ("key_too_large", 400),
        Code::ValueTooLarge => ("value_too_large", 400),
        Code::DiskQuotaExceeded => ("disk_quota_exceeded", 400),
        Code::MemoryQuotaExceeded => ("memory_quota_exceeded", 400),
        Code::NotAnInteger => ("not_an_integer", 400),
        Code::SumOutOfRange => ("sum_out_of_range", 400),
        Code::TooManyAliases => ("too_many_aliases", 400),
        Code::AliasCannotCreate => ("alias_cannot_create", 400),
        Code::Unauthorized => ("unauthorized", 401),
        Code::Forbidden => ("forbidden", 403),
        Code::AddressForbidden => ("address_forbidden", 403),
        Code::KeyNotFound => ("key_not_found", 404),
        Code::ApiKeyNotFound => ("api_key_not_found", 404),
        Code::RouteNotFound => ("route_not_found", 404),
        Code::MethodNotAllowed => ("method_not_allowed", 405),
        Code::HeadTimeout => ("head_timeout", 408),
        Code::BodyTimeout => ("body_timeout", 408),
        Code::KeyExists => ("key_exists", 409),
        Code::ValueDiffers => ("value_differs", 409),
        Code::UrlTooLong => ("url_too_long", 414),
        Code::EncodedBody => ("encoded_body", 415),
        Code::RateLimited => ("rate_limited", 429),
        Code::AddressRateLimited => ("address_rate_limited", 429),
        Code::HeadersTooLarge => ("headers_too_large", 431),
        Code::Internal => ("internal", 500),
        Code::NoLeader => ("no_leader", 503),
        Code::NoQuorum => ("no_quorum", 503),
        Code::Overloaded => ("overloaded", 503),
        Code::DiskFull => ("disk_full", 503),
        Code::MemoryFull => ("memory_full", 503),
        Code::ClusterChangeRefused => ("cluster_change_refused", 409),
        Code::LeaderElsewhere => ("leader_elsewhere", 307),
        Code::OutcomeUnknown => ("outcome_unknown", 503),
    }
}

pub(crate) fn check() {
    for code in Code::ALL {
        assert_eq!((code.as_str(), code.status()), text_and_status(*code));
        assert_eq!(code.to_string(), code.as_str());
    }
    assert_eq!(Code::ALL.len(), 37);
    const TEXT: &str = Code::KeyNotFound.as_str();
    const STATUS: u16 = Code::KeyNotFound.status();
    assert_eq!((TEXT, STATUS), ("key_not_found", 404));
}
