//! `POST /admin/api/move`: one step of a tenant's move between two clusters.

use api::moves::{CA_BYTES_MAX, Move as Request, MoveState, MoveStatus, MoveStep, URLS_BYTES_MAX};
use axum::response::Response;
use base64::Engine as _;
use consensus::env::random_bytes;
use serde::{Serialize, de::DeserializeOwned};
use service::{Bookmark, NoChunk, Service, admission::callers::hash_api_key};
use state::{
    command::KeyRef,
    ids::{ApiKeyId, ScopeId},
    moves::{Identity, Move, MoveId, Parcel, Relay, Residence},
    outcome::Rejection,
};
use tokio::time::Instant;

use super::api_keys::{KEY_NAMES, state_of, subject};
use crate::{
    KnownCall,
    app::App,
    error::Error,
    request::{self, body::BodyBounds, bytes::BASE64},
    response::json::json,
};

/// A chunk may exceed the bound of other bodies by this much, however small `max_value_size` is. A tenant with the highest limit
/// on values can have a stream's entry of twice that size.
const CHUNK_BYTES_EXTRA: usize = 3 * state::bounds::VALUE_BYTES_MAX_LIMIT;

const OLD_TARGET: &str = "The target runs a release before 0.7.0, or is held at such a level. Upgrade all its nodes";
const UNSEEN_PASSWORD: &str = "This node has not seen the tenant's password since it started, and so cannot give it the target's salt. \
    Log in with the password at this node once, or give the tenant an API key with `insic keys rotate`";
const SECRET_TAKEN: &str = "This cluster has the API key already, or one of its aliases, or another tenant here has its password. \
    Or this cluster has revoked one of its secrets: then run `insic keys rotate --grace 0s --delete-aliases` at the source";

pub(crate) async fn step(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let (app, service) = (call.call.app, &*call.call.app.service);
    let bounds = BodyBounds { bytes_max: app.body_bounds.bytes_max + CHUNK_BYTES_EXTRA, ..app.body_bounds };
    let text = call.call.text_within(bounds).await?;
    let mut request: Request = request::json::parse(&text)?;
    only_its_fields(&request)?;
    let deadline = call.call.deadline();
    let key = match subject(app, deadline, request.key.take(), request.key_uuid.take(), KEY_NAMES).await? {
        None => return Err(Error::Forbidden("The root key cannot be moved")),
        Some(KeyRef::Id(id)) => id,
        Some(by_secret) => service.entity(&by_secret, deadline).await?.id,
    };
    if let Some(audit) = &mut call.call.audit {
        audit.note(key, format!("step: {:?}", request.step));
    }
    call.renew_caller()?;
    let mut status = MoveStatus::default();
    let has_handover = perform(app, key, &request, &mut status, deadline).await?;
    describe(service, key, &request, &mut status, deadline).await?;
    // A chunk that does not continue the copy is ignored.
    status.has_taken_over |= has_handover && status.key_uuid.is_some() && status.state != Some(MoveState::Arriving);
    Ok(json(&status))
}

/// Refuses the fields of other steps.
fn only_its_fields(request: &Request) -> Result<(), Error> {
    use MoveStep::{Admit, Expect, Finish, Follow, Freeze, Probe, Read, Status, Write};
    let step = request.step;
    let is_of_relay = matches!(step, Probe | MoveStep::Relay | Follow);
    let given = [
        ("identity", request.identity.is_some(), step == Expect),
        ("move_id", request.move_id.is_some(), !matches!(step, Status | Expect | Read | Freeze | Write | Admit)),
        ("bookmark", request.bookmark.is_some(), matches!(step, Status | Read | Freeze)),
        ("parcel", request.parcel.is_some(), step == Write),
        ("urls", !request.urls.is_empty(), is_of_relay || step == Finish),
        ("cluster_id", request.cluster_id.is_some(), is_of_relay),
        ("ca_pem", request.ca_pem.is_some(), is_of_relay),
        ("relay_proof", request.relay_proof.is_some(), step == Admit),
    ];
    match given.iter().find(|(_, is_given, is_its)| *is_given && !is_its) {
        Some((name, ..)) => Err(Error::invalid(format!("This step takes no `{name}`"))),
        None => Ok(()),
    }
}

