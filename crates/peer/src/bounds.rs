//! Size limits that the gRPC client and server share.

/// The largest message, in bytes. It fits a log entry whose command carries two values of the maximum size.
pub(crate) const MESSAGE_BYTES_MAX: usize = 128 << 20;
/// The HTTP/2 flow control window of one stream, in bytes. The window of a connection is sixteen times as large.
pub(crate) const WINDOW_BYTES: u32 = 1 << 20;
