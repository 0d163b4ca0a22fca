//! Gives the password of the environment to its tenant.
//!
//! The environment may be older than the cluster's state: the password may have been revoked, or other nodes may have a newer one. So a
//! node acts only on a variable that differs from the one that it [remembers](Remembered), and [`decide`] lets no former password return.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context, anyhow, bail};
use api::{account::LimitsPatch, findings::Finding};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use consensus::env::{blocking, random_bytes};
use http::App;
use service::{
    Service,
    admission::{callers::hash_api_key, password::derive},
    databases::Unchanged,
    redaction::TENANT,
};
use sha2::{Digest, Sha256};
use state::{
    api_keys::Entity,
    command::{Admin, KeyRef},
    databases::{Layout, Numbers},
    feature::{BASE_LEVEL, Feature},
    ids::{ApiKeyHash, ApiKeyId, ScopeId},
    limits::{AutoQuotas, Limit, Limits},
    moves::Residence,
    revocation::EndedAliases,
    tenant::Tenant,
};
use tokio::time::{Instant, sleep};

use super::{
    CACHE_VARIABLE, CLUSTER_VARIABLE, Given, VARIABLE,
    remembered::{self, Remembered},
};
use crate::config::Config;

const LABEL: &str = "insidb-password/default";
const WAIT_MAX: Duration = Duration::from_secs(60);
const SALT_WAIT_MAX: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(500);

/// The password of a running node.
pub(crate) struct Admission {
    given: Given,
    /// The hash of its unsalted key.
    unsalted: ApiKeyHash,
    is_restored: bool,
    /// Whether it stands for a key that is not derived from it: it is still one of release 0.6, or it is an API key.
    is_foreign: AtomicBool,
}

/// What a node knows when it decides.
#[derive(Clone, Copy)]
struct Facts {
    /// Whether the variable differs from the one that the node remembers. `None` if it remembers none.
    has_changed: Option<bool>,
    /// Whether the variable's password has ever been a secret in this cluster.
    was_used: bool,
    has_tenant: bool,
    is_single: bool,
    /// Whether the node has yet to act on a password since it was restored.
    is_restored: bool,
    /// Whether any tenant has a password, and whether any has had one, other than in the form of release 0.6.
    has_password: bool,
    has_had_password: bool,
}

#[derive(Debug, PartialEq)]
enum Decision {
    Nothing,
    Create,
    Replace,
    /// The tenant's password ends, and it gets no other.
    Revoke,
}

/// What to do with a password that does not work.
fn decide(facts: Facts) -> Decision {
    let (acts, action) = match (facts.has_changed, facts.has_tenant) {
        (Some(false), _) => return Decision::Nothing,
        (Some(true), true) => (!facts.was_used, Decision::Replace),
        (None, true) if facts.is_restored => (true, if facts.was_used { Decision::Revoke } else { Decision::Replace }),
        (None, true) => (!facts.was_used && facts.is_single && !facts.has_had_password, Decision::Replace),
        // The cluster's password may belong to a tenant that has lost its label.
        (None, false) => (!facts.was_used && (facts.is_single || !facts.has_password), Decision::Create),
        (Some(true), false) => (!facts.was_used, Decision::Create),
    };
    if acts { action } else { Decision::Nothing }
}

impl Admission {
    /// Hashes the password. Until [`Admission::settle`] has ended, its clients are told to try again.
    pub(crate) async fn begin(service: &Service, given: Given, config: &Config) -> anyhow::Result<Arc<Self>> {
        let (password, is_restored) = (given.password.clone(), remembered::is_restored(&config.data_dir));
        let key = blocking(&*service.env, move || derive(&password)).await;
        service.callers.passwords.set_own(&given.password, &key, is_restored);
        let salt = service.values().local().salts()?.own;
        if let Some(salt) = salt {
            service.own_key_under(salt).await;
        }
        Ok(Arc::new(Self { given, unsalted: hash_api_key(&key), is_restored, is_foreign: false.into() }))
    }

