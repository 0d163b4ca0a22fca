//! Records a fault outside openraft that requires the group to stop.

use tokio::sync::watch;

/// The message of the first reported fault. Clones share it.
#[derive(Clone, Default)]
pub(super) struct FirstFault(watch::Sender<Option<String>>);

impl FirstFault {
    /// Records `reason`, unless a fault was already reported.
    pub(super) fn note(&self, reason: String) {
        self.0.send_if_modified(|noted| {
            let is_first = noted.is_none();
            if is_first {
                *noted = Some(reason);
            }
            is_first
        });
    }

    /// Waits for the first fault, and returns its message.
    pub(super) async fn noted(&self) -> String {
        // The channel cannot close, because `self` holds the sender.
        self.0.subscribe().wait_for(Option::is_some).await.ok().and_then(|fault| fault.clone()).unwrap_or_default()
    }
}
