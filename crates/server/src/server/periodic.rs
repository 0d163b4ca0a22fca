//! The server's periodic background tasks.

use std::{collections::HashMap, sync::Arc, time::Duration};

use consensus::Rest;
use service::Service;
use tokio::time::Instant;

/// How often idle callers are dropped from memory, in seconds.
const SWEEP_TICKS: u64 = 60;
const OBSERVE_INTERVAL: Duration = Duration::from_millis(250);
/// A node whose threads run for less than this part of the time is idle.
const IDLE_DIVISOR: u32 = 100;

/// Proposes the Cache's access counts, fits quotas, tells streams when to end, samples the metrics, and drops the state of idle
/// callers and client addresses. Runs until the task is aborted.
pub(crate) async fn run_periodic_tasks(service: Arc<Service>, processors: usize) {
    let (accesses, quotas, streams) = (service.report_accesses(), service.report_quotas(), service.signal_streams());
    tokio::join!(
        accesses,
        quotas,
        streams,
        service.keep_quotas_fitted(),
        observe_processors(&service, processors),
        sample_and_sweep(&service),
        service.keep_passwords_salted()
    );
}

/// Tells the tenants' shares how much processor time the node gets. They never count on fewer than two processors.
async fn observe_processors(service: &Service, processors: usize) {
    let (mut last, mut last_at) = (HashMap::<u64, [Duration; 2]>::new(), Instant::now());
    if processors <= 2 {
        return;
    }
    let (mut timer, mut is_idle) = (service.timer(OBSERVE_INTERVAL), false);
    loop {
        timer.wait(Rest::Second.only_if(is_idle)).await;
        let (times, now): (HashMap<_, _>, _) = (platform::thread_times().into_iter().collect(), Instant::now());
        let [ran, waited] = [0, 1]
            .map(|at| times.iter().filter_map(|(thread, times)| times[at].checked_sub(last.get(thread)?[at])).sum());
        service.stats.processors().observe(now - last_at, ran, waited);
        (last, last_at, is_idle) = (times, now, ran < (now - last_at) / IDLE_DIVISOR);
    }
}

async fn sample_and_sweep(service: &Service) {
    let mut timer = service.timer(Duration::from_secs(1));
    for tick in 0_u64.. {
        service.metrics.sample();
        if let Err(error) = service.sample_stats() {
            tracing::warn!(?error, "the tenants' statistics lack evictions");
        }
        service.addresses.sweep();
        if tick % SWEEP_TICKS == 0 {
            service.callers.sweep();
        }
        timer.wait(Rest::Never).await;
    }
}
