//! Backups in an S3-compatible bucket. They are uploaded in parts, one at a time, and never touch the node's disk.
//!
//! The client always gets credentials from the file, so it never looks for any in the environment or at a metadata address.

use std::{net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use host::tls::{self, pem};
use object_store::{
    Certificate, ClientOptions, ObjectStoreExt, RetryConfig, StaticCredentialProvider,
    aws::{AmazonS3, AmazonS3Builder},
    list::{PaginatedListOptions, PaginatedListStore},
    path::{DELIMITER, Path},
};
use reqwest::Url;
use service::backups::Pieces;
use state::applied::Totals;

use super::{credentials, retry::Retrier, upload::Upload};
use crate::config::{BucketAddressing, Config};

/// The minimum size of an upload part. S3 requires at least 5 MiB.
const PART_BYTES_MIN: u64 = 8 << 20;
/// The number of parts to aim for. S3 allows twice as many, which leaves a margin for the estimated size of the backup.
const PARTS: u64 = 5_000;
/// An upper bound on the bytes that a backup stores for each key, in addition to the key and its value.
const KEY_OVERHEAD_BYTES: u64 = 80;
/// How long a request that lists or deletes backups is retried.
const RETENTION_BUDGET: Duration = Duration::from_secs(10);

pub(super) struct Bucket {
    /// The client's configuration, without the credentials.
    builder: AmazonS3Builder,
    credentials_file: PathBuf,
    folder: Path,
    time_max: Duration,
}

impl Bucket {
    pub(super) fn of(config: &Config) -> anyhow::Result<Self> {
        let location = config.backup_bucket.trim_start_matches("s3://");
        let (name, folder) = location.split_once('/').unwrap_or((location, ""));
        ensure!(
            is_name(name),
            "`backup_bucket` must read like \"s3://name/folder\"; a URL goes into `backup_endpoint`"
        );
        ensure!(is_name(&config.backup_region), "`backup_region` must read like \"eu-west-1\"");
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(name)
            .with_region(&config.backup_region)
            .with_client_options(client_options(config).context("`backup_ca_file`")?)
            .with_virtual_hosted_style_request(config.backup_addressing == BucketAddressing::VirtualHost)
            // `Retrier` handles retries.
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            // Not every S3-compatible service supports bulk deletes.
            .with_disable_bulk_delete(true);
        if !config.backup_endpoint.is_empty() {
            builder = builder.with_endpoint(endpoint(config, name)?.trim_end_matches('/'));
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

    /// Builds a client with the current contents of the credentials file.
    fn client(&self) -> anyhow::Result<AmazonS3> {
        tls::install_provider();
        let credentials = credentials::read(&self.credentials_file).context("`backup_credentials_file`")?;
        let builder = self.builder.clone().with_credentials(Arc::new(StaticCredentialProvider::new(credentials)));
        builder.build().context("`backup_bucket` cannot be used; a system without authorities needs `backup_ca_file`")
    }

    pub(super) async fn store(&self, name: &str, pieces: Pieces, totals: Totals) -> anyhow::Result<u64> {
        let part_bytes = PART_BYTES_MIN.max((totals.bytes + totals.keys * KEY_OVERHEAD_BYTES) / PARTS);
        let upload = Upload {
            client: self.client()?,
            retrier: Retrier::new(self.time_max),
            path: self.folder.clone().join(name),
            part_bytes: usize::try_from(part_bytes)?,
        };
        upload.run(pieces, self.time_max).await
    }

    /// Asks only for names that begin with `stem`. The client fails a whole listing that holds one key which it cannot parse,
    /// such as another program's `folder//file`.
    pub(super) async fn list(&self, stem: &str) -> anyhow::Result<Vec<String>> {
        let (client, prefix) = (self.client()?, self.folder.clone().join(stem));
        let (mut retrier, mut names) = (Retrier::new(self.time_max), Vec::new());
        let mut options = PaginatedListOptions { delimiter: Some(DELIMITER.into()), ..PaginatedListOptions::default() };
        loop {
            let list = || client.list_paginated(Some(prefix.as_ref()), options.clone());
            let page = retrier.send("list the backups", RETENTION_BUDGET, list).await?;
            names.extend(page.result.objects.iter().filter_map(|object| object.location.filename()).map(str::to_owned));
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            if options.page_token.is_none() {
                return Ok(names);
            }
        }
    }

    pub(super) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        let (client, path) = (self.client()?, self.folder.clone().join(name));
        let delete = || async {
            match client.delete(&path).await {
                // An earlier attempt has deleted it, and its answer was lost.
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                deleted => deleted,
            }
        };
        Retrier::new(self.time_max).send(&format!("delete {name}"), RETENTION_BUDGET, delete).await
    }
}

/// The URL that the client takes as its endpoint. For a virtual host, the client expects the bucket's name in it.
fn endpoint(config: &Config, bucket: &str) -> anyhow::Result<String> {
    match config.backup_addressing {
        BucketAddressing::Path => Ok(config.backup_endpoint.clone()),
        BucketAddressing::VirtualHost => {
            let mut url = Url::parse(&config.backup_endpoint).context("`backup_endpoint`")?;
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

fn client_options(config: &Config) -> anyhow::Result<ClientOptions> {
    let is_plain = config.backup_endpoint.starts_with("http://");
    let mut options = ClientOptions::new()
        .with_timeout_disabled()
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
