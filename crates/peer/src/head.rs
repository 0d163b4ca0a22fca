//! The metadata of every call and stream: the token, the protocol's version, the sender and the receiver.

use std::fmt;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use consensus::transport::wire::Route;
use serde::{Deserialize, Serialize};
use state::ids::NodeId;
use subtle::{Choice, ConstantTimeEq};
use tonic::metadata::{MetadataMap, MetadataValue};
use uuid::Uuid;

/// The version of everything that nodes say to one another.
pub(crate) const PROTOCOL: u32 = 2;

const TOKEN: &str = "authorization";
/// While the instance secret changes: the token of the new one.
const NEXT_TOKEN: &str = "insidb-next-token";
const VERSION: &str = "insidb-protocol";
const HEAD: &str = "insidb-head-bin";
/// Beside the head, whose encoding earlier releases know.
const PROCESS: &str = "insidb-process";
/// The metadata key that marks an error status as a refusal, which guarantees that the request had no effect.
pub(crate) const REFUSED: &str = "insidb-refused";

/// What all nodes of a cluster know, and nobody else. Its `Debug` shows nothing.
#[derive(Clone)]
pub struct Token {
    sent: String,
    next: Option<String>,
    also_taken: Vec<String>,
}

impl Token {
    /// A token from the bytes that were derived for it.
    pub fn new(bytes: &[u8]) -> Self {
        Self { sent: format!("Bearer {}", URL_SAFE_NO_PAD.encode(bytes)), next: None, also_taken: Vec::new() }
    }

    /// This token, with another that callers may send in its place.
    pub fn or(mut self, other: Self) -> Self {
        self.also_taken.push(other.sent);
        self.also_taken.extend(other.also_taken);
        self
    }

    /// Sends and takes both, so that the node talks to nodes that know either.
    pub fn changing_to(self, next: Self) -> Self {
        Self { next: Some(next.sent.clone()), ..self }.or(next)
    }

    /// What a caller sends.
    pub fn as_bytes(&self) -> &[u8] {
        self.sent.as_bytes()
    }

    /// Whether a caller that sends this knows the token.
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

/// Who sends, and to whom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The sender's cluster; none for a node that waits to be taken into one.
    pub cluster_id: Option<Uuid>,
    /// The sending node.
    pub node: NodeId,
    /// For the messages of Raft's groups.
    pub route: Option<Route>,
    /// The sending process: a random number. None from releases that do not say it.
    #[serde(skip)]
    pub process: Option<u64>,
}

/// Puts a head into a call's metadata.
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
/// A sentence for the logs of both nodes, when the sender is none of this cluster's.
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
    let head = metadata.get_bin(HEAD).and_then(|value| value.to_bytes().ok()).ok_or("the call has no head")?;
    let mut head: Head =
        postcard::from_bytes(&head).map_err(|error| format!("the call's head is malformed: {error}"))?;
    head.process = metadata.get(PROCESS).and_then(|value| value.to_str().ok()?.parse().ok());
    match (head.cluster_id, cluster_id) {
        (Some(theirs), Some(ours)) if theirs != ours => {
            Err(format!("the sender, node {}, is of cluster {theirs}; this node is of cluster {ours}", head.node))
        }
        _ => Ok(head),
    }
}
