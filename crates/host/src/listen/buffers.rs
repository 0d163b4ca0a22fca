//! Bounds and counts what the kernel keeps for clients' sockets. A container's limit includes that memory.
//!
//! 1. Left to itself, the kernel grows each receive buffer to megabytes. Here it has a fixed, small size.
//! 2. That size limits a distant client to one buffer for each round trip. So a few connections that send large requests get a *wide* one.
//!    They keep it, because the kernel drops the input that it has already invited if a buffer shrinks.
//! 3. The input that a read has left counts until the next read. If that is much, more is likely to come, and the whole buffer counts.
//! 4. A send buffer counts while it takes no more.

use std::{
    io, mem,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use tokio::{
    net::TcpStream,
    sync::{OwnedSemaphorePermit, Semaphore},
};

const NARROW_BYTES: u32 = 128 << 10;
const WIDE_BYTES: u32 = 2 << 20;
/// The wide buffers may together have this part of the node's memory.
const WIDE_DIVISOR: usize = 16;
/// A connection asks for a wide buffer each time it has read so much without a reply.
const LARGE_REQUEST_BYTES: usize = 256 << 10;
const MUCH_INPUT_BYTES: u64 = 32 << 10;
/// The limit on the data that a socket cannot send yet. The kernel may add one segment.
pub(super) const UNSENT_BYTES_MAX: u32 = 32 << 10;
const SEGMENT_BYTES: u32 = 64 << 10;

/// The buffers of all sockets of a node.
#[derive(Debug)]
pub struct Buffers {
    held_bytes: AtomicUsize,
    wide: Arc<Semaphore>,
}

impl Buffers {
    /// The buffers of a node with so much memory.
    pub fn new(memory_bytes: usize) -> Arc<Self> {
        let wide = Semaphore::new(memory_bytes / WIDE_DIVISOR / WIDE_BYTES as usize).into();
        Arc::new(Self { held_bytes: 0.into(), wide })
    }

    /// An estimate of the bytes in all buffers.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes.load(Relaxed)
    }
}

/// One socket's part of the [`Buffers`].
pub(super) struct Tally {
    buffers: Arc<Buffers>,
    /// What is counted for its input and for its output.
    held_bytes: [u32; 2],
    request_bytes: usize,
    wide: Option<OwnedSemaphorePermit>,
}

impl Tally {
    pub(super) fn new(buffers: Arc<Buffers>, socket: &TcpStream) -> io::Result<Self> {
        platform::fix_receive_buffer(socket, NARROW_BYTES)?;
        Ok(Self { buffers, held_bytes: [0; 2], request_bytes: 0, wide: None })
    }

    /// Notes a read of so many bytes, which `may_leave_input` if it has filled its destination.
    pub(super) fn note_read(&mut self, socket: &TcpStream, bytes: usize, may_leave_input: bool) -> io::Result<()> {
        self.request_bytes += bytes;
        if self.request_bytes >= LARGE_REQUEST_BYTES {
            self.widen(socket)?;
        }
        let size = if self.wide.is_some() { WIDE_BYTES } else { NARROW_BYTES };
        let input_bytes = match self.held_bytes[0] {
            _ if !may_leave_input => 0,
            NARROW_BYTES.. => size,
            _ => Some(platform::unread_bytes(socket)?)
                .filter(|bytes| *bytes < MUCH_INPUT_BYTES)
                .map_or(size, |it| it as u32),
        };
        self.hold([input_bytes, self.held_bytes[1]]);
        Ok(())
    }

    pub(super) fn note_write(&mut self, is_stalled: bool) {
        self.request_bytes = 0;
        self.hold([self.held_bytes[0], if is_stalled { UNSENT_BYTES_MAX + SEGMENT_BYTES } else { 0 }]);
    }

    #[cold]
    fn widen(&mut self, socket: &TcpStream) -> io::Result<()> {
        self.request_bytes = 0;
        if self.wide.is_none()
            && let Ok(permit) = self.buffers.wide.clone().try_acquire_owned()
        {
            self.wide = Some(permit);
            platform::fix_receive_buffer(socket, WIDE_BYTES)?;
        }
        Ok(())
    }

    fn hold(&mut self, held_bytes: [u32; 2]) {
        let last = mem::replace(&mut self.held_bytes, held_bytes);
        if last != held_bytes {
            let [last, next] = [last, held_bytes].map(|[input, output]| (input + output) as usize);
            self.buffers.held_bytes.fetch_add(next.wrapping_sub(last), Relaxed);
        }
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        self.hold([0; 2]);
    }
}
