//! Keeps the results of examinations for a while, so that frequent callers cost little.

use std::time::Duration;

use api::operating::Attention;
use tokio::{sync::Mutex, time::Instant};

/// What this node has last found.
#[derive(Default)]
pub struct Doctor {
    /// All findings, for the metrics.
    pub(crate) findings: Recent<Vec<Attention>>,
    pub(crate) tenants: Recent<Survey>,
}

/// The result of a pass over all tenants.
#[derive(Clone, Default)]
pub(crate) struct Survey {
    /// What they may still add to the Value Store.
    pub(crate) unused_bytes: u64,
    /// The quotas of those that use the Cache, and do not let it evict.
    pub(crate) cache_bytes: u64,
    pub(crate) findings: Vec<Attention>,
}

#[derive(Default)]
pub(crate) struct Recent<T>(Mutex<Option<(Instant, T)>>);

impl<T: Clone> Recent<T> {
    /// The kept result, or else that of `find`. `lifetime` gets the time that this has taken.
    pub(crate) async fn get<E>(
        &self,
        lifetime: fn(Duration) -> Duration,
        find: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut kept = self.0.lock().await;
        if let Some((_, found)) = kept.as_ref().filter(|(until, _)| Instant::now() < *until) {
            return Ok(found.clone());
        }
        let (began, found) = (Instant::now(), find.await?);
        *kept = Some((Instant::now() + lifetime(began.elapsed()), found.clone()));
        Ok(found)
    }
}
