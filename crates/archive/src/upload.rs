//! One backup's multipart upload to a bucket.
//!
//! 1. Parts are sent one at a time. A part that fails or stalls is sent again, so an outage does not restart the upload.
//! 2. The upload is completed, and the object's size is compared with what was sent.
//! 3. An object of the right size counts as stored even if the completion reported an error, and one of the wrong size
//!    is deleted. After a failure the schedule makes a new backup under a new name, so failures that left objects would
//!    fill the bucket.

use std::time::Duration;

use anyhow::{anyhow, bail};
use bytes::{Bytes, BytesMut};
use futures_util::TryStreamExt;
use object_store::{
    MultipartId, ObjectStoreExt,
    aws::AmazonS3,
    multipart::{MultipartStore, PartId},
    path::Path,
};
use service::backups::{Pieces, TOO_LONG};
use tokio::time::timeout;

use crate::{cause, retry::Retrier};

/// How long the first request is retried. No work is lost yet, and wrong settings should be reported at once.
const BEGIN_BUDGET: Duration = Duration::from_secs(1);
/// How long a part, or the completion, is retried.
const PART_BUDGET: Duration = Duration::from_secs(600);
/// How long the check of the object's size is retried.
const CHECK_BUDGET: Duration = Duration::from_secs(10);
/// How long the cleanup after a failure may take.
const CLEANUP_TIME_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Upload {
    pub(crate) retrier: Retrier,
    pub(crate) path: Path,
    /// The size of all parts but the last. Some services demand that they are equal.
    pub(crate) part_bytes: usize,
}

impl Upload {
    /// Uploads the backup within `time_max`, and returns its size.
    pub(crate) async fn run(mut self, pieces: Pieces, time_max: Duration) -> anyhow::Result<u64> {
        let (mut begun, path) = (None, &self.path.clone());
        let storing = async {
            let begin = |client: AmazonS3| async move { client.create_multipart(path).await };
            let id = begun.insert(self.retrier.send("begin the upload", BEGIN_BUDGET, begin).await?);
            let (parts, bytes) = self.send_parts(id, pieces).await?;
            self.complete(id, parts, bytes).await?;
            Ok(bytes)
        };
        let stored = timeout(time_max, storing).await.unwrap_or_else(|_| Err(anyhow!(TOO_LONG)));
        if let (Err(_), Some(id)) = (&stored, &begun) {
            // Ignore a failure of the cleanup, and report the original error.
            let abort = |client: AmazonS3| async move { client.abort_multipart(path, id).await };
            drop(timeout(CLEANUP_TIME_MAX, self.retrier.send("abort the upload", Duration::ZERO, abort)).await);
        }
        stored
    }

    /// Returns the parts, and the sum of their sizes.
    async fn send_parts(&mut self, id: &MultipartId, mut pieces: Pieces) -> anyhow::Result<(Vec<PartId>, u64)> {
        let (mut parts, mut buffer, mut bytes) = (Vec::new(), BytesMut::new(), 0);
        while let Some(piece) = pieces.try_next().await? {
            bytes += piece.len() as u64;
            buffer.extend_from_slice(&piece);
            while buffer.len() > self.part_bytes {
                let part = buffer.split_to(self.part_bytes).freeze();
                parts.push(self.send_part(id, parts.len(), part).await?);
            }
        }
        parts.push(self.send_part(id, parts.len(), buffer.freeze()).await?);
        Ok((parts, bytes))
    }

    async fn send_part(&mut self, id: &MultipartId, index: usize, part: Bytes) -> anyhow::Result<PartId> {
        let (path, part) = (&self.path, &part);
        let put = |client: AmazonS3| async move { client.put_part(path, id, index, part.clone().into()).await };
        self.retrier.send_body(&format!("upload part {}", index + 1), PART_BUDGET, Some(part), put).await
    }

    async fn complete(&mut self, id: &MultipartId, parts: Vec<PartId>, bytes: u64) -> anyhow::Result<()> {
        let (path, parts) = (&self.path, &parts);
        let complete = |client: AmazonS3| async move { client.complete_multipart(path, id, parts.clone()).await };
        let completed = self.retrier.send("complete the upload", PART_BUDGET, complete).await;
        let head = |client: AmazonS3| async move { client.head(path).await };
        let found = self.retrier.send("check the object's size", CHECK_BUDGET, head).await;
        match (completed, found) {
            // If the answer to the completion was lost, its retry has failed with `NoSuchUpload` although the object exists.
            (_, Ok(object)) if object.size == bytes => Ok(()),
            (_, Ok(object)) => {
                let delete = |client: AmazonS3| async move { client.delete(path).await };
                drop(timeout(CLEANUP_TIME_MAX, self.retrier.send("delete the object", Duration::ZERO, delete)).await);
                bail!("the bucket has stored {} of the backup's {bytes} bytes", object.size)
            }
            (Err(error), Err(_)) => Err(error),
            (Ok(_), Err(error)) if matches!(error.downcast_ref(), Some(object_store::Error::NotFound { .. })) => {
                Err(error)
            }
            // The bucket has confirmed the upload. The credentials may lack the right to read.
            (Ok(_), Err(error)) => {
                tracing::warn!(reason = cause::describe(&error), "the size of a stored backup was not checked");
                Ok(())
            }
        }
    }
}
