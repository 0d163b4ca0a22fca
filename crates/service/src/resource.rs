//! The resources that the tenants of a node share.

/// A shared resource. All but processor time are held in a [pool](crate::ledger::Pool).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// Processor time.
    ProcessorTime,
    /// Slots for requests in flight.
    Slots,
    /// Slots for pages of keys that are being sent, each of which keeps a view.
    Scans,
    /// Authenticated connections.
    Connections,
    /// Those of them that are relayed to another cluster.
    RelayedConnections,
    /// Bytes that clients have sent: bodies, commands, watched keys.
    BodyBytes,
    /// Bytes that requests need while they compute.
    WorkBytes,
    /// Bytes of responses that their clients have not read yet.
    AnswerBytes,
    /// Bytes that writes need while they are logged, replicated and applied.
    CommitBytes,
    /// The node's [budget](crate::ledger::Budget), on which all bytes draw.
    Memory,
    /// Bytes of subscriptions.
    SubscriptionBytes,
}

impl Resource {
    pub(crate) const COUNT: usize = Self::SubscriptionBytes as usize + 1;
    pub(crate) const MEMORY: [Self; 5] =
        [Self::CommitBytes, Self::BodyBytes, Self::WorkBytes, Self::AnswerBytes, Self::SubscriptionBytes];

    /// The name of its limit, for error messages.
    pub fn limit(self) -> &'static str {
        match self {
            Self::ProcessorTime => "the processor time",
            Self::Slots => "requests_in_flight_max",
            Self::Scans => "scans_max",
            Self::Connections | Self::RelayedConnections => "connections_max",
            Self::BodyBytes => "body_bytes_in_flight_max",
            Self::WorkBytes => "work_bytes_in_flight_max",
            Self::AnswerBytes => "answer_bytes_in_flight_max",
            Self::CommitBytes | Self::Memory => "the node's `memory`",
            Self::SubscriptionBytes => "the memory for subscriptions",
        }
    }
}
