//! An S3-compatible bucket as the destination. Backups are uploaded in parts, one at a time, and never touch the node's disk.
//!
//! The client always gets credentials from the file, so it never looks for any in the environment or at a metadata address.

use std::{net::IpAddr, sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use host::tls::pem;
use object_store::{
    Certificate, ClientOptions, ObjectStoreExt, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder},
    list::{PaginatedListOptions, PaginatedListStore},
    path::{DELIMITER, Path},
};
use reqwest::Url;
use service::backups::Pieces;
use state::applied::Totals;

use crate::{
    Destination,
    connector::Connector,
    destination::Answer,
    download,
    retry::Retrier,
    upload::Upload,
    versioning::{self, Versioning},
};

/// The minimum size of an upload part. S3 requires at least 5 MiB.
const PART_BYTES_MIN: u64 = 8 << 20;
/// The number of parts to aim for. S3 allows twice as many, which leaves a margin for the estimated size of the backup.
const PARTS: u64 = 5_000;
/// An upper bound on the bytes that a backup stores for each key, in addition to the key and its value.
const KEY_OVERHEAD_BYTES: u64 = 80;
/// How long a request that lists or deletes is retried, and one that opens a file.
const RETENTION_BUDGET: Duration = Duration::from_secs(10);
const READ_BUDGET: Duration = Duration::from_secs(1);
/// How long a restore retries each read and each page of a listing. Giving up would waste all that it has read.
const PATIENT_BUDGET: Duration = Duration::from_secs(120);
/// The first timeout for storing or opening a piece is short, so that a stalled request costs the archive only seconds. It
/// grows by a second for so many bytes.
const PIECE_TIMEOUT: Duration = Duration::from_secs(5);
const PIECE_BYTES_PER_S: usize = 100_000;

/// The settings of a bucket.
pub struct BucketOptions<'a> {
    /// As in `s3://name/folder`.
    pub location: &'a str,
    /// The URL of the service. Empty for Amazon S3.
    pub endpoint: &'a str,
    /// Whether the bucket's name goes into the host name.
    pub is_virtual_host: bool,
    /// The region.
    pub region: &'a str,
    /// The file with the credentials.
    pub credentials_file: &'a std::path::Path,
    /// The file with the authorities to trust in place of the system's.
    pub ca_file: Option<&'a std::path::Path>,
    /// The time limit for one backup.
    pub time_max: Duration,
}

/// A folder in a bucket.
#[derive(Clone)]
pub struct Bucket {
    connector: Arc<Connector>,
    region: String,
    read_budget: Duration,
    list_budget: Duration,
    folder: Path,
    time_max: Duration,
}

impl Bucket {
    /// Checks the settings. No request is sent.
    ///
    /// # Errors
    /// When one of them, or a file that they name, cannot be used.
    pub fn new(config: &BucketOptions<'_>) -> anyhow::Result<Self> {
        let location = config.location.trim_start_matches("s3://");
        let (name, folder) = location.split_once('/').unwrap_or((location, ""));
        ensure!(
            is_name(name),
            "`backup_bucket` must read like \"s3://name/folder\"; a URL goes into `backup_endpoint`"
        );
        ensure!(is_name(config.region), "`backup_region` must read like \"eu-west-1\"");
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(name)
            .with_region(config.region)
            .with_virtual_hosted_style_request(config.is_virtual_host)
            // `Retrier` handles retries.
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            // Not every S3-compatible service supports bulk deletes.
            .with_disable_bulk_delete(true);
        if !config.endpoint.is_empty() {
            builder = builder.with_endpoint(endpoint(config, name)?.trim_end_matches('/'));
        }
        let options = client_options(config).context("`backup_ca_file`")?;
        Ok(Self {
            folder: Path::parse(folder).context("`backup_bucket`")?,
            connector: Arc::new(Connector::new(builder, &options, config.credentials_file.to_owned())?),
            region: config.region.to_owned(),
            read_budget: READ_BUDGET,
            list_budget: RETENTION_BUDGET,
            time_max: config.time_max,
        })
    }

    fn path(&self, name: &str) -> Path {
        name.split(DELIMITER).fold(self.folder.clone(), |path, part| path.join(part))
    }

    async fn upload(&self, name: &str, pieces: Pieces, totals: Totals) -> anyhow::Result<u64> {
        let part_bytes = PART_BYTES_MIN.max((totals.bytes + totals.keys * KEY_OVERHEAD_BYTES) / PARTS);
        let upload = Upload {
            retrier: Retrier::new(&self.connector, self.time_max),
            path: self.path(name),
            part_bytes: usize::try_from(part_bytes)?,
        };
        upload.run(pieces, self.time_max).await
    }

