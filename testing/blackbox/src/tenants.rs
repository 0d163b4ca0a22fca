//! Creates and deletes tenants, and changes one tenant's quotas, while clients use them.

use std::{
    sync::{PoisonError, atomic::Ordering},
    time::{Duration, Instant},
};

use insidb_client::{ApiKey, Client, Code, Error, account::LimitsPatch};
use insidb_testkit::Random;
use tokio::time::sleep;

use crate::{
    clients::{ANSWER_WAIT_MAX, PASSING, Purpose, Tenant, World},
    cluster::NODES,
    record::{Bytes, Event},
    watch,
};

/// A rate limit that clients never reach.
const RATE: i64 = 10_000_000;
/// How long a tenant's deletion may take after the last fault.
const DELETE_WAIT_MAX: Duration = Duration::from_secs(90);
/// The pause before a call is made again.
const PACE: Duration = Duration::from_millis(100);
/// How often a tenant's usage is read after a change of its quotas.
const LOOKS: usize = 6;

/// Makes the operators' calls, at one node after another.
pub(crate) struct Operator<'a> {
    world: &'a World,
    admins: Vec<Client>,
    random: Random,
}

impl<'a> Operator<'a> {
    pub(crate) fn new(world: &'a World, root_key: &str, purpose: &str) -> anyhow::Result<Self> {
        let client = |node: &_| watch::client(*node, root_key, ANSWER_WAIT_MAX);
        let admins = world.nodes.iter().map(client).collect::<Result<_, _>>()?;
        Ok(Self { world, admins, random: Random::new(world.seed).fork(purpose) })
    }

    fn any(&mut self) -> usize {
        usize::try_from(self.random.below(NODES as u64)).unwrap_or(0)
    }

    /// Creates a tenant through any node. Returns `None` if the run ends first.
    pub(crate) async fn make(&mut self, name: &str, purpose: Purpose) -> anyhow::Result<Option<Tenant>> {
        let made = loop {
            if self.world.is_over() {
                return Ok(None);
            }
            let node = self.any();
            match self.admins[node].admin().create_key(name, None).await {
                Ok(made) => break made,
                // If the tenant was created anyway, it has no client and no data.
                Err(error) => self.check(&error)?,
            }
            sleep(PACE).await;
        };
        let mut limits = LimitsPatch::default();
        limits.rate_per_second_data_limit = Some(RATE);
        while !self.world.is_over() {
            let node = self.any();
            match self.admins[node].admin().set_limits(ApiKey::Uuid(made.key_uuid.clone()), limits).await {
                Ok(()) => {
                    let tenant = Tenant { name: name.to_owned(), key: made.key, uuid: made.key_uuid, purpose };
                    self.world.tenants.write().unwrap_or_else(PoisonError::into_inner).push(tenant.clone());
                    return Ok(Some(tenant));
                }
                Err(error) => self.check(&error)?,
            }
            sleep(PACE).await;
        }
        Ok(None)
    }

    /// Records `error` as a violation, unless a fault can explain it.
    fn check(&self, error: &Error) -> anyhow::Result<()> {
        let is_explained = match error {
            Error::Refused(refusal) => matches!(
                refusal.code,
                Some(Code::NoLeader | Code::NoQuorum | Code::Overloaded | Code::DiskFull | Code::OutcomeUnknown)
            ),
            Error::OutcomeUnknown { refusal, .. } => {
                refusal.as_ref().is_none_or(|refusal| refusal.code == Some(Code::OutcomeUnknown))
            }
            Error::Unreachable { .. } | Error::Interrupted { .. } => true,
            Error::Config(_) | Error::UnexpectedAnswer { .. } => false,
        };
        if is_explained { Ok(()) } else { self.world.recorder.wrong(format!("an operator's call: {error}")) }
    }

    /// Creates and deletes tenants until the run is over.
    pub(crate) async fn come_and_go(mut self) -> anyhow::Result<()> {
        for n in 0.. {
            let Some(tenant) = self.make(&format!("{PASSING}{n}"), Purpose::Passing).await? else { break };
            let lifetime_ms = 2_000 + self.random.below(6_000);
            self.wait(lifetime_ms).await;
            self.delete(&tenant).await?;
            // Let the tenant's clients keep using the deleted API key for a while.
            self.wait(1_000).await;
            self.world.tenants.write().unwrap_or_else(PoisonError::into_inner).retain(|it| it.uuid != tenant.uuid);
        }
        Ok(())
    }

