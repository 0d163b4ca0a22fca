//! A backup that is streamed from a node.

use bytes::Bytes;

use crate::error::Error;
use crate::transport::Transport;

/// The whole Value Store as of one moment, compressed, a piece at a time. It is complete when [`Backup::piece`] has returned
/// `None`: a node that aborts a backup closes the connection.
#[derive(Debug)]
#[non_exhaustive]
pub struct Backup {
    response: reqwest::Response,
}

impl Backup {
    pub(crate) fn new(response: reqwest::Response) -> Self {
        Self { response }
    }

    /// Returns the next chunk of the backup, or `None` at the end.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if the stream breaks off.
    pub async fn piece(&mut self) -> Result<Option<Bytes>, Error> {
        let piece = self.response.chunk().await;
        piece.map_err(|error| Transport::broken_off(self.response.url(), &error))
    }
}