    /// Asks only for names that begin with `prefix`. The client fails a whole listing that holds one key which it cannot parse,
    /// such as another program's `folder//file`.
    async fn names(&self, prefix: &str, after: &str) -> anyhow::Result<Vec<String>> {
        let root = if self.folder.as_ref().is_empty() { String::new() } else { format!("{}{DELIMITER}", self.folder) };
        let (prefix, offset) = (&format!("{root}{prefix}"), (!after.is_empty()).then(|| format!("{root}{after}")));
        let (mut retrier, mut names) = (Retrier::new(&self.connector, self.time_max), Vec::new());
        let mut options =
            PaginatedListOptions { delimiter: Some(DELIMITER.into()), offset, ..PaginatedListOptions::default() };
        loop {
            let wanted = &options;
            let list = |client: AmazonS3| async move { client.list_paginated(Some(prefix), wanted.clone()).await };
            let page = retrier.send("list the backups", self.list_budget, list).await?;
            let found = page.result.objects.iter().filter_map(|object| object.location.as_ref().strip_prefix(&root));
            names.extend(found.filter(|name| *name > after).map(str::to_owned));
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            if options.page_token.is_none() {
                return Ok(names);
            }
        }
    }

    async fn remove(&self, name: &str) -> anyhow::Result<()> {
        let path = &self.path(name);
        let delete = |client: AmazonS3| async move {
            match client.delete(path).await {
                // An earlier attempt has deleted it, and its answer was lost.
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                deleted => deleted,
            }
        };
        Retrier::new(&self.connector, self.time_max).send(&format!("delete {name}"), RETENTION_BUDGET, delete).await
    }
}

impl Destination for Bucket {
    fn store<'a>(&'a self, _: &'a str, name: &'a str, pieces: Pieces, totals: Totals) -> Answer<'a, u64> {
        self.upload(name, pieces, totals).boxed()
    }

    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        Box::pin(async move {
            let (path, bytes) = (&self.path(name), &bytes);
            let timeout = PIECE_TIMEOUT + Duration::from_secs((bytes.len() / PIECE_BYTES_PER_S) as u64);
            let put = |client: AmazonS3| async move { client.put(path, bytes.clone().into()).await };
            let mut retrier = Retrier::with_timeout(&self.connector, timeout);
            retrier.send_body("store a piece", Duration::ZERO, Some(bytes), put).await.map(drop)
        })
    }

    fn read<'a>(&'a self, name: &'a str) -> Answer<'a, Pieces> {
        let retrier = Retrier::with_timeout(&self.connector, PIECE_TIMEOUT);
        download::begin(retrier, self.path(name), self.read_budget).boxed()
    }

    fn list<'a>(&'a self, prefix: &'a str, after: &'a str) -> Answer<'a, Vec<String>> {
        self.names(prefix, after).boxed()
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        self.remove(name).boxed()
    }

    fn versioning(&self) -> BoxFuture<'_, Versioning> {
        versioning::ask(&self.connector, &self.region).boxed()
    }

    fn patient(&self) -> Option<Arc<dyn Destination>> {
        Some(Arc::new(Self { read_budget: PATIENT_BUDGET, list_budget: PATIENT_BUDGET, ..self.clone() }))
    }
}

/// The URL that the client takes as its endpoint. For a virtual host, the client expects the bucket's name in it.
fn endpoint(config: &BucketOptions<'_>, bucket: &str) -> anyhow::Result<String> {
    match config.is_virtual_host {
        false => Ok(config.endpoint.to_owned()),
        true => {
            let mut url = Url::parse(config.endpoint).context("`backup_endpoint`")?;
            let host = url.host_str().unwrap_or_default().to_owned();
            ensure!(
                host.trim_matches(['[', ']']).parse::<IpAddr>().is_err(),
                "`backup_addressing = \"virtual-host\"` needs a host name in `backup_endpoint`, not an IP address"
            );
            url.set_host(Some(&format!("{bucket}.{host}"))).context("`backup_bucket` cannot be part of a host name")?;
            Ok(url.into())
        }
    }
}

fn client_options(config: &BucketOptions<'_>) -> anyhow::Result<ClientOptions> {
    let is_plain = config.endpoint.starts_with("http://");
    let mut options = ClientOptions::new()
        .with_timeout_disabled()
        .with_allow_http(is_plain)
        .with_no_system_certificates(is_plain || config.ca_file.is_some());
    if let Some(path) = config.ca_file {
        for authority in pem::certificates(&pem::read(path)?, path)? {
            options = options.with_root_certificate(Certificate::from_der(&authority)?);
        }
    }
    Ok(options)
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}
