//! The stable code and the one-line message of each error.

use api::code::Code;
use service::ledger::Resource;
use state::{ids::Store, kv, moves::Absence, outcome::Rejection};

use super::{ConnectionRefusal, Described, Error};

impl Error {
    /// The code and the text of this error.
    pub(crate) fn describe(&self) -> Described {
        match self {
            Self::Connection(refusal) => describe_connection(*refusal),
            Self::MalformedBody(text) => Described::new(Code::MalformedBody, text.clone()),
            Self::Invalid(text) => Described::new(Code::InvalidParameter, text.clone()),
            Self::Bound(kv::Invalid::EmptyKey) => Described::new(Code::KeyEmpty, "Key is empty"),
            Self::Bound(kv::Invalid::KeyTooLarge) => Described::new(Code::KeyTooLarge, "Key is too large"),
            Self::Bound(kv::Invalid::ValueTooLarge) => Described::new(Code::ValueTooLarge, "Value is too large"),
            Self::AliasCannotCreate => {
                Described::new(Code::AliasCannotCreate, "Cannot create an alias from an alias key")
            }
            Self::AliasNotFound => Described::new(Code::ApiKeyNotFound, "Alias not found"),
            Self::Unauthorized(why) => Described::new(Code::Unauthorized, *why),
            Self::Forbidden(why) => Described::new(Code::Forbidden, *why),
            Self::RouteNotFound(text) => Described::new(Code::RouteNotFound, text.clone()),
            Self::MethodNotAllowed(allowed) => {
                Described::new(Code::MethodNotAllowed, format!("This route takes {allowed}"))
            }
            Self::MethodUnknown => Described::new(Code::MethodNotAllowed, "There is no such method in HTTP"),
            Self::BodyTimeout => Described::new(Code::BodyTimeout, "The body did not arrive in time"),
            Self::EncodedBody => Described::new(Code::EncodedBody, "Send the body without a Content-Encoding"),
            Self::Draining => Described::new(Code::Overloaded, "The node is about to stop; use another node"),
            Self::Panicked => internal(),
            Self::AnswerTooLarge => {
                Described::new(Code::AnswerTooLarge, "The values are over 16 MiB together: ask for fewer keys")
            }
            Self::PreconditionFailed => {
                Described::new(Code::PreconditionFailed, "The key is not what If-Match or If-None-Match asks for")
            }
            Self::CommandForbidden(error) => Described::new(Code::Forbidden, error.clone()),
            Self::Command(error) => Described::new(Code::CommandFailed, error.clone()),
            Self::MoveConflict(why) => Described::new(Code::MoveConflict, why.clone()),
            Self::RestoreRefused(why) => Described::new(Code::RestoreRefused, why.clone()),
            Self::NotText => Described::new(
                Code::NotText,
                "The value is not text: get it with GET /vs/raw or /cache/raw, or in base64 with POST /vs/get and `keys`",
            ),
            Self::TooManyWatches(watches_max) => Described::new(
                Code::TooManyWatches,
                format!("This API key has {watches_max} open watches on this node: close one, or raise watches_max"),
            ),
            Self::OfWrite(_, error) => error.describe(),
            Self::Service(error) => describe_service(error),
        }
    }
}

fn describe_connection(refusal: ConnectionRefusal) -> Described {
    match refusal {
        ConnectionRefusal::NotHttp => Described::new(Code::MalformedRequest, "This is not a valid HTTP/1.1 request"),
        ConnectionRefusal::Host => Described::new(Code::MalformedRequest, "Send the Host header, and send it once"),
        ConnectionRefusal::UrlTooLong => Described::new(
            Code::UrlTooLong,
            "The URL is over 65534 bytes; send the key in the body of POST /vs/get or /cache/get",
        ),
        ConnectionRefusal::HeadersTooLarge => Described::new(Code::HeadersTooLarge, "The headers are too large"),
        ConnectionRefusal::HeadTooSlow => Described::new(Code::HeadTimeout, "The request did not arrive in time"),
        ConnectionRefusal::TooManyConnections => too_many_connections(),
    }
}

