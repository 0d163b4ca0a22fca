//! The identity of a log, and the checksum seed derived from it.

const IDENTITY_BYTES_MAX: usize = 64;

/// Identifies a log's owner. It is written into every segment, so that the files of two logs, nodes or clusters cannot
/// be mixed up. It should include something that tenants do not know, such as the data directory's random id, because
/// it also keeps a tenant from forging a record inside a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity(Vec<u8>);

impl Identity {
    /// An identity of `1..=64` bytes.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Option<Self> {
        let bytes = bytes.into();
        (1..=IDENTITY_BYTES_MAX).contains(&bytes.len()).then_some(Self(bytes))
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// The seed of a segment's CRCs, derived from the log's identity and the segment's sequence number.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChecksumSeed(u32);

impl ChecksumSeed {
    /// Returns the seed for `segment` in the log of `identity`.
    pub(super) fn new(identity: &Identity, segment: u64) -> Self {
        Self(crc32c::crc32c_append(crc32c::crc32c(identity.as_bytes()), &segment.to_le_bytes()))
    }

    /// The CRC of a frame at `offset`.
    pub(super) fn crc(self, offset: u64, length: [u8; 4], body: &[u8]) -> u32 {
        let head = crc32c::crc32c_append(crc32c::crc32c_append(self.0, &offset.to_le_bytes()), &length);
        crc32c::crc32c_append(head, body)
    }
}
