//! The audit log: records who changed or exported what, when, and from which address.
//!
//! Audit events go to the node's log under their own target, which no log level turns off. They cover the operators'
//! routes and changes of aliases. A read-only request is recorded only if it is refused with 401 or 403.

use std::net::IpAddr;

use peer::message::Change;
use service::{
    admission::{addresses::Client, callers::KnownCaller},
    audit::AUDIT,
};
use state::{
    command::{Admin, KeyRef},
    ids::ApiKeyId,
    query::Reader,
    revocation::EndedAliases,
};
use storage::View;

use super::{listener::Listener, timestamp};

/// Which requests to a route the audit log records.
#[derive(Clone, Copy)]
pub(crate) enum Audited {
    Never,
    /// Those that get 401 or 403. For routes that only read.
    IfDenied,
    Always,
}

/// The audit record of one request, filled in as the request proceeds. It holds no secrets.
#[derive(Default)]
pub(crate) struct Audit {
    is_read_only: bool,
    is_public: bool,
    from: Option<IpAddr>,
    who: Option<String>,
    role: Option<&'static str>,
    /// The API key, alias, operator or node that the request is about.
    subject: Option<String>,
    /// A description of the requested change.
    change: Option<String>,
}

impl Audit {
    /// Starts a record. Returns `None` for a route that the audit log does not cover.
    pub(crate) fn begin(audited: Audited, listener: Listener, client: Client) -> Option<Box<Self>> {
        let is_read_only = match audited {
            Audited::Never => return None,
            Audited::IfDenied => true,
            Audited::Always => false,
        };
        let from = match client {
            Client::At(address) => Some(address),
            Client::Unnamed => None,
        };
        Some(Box::new(Self { is_read_only, is_public: listener == Listener::Public, from, ..Self::default() }))
    }

    pub(crate) fn note_caller(&mut self, known: &KnownCaller) {
        self.who = Some(known.caller.entity.name.clone());
        self.role = Some(known.kind.name());
    }

    /// Records a change before it is applied, while `state` can still resolve the affected API key to its id.
    pub(crate) fn note_admin(&mut self, admin: &Admin, state: &Reader<impl View>) {
        let id_of = |key: &KeyRef| match key {
            KeyRef::Id(id) => Some(id.to_string()),
            KeyRef::Hash(hash) => Some(state.caller(hash).ok()??.id.to_string()),
        };
        (self.subject, self.change) = match admin {
            Admin::CreateKey(new, _) => {
                let label = new.label.as_ref().map(|label| format!("label: {label:?}, ")).unwrap_or_default();
                (Some(new.id.to_string()), Some(format!("{label}name: {:?}", new.name)))
            }
            Admin::CreateAlias(_, new) => {
                (Some(new.id.to_string()), new.name.as_ref().map(|it| format!("name: {it:?}")))
            }
            Admin::SetLabel { key, label, name } => (id_of(key), Some(format!("label: {label:?}, name: {name:?}"))),
            Admin::DeclareAlias(alias) => {
                let owner = state.entity(&KeyRef::Id(alias.owner)).ok().flatten();
                let present = owner.and_then(|owner| state.alias_named(&owner, &alias.name).ok()?);
                let kind = if present.is_some() { "rights of alias" } else { "new alias" };
                let id = present.or(alias.new.map(|(id, _)| id)).map(|id| id.to_string());
                (id, Some(format!("{kind} {:?} of {}", alias.name, alias.owner)))
            }
            Admin::RenameAlias(id, alias) => {
                (Some(id.to_string()), Some(format!("name and rights of alias {:?} of {}", alias.name, alias.owner)))
            }
            Admin::DeleteKey(key) | Admin::DeleteAlias { alias: key, .. } => (id_of(key), None),
            Admin::SetLimits(key, limits, _) => (id_of(key), Some(format!("{limits:?}"))),
            Admin::FitQuotas(id, quotas) => (Some(id.to_string()), Some(format!("{quotas:?}"))),
            Admin::FenceDatabases(key, numbers) => (id_of(key), Some(format!("{numbers:?}"))),
            // Prefixes are parts of stored keys, which no log holds.
            Admin::SetRights(key, _) => (id_of(key), None),
            Admin::RotateKey { key, hash, ended_aliases, .. } => {
                // A retried rotation may identify the key by the old secret, which the first attempt has revoked. Fall
                // back to the new one.
                let id = id_of(key).or_else(|| id_of(&KeyRef::Hash(*hash)));
                let deletes = match ended_aliases {
                    EndedAliases::None => "false",
                    EndedAliases::Undeclared => "those that the tenant has made",
                    EndedAliases::All => "true",
                };
                (id, Some(format!("delete_aliases: {deletes}")))
            }
            Admin::RotateAlias { owner, alias, .. } => {
                (Some(alias.to_string()), Some(format!("secret of an alias of {owner}")))
            }
            Admin::Suspend(key, at_unix_ms) => {
                (id_of(key), Some(format!("expires_at: {}", timestamp::format(*at_unix_ms))))
            }
            Admin::NoteGrant(id, _) => (Some(id.to_string()), Some("its entry in a file".to_owned())),
            Admin::DrawSalt(_) | Admin::SaltPassword { .. } => (None, None),
            Admin::SetExpiry(key, at_unix_ms) => {
                let expires_at = at_unix_ms.map_or_else(|| "never".to_owned(), timestamp::format);
                (id_of(key), Some(format!("expires_at: {expires_at}")))
            }
            Admin::CreateOperator(_, operator) => {
                (Some(operator.name.clone()), Some(format!("role: {:?}", operator.role)))
            }
            Admin::DeleteOperator(name) => (Some(name.clone()), None),
        };
    }

    /// Notes that the request repeated an earlier one, which made the change `first`.
    pub(crate) fn note_replay(&mut self, first: &Admin, state: &Reader<impl View>) {
        self.note_admin(first, state);
        self.change = Some("none: the request was a replay".to_owned());
    }

    pub(crate) fn note(&mut self, key: ApiKeyId, change: String) {
        (self.subject, self.change) = (Some(key.to_string()), Some(change));
    }

    pub(crate) fn note_cluster(&mut self, change: &Change) {
        self.subject = match change {
            Change::Add { address } => Some(address.clone()),
            Change::Remove { node } => Some(node.to_string()),
            Change::Transfer { node } => node.map(|node| node.to_string()),
        };
    }

    /// Writes the event, once the request has its status.
    pub(crate) fn record(&self, route: &str, status: u16, caller: Option<ApiKeyId>, request_id: &str) {
        let Self { is_read_only, is_public, from, who, role, subject, change } = self;
        // Skip unauthenticated requests on the public listener: anybody could otherwise fill a log that cannot be
        // turned off.
        if (*is_read_only && !matches!(status, 401 | 403)) || (*is_public && who.is_none()) {
            return;
        }
        let (from, caller) = (from.map(tracing::field::display), caller.map(tracing::field::display));
        tracing::info!(target: AUDIT, who, role, caller, from, route, subject, change, status, request_id, "audit");
    }
}