fn describe_service(error: &service::Error) -> Described {
    match error {
        service::Error::Refused { rejection, store, .. } => describe_rejection(rejection, *store),
        service::Error::Unauthorized => {
            Described::new(Code::Unauthorized, "The API key is unknown, deleted or expired")
        }
        service::Error::AddressForbidden => {
            Described::new(Code::AddressForbidden, "This address may not use this node (see permitted_ips)")
        }
        service::Error::AddressUnnamed => Described::new(
            Code::AddressForbidden,
            "The proxy names no client address in X-Forwarded-For, and only some may use this node (see permitted_ips)",
        ),
        service::Error::RateLimited(_) => Described::new(Code::RateLimited, "Rate limit exceeded"),
        service::Error::AddressRateLimited(_) => {
            Described::new(Code::AddressRateLimited, "Rate limit of this address exceeded")
        }
        service::Error::NotPermitted => {
            Described::new(Code::Forbidden, "The rights of this API key do not cover that key or prefix")
        }
        service::Error::KeyNotFound => Described::new(Code::KeyNotFound, "Key not found"),
        service::Error::ApiKeyNotFound => Described::new(Code::ApiKeyNotFound, "API key not found"),
        service::Error::ApiKeyGone => Described::new(Code::Unauthorized, "The API key has been deleted"),
        service::Error::NotAnInteger => Described::new(Code::NotAnInteger, "Field `value` must be an integer as text"),
        service::Error::ClusterChangeRefused(reason) => Described::new(Code::ClusterChangeRefused, reason.clone()),
        service::Error::Redirect(_) => Described::new(
            Code::LeaderElsewhere,
            "Another node is the leader; nothing was done, send the write to the URL in Location",
        ),
        service::Error::NoLeader => {
            Described::new(Code::NoLeader, "No leader is known; nothing was done, try again shortly")
        }
        service::Error::NoQuorum => {
            Described::new(Code::NoQuorum, "The leader cannot reach a majority; nothing was done, try again shortly")
        }
        service::Error::Overloaded => overloaded(),
        service::Error::Exhausted(Resource::Connections) => too_many_connections(),
        service::Error::Exhausted(resource) => Described::new(
            Code::Overloaded,
            format!("{OVERLOADED}. The node, or this API key's share of it, has reached {}", resource.limit()),
        ),
        service::Error::TooLarge(text) => {
            let (first, rest) = text.split_at(1);
            Described::new(Code::RequestTooLarge, first.to_uppercase() + rest)
        }
        service::Error::ConnectionLimit(max) => Described::new(
            Code::Overloaded,
            format!("This API key may have {max} connections on each node; close one, or have its limit raised"),
        ),
        service::Error::Fenced => Described::new(
            Code::Overloaded,
            "The API key or its limits are being changed; nothing was done, try again shortly",
        ),
        // Clients of all releases try their next URL after this code.
        service::Error::Absent(Absence::Arriving) => Described::new(
            Code::NoLeader,
            "The API key is moving to this cluster, which does not serve it yet; nothing was done, use its present cluster",
        ),
        service::Error::Absent(Absence::Frozen) => Described::new(
            Code::Overloaded,
            "The API key is being handed over to another cluster; nothing was done, try again shortly. The new tenant of a restore gets this too, until it has its data",
        ),
        service::Error::Absent(Absence::Moved(urls)) => Described::new(
            Code::Moved,
            format!("The API key has moved to another cluster; nothing was done, use {}", urls.join(",")),
        ),
        service::Error::DiskFull => Described::new(
            Code::DiskFull,
            "The disk of the node is full; nothing was done, and reads go on, in a cluster perhaps through another node",
        ),
        service::Error::MemoryFull => {
            Described::new(Code::MemoryFull, "The node's cache memory is full; nothing was done, and reads go on")
        }
        service::Error::UpgradeUnfinished(laggard) => Described::new(
            Code::UpgradeUnfinished,
            format!("{laggard}; nothing was done, try again when every node runs this release"),
        ),
        service::Error::OutcomeUnknown => Described::new(
            Code::OutcomeUnknown,
            "The outcome is unknown: the write may or may not have been done; read before writing again",
        ),
        service::Error::Internal(_) => internal(),
    }
}