    async fn wait(&self, millis: u64) {
        for _ in 0..millis / 50 {
            if self.world.is_over() {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Deletes a tenant through any node. Keeps trying after the run ends, since none of its data may remain.
    async fn delete(&mut self, tenant: &Tenant) -> anyhow::Result<()> {
        let mut deadline = None;
        loop {
            if self.world.is_over()
                && Instant::now() > *deadline.get_or_insert_with(|| Instant::now() + DELETE_WAIT_MAX)
            {
                return self.world.recorder.wrong(format!("{} cannot be deleted in the end", tenant.name));
            }
            let node = self.any();
            let called_ns = self.world.recorder.now_ns();
            match self.admins[node].admin().delete_key(ApiKey::Uuid(tenant.uuid.clone())).await {
                Ok(()) => {
                    let returned_ns = self.world.recorder.now_ns();
                    self.world.deleted.lock().unwrap_or_else(PoisonError::into_inner).push(tenant.clone());
                    let tenant = tenant.name.clone();
                    return self.world.recorder.event(&Event::Deleted { tenant, called_ns, returned_ns });
                }
                // An earlier attempt deleted the tenant but its response was lost, so there is no acknowledgement to
                // record.
                Err(error) if error.code() == Some(Code::ApiKeyNotFound) => return Ok(()),
                Err(error) => self.check(&error)?,
            }
            sleep(PACE).await;
        }
    }

    /// Moves a tenant's quotas above and below its usage until the run is over, and records the usage in between.
    pub(crate) async fn move_quotas(mut self, tenant: Tenant) -> anyhow::Result<()> {
        let clients: Vec<Client> = (self.world.nodes.iter())
            .map(|node| watch::client(*node, &tenant.key, ANSWER_WAIT_MAX))
            .collect::<Result<_, _>>()?;
        let mut used = Bytes { disk: 5_000, memory: 5_000 };
        while !self.world.is_over() {
            let around = |used: u64, random: &mut Random| used / 2 + random.below(used + 5_000);
            let quotas =
                Bytes { disk: around(used.disk, &mut self.random), memory: around(used.memory, &mut self.random) };
            self.set_quotas(&tenant, quotas).await?;
            for _ in 0..LOOKS {
                let node = self.any();
                let called_ns = self.world.recorder.now_ns();
                match clients[node].limits().await {
                    Ok(limits) => {
                        let returned_ns = self.world.recorder.now_ns();
                        used = Bytes { disk: limits.usage.bytes_on_disk, memory: limits.usage.bytes_in_memory };
                        let tenant = tenant.name.clone();
                        self.world.recorder.event(&Event::Usage {
                            tenant,
                            node,
                            called_ns,
                            returned_ns,
                            usage: used,
                        })?;
                    }
                    Err(error) => self.check(&error)?,
                }
                self.wait(200).await;
            }
        }
        Ok(())
    }

    async fn set_quotas(&mut self, tenant: &Tenant, quotas: Bytes) -> anyhow::Result<()> {
        let node = self.any();
        let mut limits = LimitsPatch::default();
        limits.bytes_on_disk = i64::try_from(quotas.disk).ok();
        limits.bytes_in_memory = i64::try_from(quotas.memory).ok();
        let called_ns = self.world.recorder.now_ns();
        let returned_ns = match self.admins[node].admin().set_limits(ApiKey::Uuid(tenant.uuid.clone()), limits).await {
            Ok(()) => Some(self.world.recorder.now_ns()),
            Err(error) => {
                self.check(&error)?;
                match error {
                    // The change was certainly not applied, so there is nothing to record.
                    Error::Refused(_) | Error::Unreachable { .. } => return Ok(()),
                    _ => None,
                }
            }
        };
        self.world.recorder.event(&Event::Quotas { tenant: tenant.name.clone(), called_ns, returned_ns, quotas })
    }
}

/// Signals all tasks that the run is over.
pub(crate) fn end(world: &World) {
    world.stop.store(true, Ordering::Relaxed);
}