/// Performs the step, and notes its results. Returns whether it has written a chunk with a handover.
async fn perform(
    app: &App,
    key: ApiKeyId,
    request: &Request,
    status: &mut MoveStatus,
    deadline: Instant,
) -> Result<bool, Error> {
    let service = &app.service;
    let move_id = || parse_id(request.move_id.as_deref());
    let step = match request.step {
        MoveStep::Status => return Ok(false),
        MoveStep::Read | MoveStep::Freeze => {
            let (bookmark, freezes) =
                (decode("bookmark", &request.bookmark, |_| true)?, request.step == MoveStep::Freeze);
            match service.read_chunk(key, bookmark, freezes, deadline).await? {
                Ok(parcel) => {
                    (status.is_current, status.parcel) = (parcel.0.is_current, Some(BASE64.encode(parcel.encode())))
                }
                Err(NoChunk::FellBehind) => {}
                Err(NoChunk::OldTarget) => return Err(Error::MoveConflict(OLD_TARGET.into())),
                Err(NoChunk::UnseenPassword) => return Err(Error::MoveConflict(UNSEEN_PASSWORD.into())),
            }
            return Ok(false);
        }
        MoveStep::Write => {
            let parcel = request.parcel.as_ref().and_then(|text| Parcel::decode(&BASE64.decode(text).ok()?));
            let parcel = parcel.filter(|parcel| parcel.0.key == key).ok_or_else(|| not_issued("parcel"))?;
            let has_handover = parcel.0.handover.is_some();
            service.write_chunk(parcel, deadline).await.map_err(explained)?;
            return Ok(has_handover);
        }
        MoveStep::Expect => {
            let identity = decode("identity", &request.identity, |identity: &Identity| identity.id() == key)?;
            if service.is_password_taken(&identity.0) {
                return Err(Error::MoveConflict(SECRET_TAKEN.into()));
            } else if identity.0.hash.is_of_password() {
                service.salt(deadline).await?;
            }
            Move::Expect(identity, ScopeId(uuid::Builder::from_random_bytes(random_bytes(&*service.env)).into_uuid()))
        }
        MoveStep::Cancel | MoveStep::Discard => {
            service.check_target(move_id()?)?;
            Move::Cancel { key, index: move_id()?.index, deletes: request.step == MoveStep::Discard }
        }
        MoveStep::Leave => Move::Leave(key, move_id()?),
        MoveStep::Finish => Move::Finish(key, move_id()?, checked_urls(&request.urls)?),
        MoveStep::Stay => Move::Stay(key, move_id()?),
        MoveStep::Relay if request.urls.is_empty() => Move::Relay(key, None),
        MoveStep::Relay => Move::Relay(key, Some(probed_relay(app, key, request, deadline).await?)),
        MoveStep::Follow => {
            // The relay stays bound to its move, whose id names the cluster that the backup was taken of.
            let cluster = move_id()?.cluster;
            Move::Relay(key, Some(Relay { cluster, ..probed_relay(app, key, request, deadline).await? }))
        }
        MoveStep::Probe => return probed_relay(app, key, request, deadline).await.map(|_| false),
        MoveStep::Admit => Move::Admit(key, decode("relay_proof", &request.relay_proof, |_| true)?),
        _ => return Err(Error::invalid("Field `step` is not known to this node")),
    };
    match service.step_move(step, deadline).await {
        Err(service::Error::Refused { rejection: Rejection::TookOver, .. }) => status.has_taken_over = true,
        done => done.map_err(explained)?,
    }
    Ok(false)
}

fn explained(error: service::Error) -> Error {
    match error {
        service::Error::Refused { rejection: Rejection::IdInUse, .. } => Error::MoveConflict(SECRET_TAKEN.into()),
        error => error.into(),
    }
}

/// The relay that the request describes, once its URLs have answered.
async fn probed_relay(app: &App, key: ApiKeyId, request: &Request, deadline: Instant) -> Result<Relay, Error> {
    let service = &app.service;
    let cluster = request.cluster_id.as_ref().and_then(|id| id.parse().ok()).ok_or_else(|| not_issued("cluster_id"))?;
    if !(1..=URLS_BYTES_MAX).contains(&request.urls.iter().map(String::len).sum()) {
        return Err(Error::invalid(format!(
            "Field `urls` must have Redis URLs of up to {URLS_BYTES_MAX} bytes together"
        )));
    }
    if request.ca_pem.as_ref().is_some_and(|pem| pem.len() > CA_BYTES_MAX) {
        return Err(Error::invalid(format!("Field `ca_pem` may have {CA_BYTES_MAX} bytes: give only the target's CA")));
    }
    let token = BASE64.encode(random_bytes::<32>(&*service.env));
    let relay = Relay { cluster, urls: request.urls.clone(), ca_pem: request.ca_pem.clone(), token };
    // A move that goes on after an interruption must not depend on all nodes of the target.
    let stored = service.values().read(deadline).await.map_err(service::Error::from)?.relay(key)?;
    let is_stored = stored.is_some_and(|stored| stored == Relay { token: stored.token.clone(), ..relay.clone() });
    if request.step == MoveStep::Probe || !is_stored {
        app.redis.probe_relay(&relay).await.map_err(Error::invalid)?;
    }
    Ok(relay)
}

