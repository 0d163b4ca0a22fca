//! The server's periodic work beside the requests.

use std::{sync::Arc, time::Duration};

use service::Service;
use tokio::time::{MissedTickBehavior, interval};

/// How often callers that are not there any more are forgotten, in ticks of a second.
const SWEEP_TICKS: u64 = 60;

/// Tells the log what was read of the Cache, samples the metrics, and forgets callers and addresses that have not come for a while. Runs for as long as the task
/// lives.
pub(crate) async fn run_periodic_tasks(service: Arc<Service>) {
    tokio::join!(service.tell_sightings(), sample_and_sweep(&service));
}

async fn sample_and_sweep(service: &Service) {
    let mut ticks = interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for tick in 0_u64.. {
        ticks.tick().await;
        service.metrics.sample();
        service.addresses.sweep();
        if tick % SWEEP_TICKS == 0 {
            service.callers.sweep();
        }
    }
}
