//! The part of S3 that backups use, on loopback, with faults that a test chooses.

use std::{
    collections::{BTreeMap, HashMap},
    future::pending,
    io,
    sync::{Arc, Mutex, MutexGuard},
};

use axum::{
    Router,
    body::{Body, Bytes, to_bytes},
    extract::{Query, Request, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, stream};
use percent_encoding::percent_decode_str;
use sha2::{Digest, Sha256};
use tokio::{net::TcpListener, runtime::Runtime};

/// Keys in one page of a listing.
const PAGE_KEYS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Begin,
    Part,
    Complete,
    Abort,
    Head,
    Put,
    Get,
    List,
    Delete,
}

#[derive(Clone, Copy)]
pub(crate) enum Fault {
    /// Answers with this status, and does nothing.
    Refuse(u16),
    /// Never answers.
    Stall,
    /// Does the operation, and answers 500.
    LoseAnswer,
    /// Does the operation without the first byte of the body.
    Truncate,
    /// Sends half of an object, and closes the connection.
    BreakHalfway,
    /// Sends half of an object, and then nothing.
    StallHalfway,
}

#[derive(Default)]
pub(crate) struct Contents {
    pub(crate) objects: BTreeMap<String, Vec<u8>>,
    /// The operation of each request so far.
    operations: Vec<Operation>,
    /// Their hosts and paths.
    pub(crate) urls: Vec<String>,
    /// The session token of the last part.
    pub(crate) token: Option<String>,
    /// The parts of unfinished uploads, by key and number.
    uploads: HashMap<String, BTreeMap<u32, Bytes>>,
}

/// Chooses a fault from the operation, its key, and the number of earlier requests with that operation.
type Faults = dyn Fn(Operation, &str, usize) -> Option<Fault> + Send + Sync;
type Shared = (Arc<Mutex<Contents>>, Arc<Faults>);

/// The bucket `backups`. Like one with object lock, it refuses a body without a checksum.
pub(crate) struct MockBucket {
    pub(crate) port: u16,
    contents: Arc<Mutex<Contents>>,
    _runtime: Runtime,
}

impl MockBucket {
    pub(crate) fn start(faults: impl Fn(Operation, &str, usize) -> Option<Fault> + Send + Sync + 'static) -> Self {
        let (runtime, contents) = (Runtime::new().unwrap(), Arc::default());
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let port = listener.local_addr().unwrap().port();
        let shared: Shared = (Arc::clone(&contents), Arc::new(faults));
        runtime.spawn(axum::serve(listener, Router::new().fallback(serve).with_state(shared)).into_future());
        Self { port, contents, _runtime: runtime }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub(crate) fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap()
    }
}

async fn serve(
    State((contents, faults)): State<Shared>,
    Query(query): Query<HashMap<String, String>>,
    request: Request,
) -> Response {
    let path = percent_decode_str(request.uri().path()).decode_utf8().unwrap().into_owned();
    let url = format!("{}{path}", request.headers()["host"].to_str().unwrap());
    let key = path.trim_start_matches("/backups").trim_start_matches('/');
    let operation = match (request.method().as_str(), query.contains_key("uploadId")) {
        ("POST", false) => Operation::Begin,
        ("PUT", true) => Operation::Part,
        ("POST", true) => Operation::Complete,
        ("DELETE", true) => Operation::Abort,
        ("HEAD", false) => Operation::Head,
        ("PUT", false) => Operation::Put,
        ("GET", false) if key.is_empty() => Operation::List,
        ("GET", false) => Operation::Get,
        ("DELETE", false) => Operation::Delete,
        other => panic!("unexpected request: {other:?}"),
    };
    let (head, body) = request.into_parts();
    let header = |name: &str| head.headers.get(name).map(|value| value.to_str().unwrap().to_owned());
    if matches!(operation, Operation::Part | Operation::Put) && header("content-md5").is_none() {
        return refusal(400);
    }
    if operation == Operation::Part {
        contents.lock().unwrap().token = header("x-amz-security-token");
    }
    let from = header("range").map(|range| range.trim_start_matches("bytes=").trim_end_matches('-').parse().unwrap());
    let Ok(body) = to_bytes(body, usize::MAX).await else { return refusal(400) };
    let earlier = contents.lock().unwrap().note(operation, url);
    let perform =
        |body| contents.lock().unwrap().perform(operation, key, &query, from, body).unwrap_or_else(|| refusal(404));
    match faults(operation, key, earlier) {
        None => perform(body),
        Some(Fault::Refuse(status)) => refusal(status),
        Some(Fault::Stall) => pending().await,
        Some(Fault::Truncate) => perform(body.slice(1..)),
        Some(fault @ (Fault::BreakHalfway | Fault::StallHalfway)) => halve(perform(body), fault).await,
        Some(Fault::LoseAnswer) => {
            drop(perform(body));
            refusal(500)
        }
    }
}

