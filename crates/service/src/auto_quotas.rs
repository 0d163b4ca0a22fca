//! Keeps the quotas that [follow the nodes](Limit::AutoQuotas) as large as the smallest volume and the smallest Cache allow.
//!
//! They stay ordinary numbers, which the leader commits whenever they are off by much. A quota on disk is a part of what the volumes' ledgers
//! [allow](storage::volume::Balance::stored_max). That does not count garbage, so deleting data never lowers it.

use std::time::Duration;

use consensus::Rest;
use state::{
    api_keys::Entity,
    command::Admin,
    ids::ApiKeyId,
    limits::{AutoQuotas, Limit, Limits},
};
use tokio::time::Instant;

use crate::{Error, Service};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(5);
/// Quotas are multiples of this.
const STEP_BYTES: u64 = 64 << 10;

/// What only a change of API keys changes.
#[derive(Default)]
struct Survey {
    control_version: Option<u64>,
    following: Vec<Entity>,
    /// The sums of all tenants' quotas, on disk and in memory.
    sums: [u128; 2],
}

/// What each of `count` tenants gets of `bytes`, if the others may still claim `promised_bytes`. Those get at most three quarters: their quotas
/// may add up to anything.
fn share(bytes: u64, promised_bytes: u128, count: usize) -> u64 {
    (bytes - promised_bytes.min(u128::from(bytes / 4 * 3)) as u64) / count.max(1) as u64
}

/// The new quota of a tenant, unless the old one is near enough.
fn fitted(old_bytes: u64, used_bytes: u64, room_bytes: u64, tolerance_bytes: u64) -> Option<u64> {
    let new_bytes = ((used_bytes + room_bytes) / STEP_BYTES * STEP_BYTES).max(used_bytes);
    (new_bytes.abs_diff(old_bytes) > tolerance_bytes.min(new_bytes / 8).max(STEP_BYTES)).then_some(new_bytes)
}

impl Service {
    /// Fits the quotas whenever this node leads, until the task is aborted.
    pub async fn keep_quotas_fitted(&self) {
        let (mut timer, mut survey) = (self.timer(POLL_INTERVAL), Survey::default());
        loop {
            let leads = self.values.status().is_leader;
            if leads && let Err(error) = self.fit(&mut survey).await {
                tracing::debug!(?error, "the quotas are not fitted; trying again");
            }
            // Compaction and other programs change the free space without an event.
            timer.wait(if leads && !survey.following.is_empty() { Rest::Second } else { Rest::UntilEvent }).await;
        }
    }

    /// Fits the quotas once, as far as this node knows the volumes.
    pub async fn fit_quotas(&self) -> Result<(), Error> {
        self.fit(&mut Survey::default()).await
    }

    async fn fit(&self, survey: &mut Survey) -> Result<(), Error> {
        for (id, quotas) in self.unfit_quotas(survey)? {
            self.administer(Admin::FitQuotas(id, quotas.into()), Instant::now() + COMMIT_WAIT_MAX).await?;
        }
        Ok(())
    }

    fn unfit_quotas(&self, survey: &mut Survey) -> Result<Vec<(ApiKeyId, Limits)>, Error> {
        let (control_version, state) = (Some(self.values.control_version()), self.values.local());
        if survey.control_version != control_version {
            let following = state.with_auto_quotas()?;
            let sums = if following.is_empty() { [0, 0] } else { state.quota_sums()? };
            *survey = Survey { control_version, following, sums };
        }
        let mut changes = Vec::new();
        for ((quota, bit), sum) in AutoQuotas::BITS.into_iter().zip(survey.sums) {
            let tenants = Vec::from_iter(survey.following.iter().filter(|it| it.limits[Limit::AutoQuotas] & bit != 0));
            let promised_bytes = sum.saturating_sub(tenants.iter().map(|it| u128::from(it.limits[quota])).sum());
            let (mut used, mut tolerance_bytes) = (vec![0; tenants.len()], 0);
            let room_bytes = match (quota, self.capacity()) {
                _ if tenants.is_empty() => continue,
                (Limit::BytesOnDisk, _) => {
                    used = tenants.iter().map(|it| Ok(state.usage(it.scope)?.bytes)).collect::<Result<_, Error>>()?;
                    let Some(bytes_max) = self.peer_service().stored_bytes_max() else { continue };
                    let used_bytes: u64 = used.iter().sum();
                    let others_bytes = state.applied()?.totals.bytes.saturating_sub(used_bytes);
                    let own_bytes = share(bytes_max, promised_bytes, 1).min(bytes_max.saturating_sub(others_bytes));
                    tolerance_bytes = self.volume.balance().tolerance().min(bytes_max / 32) / tenants.len() as u64;
                    own_bytes.saturating_sub(used_bytes) / tenants.len() as u64
                }
                (_, Some(capacity)) => share(capacity.cache_bytes, promised_bytes, tenants.len()),
                (_, None) => continue,
            };
            for (tenant, used_bytes) in tenants.into_iter().zip(used) {
                // The Cache's size changes only with the settings, so that quota can be exact.
                let new = match quota {
                    Limit::BytesOnDisk => fitted(tenant.limits[quota], used_bytes, room_bytes, tolerance_bytes),
                    _ => Some(room_bytes).filter(|bytes| *bytes != tenant.limits[quota]),
                };
                changes.extend(new.map(|bytes| (tenant.id, Limits::default().with(quota, bytes))));
            }
        }
        Ok(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_tenants_get_their_quotas_but_never_everything() {
        assert_eq!([0, 300, 750, u128::MAX].map(|promised| share(1_000, promised, 1)), [1_000, 700, 250, 250]);
        assert_eq!(share(1_000, 300, 2), 350);
    }

    #[test]
    fn a_quota_moves_only_when_it_is_off_by_much_and_never_below_the_usage() {
        const MIB: u64 = 1 << 20;
        let fit = |old, used, room| fitted(old * MIB, used * MIB + 1, room * MIB, 20 * MIB).map(|bytes| bytes / MIB);
        assert_eq!([fit(900, 100, 790), fit(900, 100, 600), fit(900, 100, 1_000)], [None, Some(700), Some(1_100)]);
        assert_eq!(fitted(900 * MIB, MIB + 1, 0, MIB), Some(MIB + 1));
    }
}
