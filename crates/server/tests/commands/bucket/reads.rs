//! Reads from a bucket as a restore does, and asks buckets for their versioning.

use std::{
    io::{ErrorKind, Read},
    path::Path,
    sync::Arc,
    time::Duration,
};

use ::backup::archive::Source;
use archive::{Bucket, BucketOptions, Destination, Remote, Versioning};
use consensus::env::System;
use futures_util::TryStreamExt;
use tempfile::tempdir;
use tokio::runtime::Runtime;

use crate::{
    harness::wait_for,
    minio::{Minio, write_credentials},
    mock_bucket::{Fault, MockBucket, Operation},
};

fn open(home: &Path, endpoint: &str, name: &str) -> Bucket {
    let options = BucketOptions {
        location: &format!("s3://{name}/db"),
        endpoint,
        is_virtual_host: false,
        region: "us-east-1",
        credentials_file: &write_credentials(home, ""),
        ca_file: None,
        time_max: Duration::from_secs(3600),
    };
    Bucket::new(&options).unwrap()
}

fn with_source(mock: &MockBucket, check: impl FnOnce(Remote)) {
    let (home, runtime) = (tempdir().unwrap(), Runtime::new().unwrap());
    let bucket = Arc::new(open(home.path(), &mock.url(), "backups"));
    check(Remote::new(bucket, Arc::new(System::new()), runtime.handle().clone()));
}

#[test]
fn downloads_and_listings_resume_and_outlast_throttling() {
    // The pauses after these refusals add up to more than a node's routine reads and listings wait.
    let mock = MockBucket::start(|operation, _, earlier| match (operation, earlier) {
        (Operation::Get, 0..=3) | (Operation::List, 1..=7) => Some(Fault::Refuse(503)),
        (Operation::Get, 4 | 10) => Some(Fault::BreakHalfway),
        (Operation::Get, 5..=8) => Some(Fault::Refuse(429)),
        (Operation::Get, 9) => Some(Fault::StallHalfway),
        _ => None,
    });
    let (file, names) = (Vec::from_iter((0..50_000).flat_map(u32::to_le_bytes)), ["a", "b", "c", "d", "e"]);
    mock.contents().objects.extend(names.map(|name| (format!("db/{name}"), file.clone())));
    with_source(&mock, |source| {
        std::thread::scope(|scope| {
            scope.spawn(|| assert_eq!(source.list("", "").unwrap(), names));
            let mut read = Vec::new();
            source.open("a").unwrap().read_to_end(&mut read).unwrap();
            assert!(read == file);
        });
    });
    assert_eq!(mock.contents().count(Operation::List), 3 + 7, "no page is listed twice");
}

#[test]
fn a_download_does_not_join_two_versions_of_a_file() {
    let mock = MockBucket::start(|_, _, _| Some(Fault::BreakHalfway));
    let (home, runtime) = (tempdir().unwrap(), Runtime::new().unwrap());
    let bucket = open(home.path(), &mock.url(), "backups").patient().unwrap();
    mock.contents().objects.insert("db/a".to_owned(), vec![1; 1000]);
    let download = runtime.block_on(bucket.read("a")).unwrap();
    mock.contents().objects.insert("db/a".to_owned(), vec![2; 1000]);
    let error = runtime.block_on(download.try_collect::<Vec<_>>()).unwrap_err();
    assert!(error.kind() == ErrorKind::Other && error.to_string().contains("was replaced"), "{error}");
}

#[test]
fn a_refusal_is_not_taken_for_an_outage() {
    let mock = MockBucket::start(|operation, _, earlier| match (operation, earlier) {
        (Operation::Get, 0) => Some(Fault::BreakHalfway),
        (Operation::Get, _) => Some(Fault::Refuse(404)),
        _ => Some(Fault::Refuse(403)),
    });
    mock.contents().objects.insert("db/a".to_owned(), vec![1; 1000]);
    with_source(&mock, |source| {
        assert_eq!(source.open("a").unwrap().read_to_end(&mut Vec::new()).unwrap_err().kind(), ErrorKind::NotFound);
        assert_eq!(source.list("", "").unwrap_err().kind(), ErrorKind::PermissionDenied);
    });
    assert_eq!(mock.contents().count(Operation::List), 1);
}

#[test]
fn a_bucket_says_whether_it_keeps_deleted_files() {
    let (home, runtime) = (tempdir().unwrap(), Runtime::new().unwrap());
    let ask = |endpoint: &str, name: &str| runtime.block_on(open(home.path(), endpoint, name).versioning());
    // Without a fault, the mock answers with a listing.
    for fault in [Some(Fault::Refuse(403)), None] {
        let mock = MockBucket::start(move |_, _, _| fault);
        assert_eq!(ask(&mock.url(), "backups"), Versioning::Unknown);
    }
    let Some(minio) = Minio::start(home.path()) else { return };
    let known = |name| wait_for("an answer", || Some(ask(&minio.url, name)).filter(|it| *it != Versioning::Unknown));
    minio.put("plain", &[]);
    assert_eq!(known("plain"), Versioning::Unversioned);
    for status in ["Enabled", "Suspended"] {
        let body = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        minio.put("plain?versioning=", &["--data", &body]);
        assert_eq!(known("plain"), Versioning::Versioned, "{status}");
    }
    minio.create_locked("locked");
    assert_eq!([known("locked"), ask(&minio.url, "absent")], [Versioning::Versioned, Versioning::Unknown]);
}
