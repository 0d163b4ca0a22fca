//! The permits that keep slow commands from holding up other tenants. All but light commands wait for a permit, and run
//! outside the connections' threads.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use commands::Load;
use state::ids::ScopeId;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};

use crate::{Executor, deadlines::latest_start, error::Error};

/// How many scripts run at once on a node.
const SCRIPTS_AT_ONCE: usize = 4;
/// How many scans of one tenant run at once on a node.
const TENANT_SCANS_AT_ONCE: usize = 8;

/// Limits how many scripts run on the node, and how many scripts and scans of each tenant. Permits are given in order of
/// arrival.
pub(crate) struct Permits {
    scripts: Arc<Semaphore>,
    tenants: Mutex<HashMap<(ScopeId, bool), Weak<Semaphore>>>,
}

impl Default for Permits {
    fn default() -> Self {
        Self { scripts: Arc::new(Semaphore::new(SCRIPTS_AT_ONCE)), tenants: Mutex::default() }
    }
}

impl Permits {
    fn of_tenant(&self, scope: ScopeId, is_script: bool) -> Arc<Semaphore> {
        let mut tenants = self.tenants.lock().unwrap_or_else(PoisonError::into_inner);
        tenants.get(&(scope, is_script)).and_then(Weak::upgrade).unwrap_or_else(|| {
            // Prune only when the map would have to grow, so that the cost is amortized.
            if tenants.len() == tenants.capacity() {
                tenants.retain(|_, permits| permits.strong_count() > 0);
            }
            let permits = Arc::new(Semaphore::new(if is_script { 1 } else { TENANT_SCANS_AT_ONCE }));
            tenants.insert((scope, is_script), Arc::downgrade(&permits));
            permits
        })
    }
}

/// The right to compute for long. Dropping it lets the next command start.
pub struct Permit {
    _tenant: OwnedSemaphorePermit,
    _node: OwnedSemaphorePermit,
}

impl Executor {
    /// Waits for the permit of a scan or a script that must be answered by `deadline`.
    pub async fn permit(&self, load: Load, scope: ScopeId, deadline: Instant) -> Result<Permit, Error> {
        let acquire = async |permits: Arc<Semaphore>| permits.acquire_owned().await.expect("it is never closed");
        let permit = async {
            let is_script = load == Load::Script;
            let of_node = if is_script { &self.permits.scripts } else { &self.service.in_flight.scans };
            Permit {
                _tenant: acquire(self.permits.of_tenant(scope, is_script)).await,
                _node: acquire(of_node.clone()).await,
            }
        };
        timeout_at(latest_start(load, deadline), permit).await.map_err(|_| service::Error::Overloaded.into())
    }
}
