//! The server's periodic background tasks.

use std::{sync::Arc, time::Duration};

use service::Service;
use tokio::time::{MissedTickBehavior, interval};

/// How often idle callers are dropped from memory, in seconds.
const SWEEP_TICKS: u64 = 60;

/// Proposes the Cache's access counts, tells streams when to end, samples the metrics, and drops the state of idle
/// callers and client addresses. Runs until the task is aborted.
pub(crate) async fn run_periodic_tasks(service: Arc<Service>) {
    tokio::join!(service.report_accesses(), service.signal_streams(), sample_and_sweep(&service));
}

async fn sample_and_sweep(service: &Service) {
    let mut ticks = interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for tick in 0_u64.. {
        ticks.tick().await;
        service.metrics.sample();
        if let Err(error) = service.sample_stats() {
            tracing::warn!(?error, "the tenants' statistics lack evictions");
        }
        service.addresses.sweep();
        if tick % SWEEP_TICKS == 0 {
            service.callers.sweep();
        }
    }
}
