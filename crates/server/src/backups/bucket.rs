//! Backups in an S3-compatible bucket. They are uploaded in parts, one at a time, and never touch the node's disk.
//!
//! The client always gets credentials from the file, so it never looks for any in the environment or at a metadata address.

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context, anyhow, ensure};
use bytes::BytesMut;
use futures_util::TryStreamExt;
use object_store::{
    Certificate, ClientOptions, MultipartUpload, ObjectStore, ObjectStoreExt, RetryConfig, StaticCredentialProvider,
    aws::{AmazonS3, AmazonS3Builder},
    path::Path,
};
use state::applied::Totals;
use tokio::time::timeout;

use super::{
    credentials,
    stream::{Pieces, TOO_LONG},
};
use crate::{
    config::Config,
    tls::{self, pem},
};

/// The least size of a part. S3 asks for 5 MiB.
const PART_BYTES_MIN: u64 = 8 << 20;
/// Half of the parts that S3 takes: the size of a backup is only guessed.
const PARTS: u64 = 5_000;
/// What a key takes in a backup beside its bytes, at most.
const KEY_OVERHEAD_BYTES: u64 = 80;
/// How long one request may take.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(300);
/// How often a request that has failed is sent again.
const RETRIES_MAX: usize = 4;
/// How long giving up an upload may take.
const ABORT_TIME_MAX: Duration = Duration::from_secs(10);

pub(super) struct Bucket {
    /// Everything but the credentials.
    builder: AmazonS3Builder,
    credentials_file: PathBuf,
    folder: Path,
    time_max: Duration,
}

impl Bucket {
    pub(super) fn of(config: &Config) -> anyhow::Result<Self> {
        let place = config.backup_bucket.trim_start_matches("s3://");
        let (name, folder) = place.split_once('/').unwrap_or((place, ""));
        ensure!(
            is_name(name),
            "`backup_bucket` must read like \"s3://name/folder\"; a URL goes into `backup_endpoint`"
        );
        ensure!(is_name(&config.backup_region), "`backup_region` must read like \"eu-west-1\"");
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(name)
            .with_region(&config.backup_region)
            .with_client_options(client_options(config).context("`backup_ca_file`")?)
            .with_retry(RetryConfig { max_retries: RETRIES_MAX, ..RetryConfig::default() })
            // Not every service has it.
            .with_disable_bulk_delete(true);
        if !config.backup_endpoint.is_empty() {
            builder = builder.with_endpoint(config.backup_endpoint.trim_end_matches('/'));
        }
        let bucket = Self {
            builder,
            credentials_file: config.backup_credentials_file.clone().context("`backup_credentials_file` is not set")?,
            folder: Path::parse(folder).context("`backup_bucket`")?,
            time_max: Duration::from_millis(config.backup_time_max_ms),
        };
        bucket.client()?;
        Ok(bucket)
    }

    /// A client with the credentials that the file holds now.
    fn client(&self) -> anyhow::Result<AmazonS3> {
        tls::install_provider();
        let credentials = credentials::read(&self.credentials_file).context("`backup_credentials_file`")?;
        let builder = self.builder.clone().with_credentials(Arc::new(StaticCredentialProvider::new(credentials)));
        builder.build().context("`backup_bucket` cannot be used; a system without authorities needs `backup_ca_file`")
    }

    pub(super) async fn store(&self, name: &str, pieces: Pieces, totals: Totals) -> anyhow::Result<u64> {
        let (client, path) = (self.client()?, self.folder.clone().join(name));
        let part_bytes = PART_BYTES_MIN.max((totals.bytes + totals.keys * KEY_OVERHEAD_BYTES) / PARTS);
        let mut upload = None;
        let storing = async {
            let begun = upload.insert(client.put_multipart(&path).await?);
            let bytes = send(&mut **begun, pieces, usize::try_from(part_bytes)?).await?;
            // A proxy may answer 200 to anything.
            let found = client.head(&path).await?.size;
            ensure!(found == bytes, "the bucket holds {found} of its {bytes} bytes");
            Ok(bytes)
        };
        let stored = timeout(self.time_max, storing).await.unwrap_or_else(|_| Err(anyhow!(TOO_LONG)));
        if let (Err(_), Some(upload)) = (&stored, &mut upload) {
            // The first failure is the one to report.
            drop(timeout(ABORT_TIME_MAX, upload.abort()).await);
        }
        stored
    }

    pub(super) async fn list(&self) -> anyhow::Result<Vec<String>> {
        let objects = self.client()?.list_with_delimiter(Some(&self.folder)).await?.objects;
        Ok(objects.iter().filter_map(|object| object.location.filename()).map(str::to_owned).collect())
    }

    pub(super) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        Ok(self.client()?.delete(&self.folder.clone().join(name)).await?)
    }
}

/// Sends parts of equal size, as some services demand, and returns the size of all.
async fn send(upload: &mut dyn MultipartUpload, mut pieces: Pieces, part_bytes: usize) -> anyhow::Result<u64> {
    let (mut part, mut bytes) = (BytesMut::new(), 0);
    while let Some(piece) = pieces.try_next().await? {
        bytes += piece.len() as u64;
        part.extend_from_slice(&piece);
        while part.len() > part_bytes {
            upload.put_part(part.split_to(part_bytes).freeze().into()).await?;
        }
    }
    upload.put_part(part.freeze().into()).await?;
    upload.complete().await?;
    Ok(bytes)
}

fn client_options(config: &Config) -> anyhow::Result<ClientOptions> {
    let is_plain = config.backup_endpoint.starts_with("http://");
    let mut options = ClientOptions::new()
        .with_timeout(REQUEST_TIME_MAX)
        .with_allow_http(is_plain)
        .with_no_system_certificates(is_plain || config.backup_ca_file.is_some());
    if let Some(path) = &config.backup_ca_file {
        for authority in pem::certificates(&pem::read(path)?, path)? {
            options = options.with_root_certificate(Certificate::from_der(&authority)?);
        }
    }
    Ok(options)
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}