fn describe_rejection(rejection: &Rejection, store: Store) -> Described {
    match rejection {
        Rejection::KeyExists => Described::new(Code::KeyExists, "Key already exists"),
        Rejection::ValueDiffers => Described::new(Code::ValueDiffers, "The stored value differs, or the key is absent"),
        Rejection::QuotaExceeded { .. } => match store {
            Store::Values => Described::new(Code::DiskQuotaExceeded, "Disk usage limit exceeded"),
            Store::Cache => Described::new(Code::MemoryQuotaExceeded, "Memory usage limit exceeded"),
        },
        Rejection::NotAnInteger => Described::new(Code::NotAnInteger, "The stored value is not an integer"),
        Rejection::SumOutOfRange => {
            Described::new(Code::SumOutOfRange, "The sum is above the range of a 64-bit integer")
        }
        Rejection::ScopeGone | Rejection::KeyGone => Described::new(Code::Unauthorized, "The API key has been deleted"),
        Rejection::NoSuchKey => Described::new(Code::ApiKeyNotFound, "API key not found"),
        Rejection::NotItsAlias => {
            Described::new(Code::Forbidden, "Forbidden: you can only delete aliases belonging to the authenticated key")
        }
        Rejection::TooManyAliases => {
            Described::new(Code::TooManyAliases, format!("Alias limit of {} reached", state::bounds::ALIASES_MAX))
        }
        Rejection::RevisionDiffers => {
            Described::new(Code::RevisionDiffers, "The key was last written at another revision")
        }
        Rejection::KeyAbsent => Described::new(Code::KeyNotFound, "Key not found"),
        Rejection::RequestReused => {
            Described::new(Code::IdempotencyKeyReused, "This Idempotency-Key was sent with another request")
        }
        Rejection::NameInUse => Described::new(Code::InvalidParameter, "An operator has this name already"),
        Rejection::TooManyOperators => Described::new(
            Code::InvalidParameter,
            format!("There are {} operators already: delete one", state::bounds::OPERATORS_MAX),
        ),
        Rejection::WrongType => Described::new(
            Code::WrongType,
            "The key holds a hash, set, sorted set or list, or a stream. Use Redis commands for its members (POST /redis/0 or /redis/1), or overwrite it with set",
        ),
        Rejection::NotServed => Described::new(
            Code::MoveConflict,
            "The API key is moving or has moved, and this cluster does not serve it. Change it on the cluster that does, or finish the move with `insic keys move`. If it is being restored, try again in a moment",
        ),
        Rejection::MoveConflict | Rejection::TookOver => Described::new(
            Code::MoveConflict,
            "The step does not fit the state of the API key's move, or belongs to another move",
        ),
        Rejection::CopyDiffers => Described::new(Code::MoveConflict, "The target's copy differs from the source"),
        // Internal conditions, such as a collision of random ids or a command in the wrong Raft group. A client cannot
        // fix them.
        Rejection::IdInUse
        | Rejection::NotReady
        | Rejection::RegistryConflict
        | Rejection::WrongGroup
        | Rejection::Fenced
        | Rejection::EvictionUnfinished
        | Rejection::NeedsEviction { .. }
        | Rejection::TooManyMembers { .. }
        | Rejection::MembersChanged => internal(),
    }
}

const OVERLOADED: &str = "The node is overloaded; nothing was done, try again shortly";

fn overloaded() -> Described {
    Described::new(Code::Overloaded, OVERLOADED)
}

fn too_many_connections() -> Described {
    Described::new(Code::Overloaded, "The node has too many connections; try again shortly")
}

fn internal() -> Described {
    Described::new(Code::Internal, "Internal error: the node's log has the reason")
}
