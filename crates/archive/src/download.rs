//! One file's download from a bucket. After a break or a stall, it resumes at the next byte.

use std::{io, time::Duration};

use anyhow::ensure;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream, stream::BoxStream};
use object_store::{GetOptions, ObjectMeta, ObjectStore, aws::AmazonS3, path::Path};
use service::backups::Pieces;
use tokio::time::timeout;

use crate::{cause, destination::kind_of, retry::Retrier};

type Body = BoxStream<'static, object_store::Result<Bytes>>;

struct Download {
    retrier: Retrier,
    /// How long to retry without receiving a byte.
    budget: Duration,
    object: ObjectMeta,
    body: Body,
    received_bytes: u64,
}

/// Opens the file, and returns its contents.
pub(crate) async fn begin(mut retrier: Retrier, path: Path, budget: Duration) -> anyhow::Result<Pieces> {
    let (object, body) = retrier.send("read a file", budget, |client| open(client, &path, 0)).await?;
    let download = Download { retrier, budget, object, body, received_bytes: 0 };
    let chunks = stream::try_unfold(download, Download::next);
    Ok(chunks.map_err(|error| io::Error::new(kind_of(&error), cause::describe(&error))).boxed())
}

/// Succeeds only with the first chunk, so that answers which break before it count against the budget.
async fn open(client: AmazonS3, path: &Path, from: u64) -> object_store::Result<(ObjectMeta, Body)> {
    let answer = client.get_opts(path, GetOptions::default().with_range((from > 0).then_some(from..))).await?;
    let (object, mut body) = (answer.meta.clone(), answer.into_stream().fuse());
    let first = body.try_next().await?;
    Ok((object, stream::iter(first.map(Ok)).chain(body).boxed()))
}

impl Download {
    async fn next(mut self) -> anyhow::Result<Option<(Bytes, Self)>> {
        loop {
            match timeout(self.retrier.timeout, self.body.try_next()).await {
                Ok(Ok(Some(chunk))) => {
                    self.received_bytes += chunk.len() as u64;
                    return Ok(Some((chunk, self)));
                }
                _ if self.received_bytes >= self.object.size => return Ok(None),
                Ok(Ok(None)) => anyhow::bail!("the bucket has sent only a part of the file; try again"),
                Ok(Err(_)) | Err(_) => self.resume().await?,
            }
        }
    }

    async fn resume(&mut self) -> anyhow::Result<()> {
        let (path, from) = (&self.object.location, self.received_bytes);
        tracing::warn!(file = %path, received_bytes = from, "a download from the bucket has broken off, and is resumed");
        let (object, body) =
            self.retrier.send("resume a download", self.budget, |client| open(client, path, from)).await?;
        let is_same = object.e_tag == self.object.e_tag && object.size == self.object.size;
        ensure!(is_same, "the file was replaced during its download; try again");
        self.body = body;
        Ok(())
    }
}
