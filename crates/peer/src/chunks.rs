//! Sends the large frames of a stream in chunks. Otherwise gRPC would copy each frame at both ends, and keep buffers of that size for as
//! long as the stream lasts.

use std::mem;

use bytes::Bytes;

use crate::{bounds::MESSAGE_BYTES_MAX, generated::Payload};

/// The header by which the receiver of a stream says that it joins chunks. A sender of 0.7.0 waits for it.
pub(crate) const JOINS_CHUNKS: &str = "insidb-joins-chunks";
const CHUNK_BYTES: usize = 128 << 10;

impl From<Bytes> for Payload {
    fn from(body: Bytes) -> Self {
        Self { body, rest_bytes: 0 }
    }
}

/// Takes the next chunk off a frame.
pub(crate) fn split(frame: &mut Bytes) -> Payload {
    if frame.len() <= CHUNK_BYTES {
        return mem::take(frame).into();
    }
    Payload { body: frame.split_to(CHUNK_BYTES), rest_bytes: frame.len() as u32 }
}

/// Adds a chunk to the earlier ones of its frame. Returns the frame once it is whole.
pub(crate) fn join(frame: &mut Vec<u8>, Payload { body, rest_bytes }: Payload) -> Result<Option<Bytes>, String> {
    let bytes = body.len() + rest_bytes as usize;
    if frame.is_empty() && rest_bytes == 0 {
        return Ok(Some(body));
    } else if frame.len() + bytes > MESSAGE_BYTES_MAX {
        return Err(format!("a frame has more than {MESSAGE_BYTES_MAX} bytes"));
    }
    frame.reserve_exact(bytes);
    frame.extend_from_slice(&body);
    Ok((rest_bytes == 0).then(|| mem::take(frame).into()))
}
