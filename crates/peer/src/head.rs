//! The metadata of every call and stream: the token, the protocol's version, the sender and the receiver.

use std::fmt;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use consensus::transport::wire::Route;
use serde::{Deserialize, Serialize};
use state::ids::NodeId;
use subtle::{Choice, ConstantTimeEq};
use tonic::metadata::{MetadataMap, MetadataValue};
use uuid::Uuid;

/// The version of the protocol among nodes.
pub(crate) const PROTOCOL: u32 = 2;

const TOKEN: &str = "authorization";
/// Carries the token of the new instance secret while the secret is being rotated.
const NEXT_TOKEN: &str = "insidb-next-token";
const VERSION: &str = "insidb-protocol";
const HEAD: &str = "insidb-head-bin";
/// The process id has its own key, so that the head keeps the encoding that earlier releases read.
const PROCESS: &str = "insidb-process";
/// The metadata key that marks an error status as a refusal, which guarantees that the request had no effect.
pub(crate) const REFUSED: &str = "insidb-refused";

/// Part of the refusal by a node that has the same secret and another cluster. The id of that one follows.
pub const OTHER_CLUSTER: &str = "; this node is of cluster ";

/// The shared secret with which the nodes of a cluster authenticate each other. Its `Debug` output hides it.
#[derive(Clone)]
pub struct Token {
    sent: String,
    next: Option<String>,
    also_taken: Vec<String>,
}

impl Token {
    /// Creates a token from bytes that were derived from the instance secret.
    pub fn new(bytes: &[u8]) -> Self {
        Self { sent: format!("Bearer {}", URL_SAFE_NO_PAD.encode(bytes)), next: None, also_taken: Vec::new() }
    }

    /// Also accepts `other` from callers.
    pub fn or(mut self, other: Self) -> Self {
        self.also_taken.push(other.sent);
        self.also_taken.extend(other.also_taken);
        self
    }

    /// Sends and accepts both this token and `next`, so that the node can talk to peers that know either one.
    pub fn changing_to(self, next: Self) -> Self {
        Self { next: Some(next.sent.clone()), ..self }.or(next)
    }

    /// The value of the `authorization` metadata that this node sends.
    pub fn as_bytes(&self) -> &[u8] {
        self.sent.as_bytes()
    }

    /// Whether `given` is one of the accepted tokens. The comparison takes constant time.
    pub fn takes(&self, given: &[u8]) -> bool {
        let taken = [&self.sent].into_iter().chain(&self.also_taken);
        taken.fold(Choice::from(0), |found, token| found | given.ct_eq(token.as_bytes())).into()
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

/// The sender and the destination of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The sender's cluster, or `None` if the sender has not found one yet.
    pub cluster_id: Option<Uuid>,
    /// The sending node.
    pub node: NodeId,
    /// The group and members that a Raft message is between. `None` for other requests.
    pub route: Option<Route>,
    /// The sender's process id. A node that has not opened its data directory has none.
    #[serde(skip)]
    pub process: Option<u64>,
}

/// Writes the token, the protocol version and the head into a call's metadata.
pub fn write(metadata: &mut MetadataMap, token: &Token, head: &Head) {
    let value = |token: &[u8]| MetadataValue::try_from(token).expect("a token is letters and digits");
    metadata.insert(TOKEN, value(token.as_bytes()));
    if let Some(next) = &token.next {
        metadata.insert(NEXT_TOKEN, value(next.as_bytes()));
    }
    metadata.insert(VERSION, MetadataValue::from(PROTOCOL));
    if let Some(process) = head.process {
        metadata.insert(PROCESS, MetadataValue::from(process));
    }
    let head = postcard::to_stdvec(head).expect("a head is plain data: encoding cannot fail");
    metadata.insert_bin(HEAD, MetadataValue::from_bytes(&head));
}

/// Reads the head from a call's metadata.
///
/// # Errors
/// A sentence for the logs of both nodes, if the token, the protocol version or the cluster id is wrong, or the head is
/// malformed.
pub fn read(metadata: &MetadataMap, token: &Token, cluster_id: Option<Uuid>) -> Result<Head, String> {
    let mut given = [TOKEN, NEXT_TOKEN].into_iter().filter_map(|name| metadata.get(name));
    if !given.any(|given| token.takes(given.as_bytes())) {
        let reason = "the cluster's token is wrong: all nodes need the same instance secret, and in a recovered cluster its \
                      `cluster_id`";
        return Err(reason.to_owned());
    }
    let version = metadata.get(VERSION).and_then(|value| value.to_str().ok()).unwrap_or("none");
    if version != PROTOCOL.to_string() {
        return Err(format!("the sender speaks version {version} of the nodes' protocol; this node speaks {PROTOCOL}"));
    }
    let mut head = claimed(metadata)?;
    head.process = metadata.get(PROCESS).and_then(|value| value.to_str().ok()?.parse().ok());
    match (head.cluster_id, cluster_id) {
        (Some(theirs), Some(ours)) if theirs != ours => {
            Err(format!("the sender, node {}, is of cluster {theirs}{OTHER_CLUSTER}{ours}", head.node))
        }
        _ => Ok(head),
    }
}

/// The head as the sender has written it, whether or not its token is right.
pub(crate) fn claimed(metadata: &MetadataMap) -> Result<Head, String> {
    let head = metadata.get_bin(HEAD).and_then(|value| value.to_bytes().ok()).ok_or("the call has no head")?;
    postcard::from_bytes(&head).map_err(|error| format!("the call's head is malformed: {error}"))
}