/// Fills in what the cluster knows of the API key.
async fn describe(
    service: &Service,
    key: ApiKeyId,
    request: &Request,
    status: &mut MoveStatus,
    deadline: Instant,
) -> Result<(), Error> {
    let reader = service.values().read(deadline).await.map_err(|_| service::Error::OutcomeUnknown)?;
    (status.cluster_id, status.max_value_size) =
        (service.cluster_id.to_string(), service.bounds.value_bytes_max as u64);
    let feature_level = *status.feature_level.insert(reader.applied()?.feature_level);
    let Some(entity) = reader.entity(&KeyRef::Id(key))? else { return Ok(()) };
    (status.key_uuid, status.keys) = (Some(key.to_string()), reader.usage(entity.scope)?.keys);
    if request.step == MoveStep::Status {
        let mut tenant = fair::apart(|| reader.tenant(&entity))?;
        if request.bookmark.is_some() {
            let Bookmark { salt, .. } = decode("bookmark", &request.bookmark, |_| true)?;
            if !service.salt_for_target(&mut tenant, salt).await? {
                return Err(Error::MoveConflict(UNSEEN_PASSWORD.into()));
            }
        }
        status.has_password = tenant.hash.is_of_password().then_some(true);
        status.identity = Some(encode(&Identity::from(tenant)));
        status.last_takeover = reader.last_takeover(key)?;
    }
    if let Some(Relay { urls, token, .. }) = reader.relay(key)? {
        (status.relay_urls, status.relay_proof) = (urls, Some(encode(&hash_api_key(&token))));
    }
    let Some(residence) = reader.residence(entity.scope)? else { return Ok(()) };
    status.state = Some(state_of(&residence));
    let mut move_id = residence.departure();
    if let Residence::Arriving(arrival) = residence {
        move_id = arrival.index.map(|index| MoveId { cluster: service.cluster_id, index });
        let (progress, salt) = (arrival.progress, reader.salts()?.own);
        status.bookmark = move_id.map(|move_id| encode(&Bookmark { move_id, progress, feature_level, salt }));
    }
    status.move_id = move_id.map(|MoveId { cluster, index }| format!("{cluster}:{index}"));
    Ok(())
}

fn parse_id(text: Option<&str>) -> Result<MoveId, Error> {
    let parse =
        |(cluster, index): (&str, &str)| Some(MoveId { cluster: cluster.parse().ok()?, index: index.parse().ok()? });
    text.and_then(|text| text.split_once(':')).and_then(parse).ok_or_else(|| not_issued("move_id"))
}

fn checked_urls(urls: &[String]) -> Result<Vec<String>, Error> {
    let is_url = |url: &String| {
        (url.starts_with("http://") || url.starts_with("https://"))
            && url.bytes().all(|byte| byte.is_ascii_graphic() && !b",@".contains(&byte))
    };
    if urls.iter().all(is_url) && (1..=URLS_BYTES_MAX).contains(&urls.iter().map(String::len).sum()) {
        return Ok(urls.to_vec());
    }
    Err(Error::invalid(format!(
        "Field `urls` must have HTTP URLs without a user, of up to {URLS_BYTES_MAX} bytes together"
    )))
}

fn encode(value: &impl Serialize) -> String {
    BASE64.encode(postcard::to_stdvec(value).expect("a move holds nothing that postcard refuses"))
}

fn decode<T: DeserializeOwned>(field: &str, text: &Option<String>, fits: impl Fn(&T) -> bool) -> Result<T, Error> {
    let bytes = text.as_ref().and_then(|text| BASE64.decode(text).ok());
    bytes.and_then(|bytes| postcard::from_bytes(&bytes).ok()).filter(fits).ok_or_else(|| not_issued(field))
}

fn not_issued(field: &str) -> Error {
    Error::invalid(format!("This step needs the field `{field}`, as a cluster has issued it for this API key"))
}