async fn halve(response: Response, fault: Fault) -> Response {
    let (mut head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap();
    head.headers.insert("content-length", body.len().into());
    let end = stream::once(async move {
        // The server sends the first half when it has to wait for the second.
        if matches!(fault, Fault::StallHalfway) {
            pending().await
        } else {
            tokio::task::yield_now().await
        }
        Err(io::Error::other("the connection breaks"))
    });
    Response::from_parts(head, Body::from_stream(stream::iter([Ok(body.slice(..body.len() / 2))]).chain(end)))
}

/// An object, or its range from an offset.
fn object(bytes: &[u8], from: Option<usize>) -> Response {
    let tag = ("etag", format!("\"{}\"", u64::from_be_bytes(Sha256::digest(bytes)[..8].try_into().unwrap())));
    let Some(from) = from else { return ([tag], bytes.to_vec()).into_response() };
    let range = ("content-range", format!("bytes {from}-{}/{}", bytes.len() - 1, bytes.len()));
    (StatusCode::PARTIAL_CONTENT, [tag, range], bytes[from..].to_vec()).into_response()
}

fn refusal(status: u16) -> Response {
    (StatusCode::from_u16(status).unwrap(), format!("<Error><Code>Refused{status}</Code></Error>")).into_response()
}

impl Contents {
    pub(crate) fn count(&self, operation: Operation) -> usize {
        self.operations.iter().filter(|earlier| **earlier == operation).count()
    }

    /// Records a request, and returns the number of earlier ones with its operation.
    fn note(&mut self, operation: Operation, url: String) -> usize {
        self.urls.push(url);
        self.operations.push(operation);
        self.count(operation) - 1
    }

    /// None if the upload or the object does not exist.
    fn perform(
        &mut self,
        operation: Operation,
        key: &str,
        query: &HashMap<String, String>,
        from: Option<usize>,
        body: Bytes,
    ) -> Option<Response> {
        let answer = match operation {
            Operation::Begin => {
                // Ids are long, and fill the client's errors.
                self.uploads.insert(key.to_owned(), BTreeMap::new());
                format!(
                    "<InitiateMultipartUploadResult><UploadId>{}</UploadId></InitiateMultipartUploadResult>",
                    "7".repeat(500)
                )
                .into()
            }
            Operation::Part => {
                self.uploads.get_mut(key)?.insert(query["partNumber"].parse().unwrap(), body);
                Vec::new()
            }
            Operation::Complete => {
                let parts: Vec<_> = self.uploads.remove(key)?.into_values().collect();
                self.objects.insert(key.to_owned(), parts.concat());
                "<CompleteMultipartUploadResult><ETag>tag</ETag></CompleteMultipartUploadResult>".into()
            }
            Operation::Abort => self.uploads.remove(key).map(|_| Vec::new())?,
            Operation::Put => {
                self.objects.insert(key.to_owned(), body.into());
                Vec::new()
            }
            Operation::Head | Operation::Get => return Some(object(self.objects.get(key)?, from)),
            Operation::List => {
                let prefix = query.get("prefix").map_or("", String::as_str);
                self.list(prefix, query.get("continuation-token").or(query.get("start-after"))).into()
            }
            Operation::Delete => self.objects.remove(key).map(|_| Vec::new())?,
        };
        Some(([("etag", "\"tag\"")], answer).into_response())
    }

    fn list(&self, prefix: &str, after: Option<&String>) -> String {
        let keys: Vec<_> = self.objects.keys().filter(|key| key.starts_with(prefix) && Some(*key) > after).collect();
        let mut page = String::new();
        for key in keys.iter().take(PAGE_KEYS) {
            page += &format!(
                "<Contents><Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            );
        }
        if keys.len() > PAGE_KEYS {
            page += &format!("<NextContinuationToken>{}</NextContinuationToken>", keys[PAGE_KEYS - 1]);
        }
        format!("<ListBucketResult>{page}</ListBucketResult>")
    }
}