    /// As [`Admission::settle`], and again at the end of an upgrade, so that the node remembers no unsalted hash.
    pub(crate) async fn settle_among_peers(&self, app: &App, config: &Config) -> anyhow::Result<()> {
        let has_salts = || Feature::Credentials.is_in(app.service.peer_service().level());
        self.settle(app, config).await?;
        if Remembered::read(&config.data_dir)?.is_some_and(|it| it.hash == self.unsalted)
            && !self.is_foreign.load(Relaxed)
        {
            while !has_salts() {
                sleep(RETRY).await;
            }
            self.settle(app, config).await?;
        }
        Ok(())
    }

    /// Acts on the variables. A node with peers tries until it succeeds, because other nodes may do the same, or may still be upgraded.
    pub(crate) async fn settle(&self, app: &App, config: &Config) -> anyhow::Result<()> {
        let mut has_warned = false;
        while let Err(error) = self.try_settle(app, config).await {
            if config.peer_address.is_none() {
                return Err(error.context("cannot set the password"));
            } else if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(reason = format!("{error:#}"), "cannot set the password yet; trying again");
            }
            sleep(RETRY).await;
        }
        app.service.callers.passwords.own.get().iter().for_each(|own| own.is_pending.store(false, Relaxed));
        self.findings(&app.service).iter().for_each(|(_, text)| tracing::warn!("this node {text}"));
        Ok(())
    }

    /// The variables that have no effect now. Each text is the end of a sentence about the node.
    pub(crate) fn findings(&self, service: &Service) -> Vec<(Finding, String)> {
        let caller = service.own_caller();
        let text = match caller.as_ref().map(|known| &known.caller) {
            _ if service.callers.passwords.own.get().is_some_and(|own| own.is_pending.load(Relaxed)) => {
                format!("could not set its {VARIABLE} yet; its log says why.")
            }
            Some(caller) if !caller.has_expired(|| service.env.unix_ms()) => {
                match layout_for(&caller.entity, self.given.in_cache) {
                    None if self
                        .given
                        .is_cluster
                        .is_none_or(|it| caller.entity.limits[Limit::Cluster] == u64::from(it)) =>
                    {
                        return Vec::new();
                    }
                    None => format!(
                        "has an {CLUSTER_VARIABLE} that differs from its tenant's limit. Remove the variable, or run `insic limits set {} --cluster {}`.",
                        caller.entity.name,
                        self.given.is_cluster == Some(true),
                    ),
                    Some(_) => format!(
                        "has an {CACHE_VARIABLE} that differs from its tenant's databases. A database changes its store only while it is empty: \
                     export it, run FLUSHDB, and then `insic limits set {} --cache-databases N --cache-when-full evict`.",
                        caller.entity.name
                    ),
                }
            }
            Some(caller) if caller.grace_until_unix_ms.is_none() => {
                format!(
                    "has an {VARIABLE} whose tenant is suspended or has expired. `insic keys show {}` says which.",
                    caller.entity.name
                )
            }
            _ => format!(
                "has an {VARIABLE} that does not work: it was revoked, or the tenant has another. Give it the present password, or one that was never used."
            ),
        };
        vec![(Finding::VariableIgnored, text)]
    }

    async fn try_settle(&self, app: &App, config: &Config) -> anyhow::Result<()> {
        let (service, is_single) = (&app.service, config.peer_address.is_none());
        service.await_level(BASE_LEVEL, deadline()).await.map_err(refused)?;
        let remembered = Remembered::read(&config.data_dir)?;
        let remembered = remembered.as_ref();
        let hashes = self.hashes(service).await?;
        let hash = hashes[0];
        let was_used_before = self.convert(service, hash).await?;
        let state = service.values().read(deadline()).await?;
        let holder = service.own_caller().map(|known| known.caller.entity.id);
        let is_restored = self.is_restored && remembered.is_none();
        // A file of tenants may have given the backup's tenant another label.
        let only = if let (true, &[only]) = (is_restored, &*state.with_passwords()?) { Some(only) } else { None };
        let mut found = None;
        for id in [remembered.and_then(|it| it.tenant), holder, state.labelled(LABEL)?, only].into_iter().flatten() {
            found = found.or(state.entity(&KeyRef::Id(id))?);
        }
        let mut tenant = found.as_ref().map(|entity| entity.id);
        if is_single && tenant.is_none() && state.labelled(LABEL)?.is_some() {
            bail!("its tenant has moved away: remove the variable");
        }
        let residence = found.map(|entity| state.residence(entity.scope)).transpose()?.flatten();
        let facts = Facts {
            has_changed: remembered.map(|it| !hashes.contains(&it.hash)),
            was_used: hashes
                .iter()
                .try_fold(was_used_before, |used, hash| state.is_hash_used(hash).map(|it| used || it))?,
            has_tenant: tenant.is_some(),
            is_single,
            is_restored: is_restored && residence.and_then(Residence::absence).is_none(),
            has_password: state.has_password()?,
            has_had_password: state.has_had_password()?,
        };
        let has_others = !state.entities(0, 1)?.is_empty();
        let present = tenant.map(|id| state.secret_hash(id)).transpose()?.flatten();
        let password = &self.given.password;
        let is_api_key =
            holder.is_none() && (service.callers.is_root(password) || state.is_hash_used(&hash_api_key(password))?);
        drop(state);
        if is_api_key {
            tracing::warn!("{VARIABLE} is an API key, or has been one. It keeps that meaning, and no password changes");
            self.stand_for(service, password);
        }
        match (if holder.is_some() || is_api_key { Decision::Nothing } else { decide(facts) }, tenant) {
            (Decision::Replace, Some(id)) => {
                let deleted_aliases = replace(service, KeyRef::Id(id), hash).await?;
                tracing::info!(deleted_aliases, "the tenant has a new password");
            }
            (Decision::Revoke, Some(id)) if present.is_some_and(|it| it.is_of_password()) => {
                let nobody = ApiKeyId(uuid::Builder::from_random_bytes(random_bytes(&*service.env)).into_uuid());
                let deleted_aliases = replace(service, KeyRef::Id(id), ApiKeyHash::of_no_secret(nobody)).await?;
                tracing::error!(
                    deleted_aliases,
                    "the backup knows this node's {VARIABLE} as revoked, and a restored node does not take the backup's password. \
                     So neither works: set a password that was never used"
                );
            }
            (Decision::Create, _) => {
                if has_others {
                    tracing::warn!("the password gets a new, empty tenant: the existing data needs its API keys");
                }
                tenant = self.create(app, config, hash).await?;
            }
            _ => {}
        }
        let mut in_cache = remembered.map_or(self.given.in_cache.filter(|_| !is_single), |it| it.in_cache);
        if in_cache != self.given.in_cache && self.change_databases(service, tenant).await? {
            in_cache = self.given.in_cache;
        }
        let mut is_cluster = remembered.and_then(|it| it.is_cluster);
        if is_cluster != self.given.is_cluster && self.change_mode(service, tenant).await? {
            is_cluster = self.given.is_cluster;
        }
        let now = Remembered { hash, tenant, in_cache, is_cluster };
        if Some(&now) != remembered
            && let Err(error) = now.write(&config.data_dir)
        {
            tracing::warn!(reason = format!("{error:#}"), "cannot note which password the node has");
        }
        Ok(())
    }

    /// All hashes that the password can have in this cluster. The first is the one that it gets.
    async fn hashes(&self, service: &Service) -> anyhow::Result<Vec<ApiKeyHash>> {
        let (mut salts, mut hashes) = (service.values().read(deadline()).await?.salts()?, Vec::new());
        // A node must start on a disk that is full.
        let works = service.own_caller().is_some();
        salts.own = match service.salt(if works { Instant::now() + SALT_WAIT_MAX } else { deadline() }).await {
            Err(error) if works || matches!(error, service::Error::DiskFull) => None,
            salt => salt.map_err(refused)?,
        };
        for salt in salts.iter() {
            hashes.extend(service.own_key_under(salt).await.map(|key| hash_api_key(&key)));
            // The other salts only tell whether a password that does not work was revoked.
            if service.own_caller().is_some() {
                break;
            }
        }
        if salts.own.is_some() {
            // After a failure the node tries again in the background.
            drop(service.salt_passwords().await);
        }
        hashes.insert(if salts.own.is_some() { hashes.len() } else { 0 }, self.unsalted);
        Ok(hashes)
    }

    /// Replaces the key of release 0.6, if the password is a tenant's in that form. Returns whether it has ever been.
    async fn convert(&self, service: &Service, hash: ApiKeyHash) -> anyhow::Result<bool> {
        let state = service.values().read(deadline()).await?;
        if state.has_password()? || state.entities(0, 1)?.is_empty() {
            return Ok(false);
        }
        let (password, salt, mut stretched) = (self.given.password.clone(), service.cluster_id, [0; 32]);
        let params = scrypt::Params::new(15, 8, 3)?;
        let stretch =
            move || scrypt::scrypt(password.as_bytes(), salt.as_bytes(), &params, &mut stretched).map(|()| stretched);
        let (mut stretched, mut was_used) = (blocking(&*service.env, stretch).await?, false);
        // That release has a series of keys for each password, and takes the next one when a password returns.
        let (key, caller) = loop {
            stretched = Sha256::digest(stretched).into();
            let key = format!("insi_{}", URL_SAFE_NO_PAD.encode(stretched));
            match state.caller(&hash_api_key(&key))? {
                Some(caller) => break (key, caller),
                None if state.is_hash_used(&hash_api_key(&key))? => was_used = true,
                None => return Ok(was_used),
            }
        };
        drop(state);
        // The old key stays during its grace period, on a full disk, and after a move.
        let (old, ended_aliases) = (KeyRef::Hash(hash_api_key(&key)), EndedAliases::None);
        let rotation = Admin::RotateKey { key: old, hash, grace_until_unix_ms: None, ended_aliases };
        if caller.grace_until_unix_ms.is_some()
            || service.administer(rotation, deadline()).await.is_err() && service.own_caller().is_none()
        {
            self.stand_for(service, &key);
        }
        Ok(true)
    }

    fn stand_for(&self, service: &Service, key: &str) {
        service.callers.passwords.set_own(&self.given.password, key, self.is_restored);
        self.is_foreign.store(true, Relaxed);
    }

    /// Returns the tenant, which another node may have created meanwhile.
    async fn create(&self, app: &App, config: &Config, hash: ApiKeyHash) -> anyhow::Result<Option<ApiKeyId>> {
        let (service, usual) = (&app.service, app.new_api_key_limits);
        let mut limits = app.limits_for_redis(LimitsPatch::with_whole_node);
        if config.is_named("new_key_rate_per_second") {
            limits = limits.with(Limit::RatePerSecond, usual[Limit::RatePerSecond]);
        }
        let is_fixed = |quota: Limit| config.is_named(&format!("new_key_{}", quota.spec().field));
        limits = limits.with(Limit::AutoQuotas, AutoQuotas::without(limits[Limit::AutoQuotas], is_fixed));
        if let Some((layout, numbers)) = limits.layout().zip(self.given.in_cache) {
            limits = with_cache(limits, Layout::new(layout.count(), numbers).context("the preset has all databases")?);
        }
        let id = || uuid::Builder::from_random_bytes(random_bytes(&*service.env)).into_uuid();
        let new =
            Tenant { label: Some(LABEL.to_owned()), ..Tenant::new(ApiKeyId(id()), hash, TENANT.to_owned(), limits) };
        service.administer(Admin::CreateKey(new.into(), ScopeId(id())), deadline()).await.map_err(refused)?;
        // Otherwise the leader does so within a second.
        drop(service.fit_quotas().await);
        tracing::info!(key_name = TENANT, "the password has a new tenant");
        Ok(service.values().read(deadline()).await?.labelled(LABEL)?)
    }

    /// Returns whether the tenant has the limit `cluster` of the variable. Without the variable, it has none.
    async fn change_mode(&self, service: &Service, tenant: Option<ApiKeyId>) -> anyhow::Result<bool> {
        let Some(key) = own(service, tenant) else { return Ok(false) };
        let wanted = u64::from(self.given.is_cluster == Some(true));
        if service.entity(&key, deadline()).await.map_err(refused)?.limits[Limit::Cluster] == wanted {
            return Ok(true);
        }
        let change = Admin::SetLimits(key, Limits::default().with(Limit::Cluster, wanted).into(), 0);
        match service.administer(change, deadline()).await {
            Err(service::Error::DiskFull) => Ok(false),
            changed => changed.map(|()| true).map_err(refused),
        }
    }

    /// Returns whether the tenant has the databases of the variable. Without the variable, all are durable.
    async fn change_databases(&self, service: &Service, tenant: Option<ApiKeyId>) -> anyhow::Result<bool> {
        let Some(key) = own(service, tenant) else { return Ok(false) };
        let entity = service.entity(&key, deadline()).await.map_err(refused)?;
        let Some(new) = layout_for(&entity, self.given.in_cache.or(Some(Numbers::default()))) else { return Ok(true) };
        match service.vacate(&entity, new, deadline()).await {
            Ok(Ok(epoch)) => {
                let change = Admin::SetLimits(key, with_cache(Limits::default(), new).into(), epoch);
                service.administer(change, deadline()).await.map_err(refused)?;
                return Ok(true);
            }
            Ok(Err(Unchanged::Overtaken)) => bail!("another node is changing the databases"),
            Ok(Err(Unchanged::NotEmpty(database, keys))) => {
                tracing::warn!(
                    database,
                    keys,
                    "a database has keys, so all keep their stores despite {CACHE_VARIABLE}"
                );
            }
            Err(service::Error::DiskFull) => {}
            Err(error) => return Err(refused(error)),
        }
        Ok(false)
    }
}

