//! The forms of a [`Move`], and of what two clusters send each other.
//!
//! A handover has the part of the record that feature level 6 knows. Each later level has put its part after the chunk.

use std::borrow::Cow;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Allowances, Basics};
use crate::{
    feature::{BASE_LEVEL, Feature},
    ids::{ApiKeyHash, ApiKeyId, ScopeId},
    limits::Limits,
    moves::{Chunk, Identity, Move, MoveId, Parcel, Relay},
    rights::Rights,
    tenant::{Alias, Standing, Tenant},
};

#[derive(Serialize, Deserialize)]
struct IdentityForm {
    key: (ApiKeyId, ApiKeyHash, String),
    expires_at_unix_ms: Option<u64>,
    created_at_unix_ms: u64,
    basics: Basics,
    rights: Rights,
    former: Option<(ApiKeyHash, u64)>,
    aliases: Vec<(ApiKeyId, ApiKeyHash, Option<String>, Rights)>,
}

encoded_as!(Identity, IdentityForm);

impl From<&Identity> for IdentityForm {
    fn from(Identity(tenant): &Identity) -> Self {
        let Tenant { id, hash, name, expires_at_unix_ms, created_at_unix_ms, rights, former, .. } = (**tenant).clone();
        let aliases = tenant.aliases.iter().cloned().map(|it| (it.id, it.hash, it.name, it.rights)).collect();
        let basics = Basics::of(&tenant.limits);
        Self { key: (id, hash, name), expires_at_unix_ms, created_at_unix_ms, basics, rights, former, aliases }
    }
}

impl From<IdentityForm> for Identity {
    fn from(form: IdentityForm) -> Self {
        let IdentityForm { key: (id, hash, name), expires_at_unix_ms, created_at_unix_ms, rights, former, .. } = form;
        let alias = |(id, hash, name, rights)| Alias { id, hash, name, rights, is_declared: false };
        let (aliases, limits) = (form.aliases.into_iter().map(alias).collect(), form.basics.limits());
        let new = Tenant::new(id, hash, name, limits);
        Self(Tenant { expires_at_unix_ms, created_at_unix_ms, rights, former, aliases, ..new }.into())
    }
}

impl From<Tenant> for Identity {
    fn from(tenant: Tenant) -> Self {
        IdentityForm::from(&Self(tenant.into())).into()
    }
}

#[derive(Serialize, Deserialize)]
enum Form<'a> {
    Expect(Identity, ScopeId),
    Leave(ApiKeyId, MoveId),
    Receive(Cow<'a, Chunk>),
    Freeze(ApiKeyId, MoveId),
    StartCache(ScopeId, u64),
    Finish(ApiKeyId, MoveId, Vec<String>),
    Cancel { key: ApiKeyId, index: u64, deletes: bool },
    Stay(ApiKeyId, MoveId),
    Relay(ApiKeyId, Option<Relay>),
    Admit(ApiKeyId, ApiKeyHash),
    TakeOver(Cow<'a, Chunk>, Allowances),
    Record(Cow<'a, Chunk>, Box<Tenant>),
    Standing(Cow<'a, Chunk>, Box<Tenant>, Standing),
}

encoded_as!(Move, Form<'_>);

impl Move {
    /// The feature level that the cluster needs for this step.
    pub fn feature_level(&self) -> u32 {
        match Form::from(self) {
            Form::Standing(..) => Feature::Credentials.level(),
            _ => BASE_LEVEL,
        }
    }
}

impl<'a> From<&'a Move> for Form<'a> {
    fn from(step: &'a Move) -> Self {
        match step {
            Move::Receive(chunk) => match rest_of(chunk) {
                (_, Some(record), Some(standing)) => Self::Standing(Cow::Borrowed(chunk), record, standing),
                (_, Some(record), None) => Self::Record(Cow::Borrowed(chunk), record),
                (_, None, _) => Self::Receive(Cow::Borrowed(chunk)),
            },
            Move::Expect(identity, scope) => Self::Expect(identity.clone(), *scope),
            Move::Leave(key, id) => Self::Leave(*key, *id),
            Move::Freeze(key, id) => Self::Freeze(*key, *id),
            Move::StartCache(scope, revision) => Self::StartCache(*scope, *revision),
            Move::Finish(key, id, urls) => Self::Finish(*key, *id, urls.clone()),
            &Move::Cancel { key, index, deletes } => Self::Cancel { key, index, deletes },
            Move::Stay(key, id) => Self::Stay(*key, *id),
            Move::Relay(key, relay) => Self::Relay(*key, relay.clone()),
            Move::Admit(key, hash) => Self::Admit(*key, *hash),
        }
    }
}

impl From<Form<'_>> for Move {
    fn from(form: Form<'_>) -> Self {
        match form {
            Form::Receive(chunk) => Self::Receive(chunk.into_owned()),
            Form::TakeOver(chunk, more) => Self::Receive(completed(chunk.into_owned(), (more, None, None))),
            Form::Record(chunk, it) => {
                Self::Receive(completed(chunk.into_owned(), (Allowances::default(), Some(it), None)))
            }
            Form::Standing(chunk, it, standing) => {
                Self::Receive(completed(chunk.into_owned(), (Allowances::default(), Some(it), Some(standing))))
            }
            Form::Expect(identity, scope) => Self::Expect(identity, scope),
            Form::Leave(key, id) => Self::Leave(key, id),
            Form::Freeze(key, id) => Self::Freeze(key, id),
            Form::StartCache(scope, revision) => Self::StartCache(scope, revision),
            Form::Finish(key, id, urls) => Self::Finish(key, id, urls),
            Form::Cancel { key, index, deletes } => Self::Cancel { key, index, deletes },
            Form::Stay(key, id) => Self::Stay(key, id),
            Form::Relay(key, relay) => Self::Relay(key, relay),
            Form::Admit(key, hash) => Self::Admit(key, hash),
        }
    }
}

impl Parcel {
    /// Its bytes. A target of 0.7.0 ignores the standing.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_stdvec(&(&self.0, rest_of(&self.0))).expect("a chunk holds nothing that postcard refuses")
    }

    /// Reads a parcel of any release.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (chunk, bytes) = postcard::take_from_bytes(bytes).ok()?;
        let (more, bytes) = part(bytes)?;
        let (record, bytes) = part(bytes)?;
        Some(Self(completed(chunk, (more, record, part(bytes)?.0))))
    }
}

/// The next part after a chunk, and the bytes after it. An earlier release has written fewer parts.
fn part<T: Default + DeserializeOwned>(bytes: &[u8]) -> Option<(T, &[u8])> {
    if bytes.is_empty() { Some(Default::default()) } else { postcard::take_from_bytes(bytes).ok() }
}

/// The parts after a chunk: the limits of level 8, the whole record that replaces them, and its standing if it has any.
type Rest = (Allowances, Option<Box<Tenant>>, Option<Standing>);

fn rest_of(chunk: &Chunk) -> Rest {
    let Some(Identity(tenant)) = chunk.handover.as_ref().map(|it| &it.identity) else { return Rest::default() };
    let standing = Some(tenant.standing.clone()).filter(|it| *it != Standing::default());
    (Allowances::default(), Some(tenant.clone()), standing)
}

fn completed(mut chunk: Chunk, (more, record, standing): Rest) -> Chunk {
    if let Some(Identity(tenant)) = chunk.handover.as_mut().map(|it| &mut it.identity) {
        match record {
            Some(record) => **tenant = Tenant { standing: standing.unwrap_or_default(), ..*record },
            None => tenant.limits = tenant.limits.changed_by(more.onto(Limits::default())),
        }
    }
    chunk
}