/// Replaces a tenant's secret, which may have leaked. Returns how many of its aliases have ended with it.
async fn replace(service: &Service, key: KeyRef, hash: ApiKeyHash) -> anyhow::Result<usize> {
    let before = service.entity(&key, deadline()).await.map_err(refused)?;
    let ended_aliases = service.aliases_of_leak(&key, deadline()).await.map_err(refused)?;
    let rotation = Admin::RotateKey { key, hash, grace_until_unix_ms: None, ended_aliases };
    service.administer(rotation, deadline()).await.map_err(refused)?;
    let after = service.entity(&KeyRef::Id(before.id), deadline()).await.map_err(refused)?;
    Ok(before.aliases.iter().filter(|alias| !after.aliases.contains(alias)).count())
}

/// Names the tenant, if the node's password is its own and it is served here.
fn own(service: &Service, tenant: Option<ApiKeyId>) -> Option<KeyRef> {
    let known = service.own_caller()?;
    (Some(known.caller.id) == tenant && known.caller.absence.is_none()).then_some(KeyRef::Id(known.caller.id))
}

/// The databases that a tenant should have, unless it has them.
fn layout_for(entity: &Entity, in_cache: Option<Numbers>) -> Option<Layout> {
    let old = entity.databases.layout();
    Layout::new(old.count(), in_cache?.iter().filter(|number| *number < old.count()).collect())
        .filter(|new| *new != old)
}

/// The same limits, with these databases. Those in the Cache evict.
fn with_cache(limits: Limits, layout: Layout) -> Limits {
    limits.with_layout(Some(layout)).with(Limit::CacheWhenFull, u64::from(!layout.in_cache().is_empty()))
}

fn deadline() -> Instant {
    Instant::now() + WAIT_MAX
}

fn refused(error: service::Error) -> anyhow::Error {
    anyhow!("the store refuses the change: {error:?}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_former_password_returns() {
        for bits in 0..3 << 6 {
            let [was_used, has_tenant, is_single, has_password, has_had_password, is_restored] =
                [0, 1, 2, 3, 4, 5].map(|bit| bits >> bit & 1 == 1);
            let has_changed = [None, Some(false), Some(true)][bits >> 6];
            let decision = decide(Facts {
                has_changed,
                was_used,
                has_tenant,
                is_single,
                is_restored,
                has_password,
                has_had_password,
            });
            if is_restored && has_changed.is_none() && has_tenant {
                assert_eq!(decision, if was_used { Decision::Revoke } else { Decision::Replace }, "{bits:b}");
            } else if has_changed == Some(false) || was_used {
                assert_eq!(decision, Decision::Nothing, "{bits:b}");
            } else if has_changed.is_none() && (!is_single || has_had_password) {
                assert_ne!(decision, Decision::Replace, "{bits:b}");
            } else {
                assert_eq!(decision, if has_tenant { Decision::Replace } else { Decision::Create }, "{bits:b}");
            }
        }
    }
}
