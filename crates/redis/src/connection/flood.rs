//! Ends a connection whose client has [flooded](crate::link) its link.
//!
//! The client reads nothing until it has sent its whole pipeline, and many libraries send it all again if the connection closes before the
//! last reply. So the rest is read and only counted, and each of its commands gets an error.

use std::{io, time::Duration};

use resp::request::{Bounds, Next};
use tokio::{
    io::AsyncReadExt,
    time::{sleep, timeout},
};

use super::{READ_BYTES_MAX, SYNTAX_BYTES_MAX, Serving};
use crate::{
    link::{FLOODED, Transport, write_some},
    replies::REPLIES_BYTES,
};

/// A client that has read all replies and then sends nothing for this long has no further command on its way.
const SILENCE_MIN: Duration = Duration::from_millis(100);

impl Serving<'_> {
    /// Sends the replies to the commands that were executed, and refuses all others. It fails in any case, so that the log has the reason.
    pub(super) async fn refuse_flood(&mut self) -> io::Result<()> {
        timeout(self.times.write_stall_max, self.refuse_rest()).await.unwrap_or(Ok(()))?;
        Err(io::Error::other(FLOODED.text))
    }

    async fn refuse_rest(&mut self) -> io::Result<()> {
        let (mut unanswered, mut sent, mut is_open) = (0_u64, 0, true);
        loop {
            unanswered += self.skip_commands()?;
            if self.pipeline.take_early(&mut self.input) {
                continue;
            }
            if sent == self.pipeline.replies.unsent().len() {
                self.pipeline.recorder.traffic.output_bytes += std::mem::take(&mut sent) as u64;
                self.pipeline.replies.clear();
                while unanswered > 0 && self.pipeline.replies.bytes.len() < REPLIES_BYTES {
                    self.pipeline.refuse(&FLOODED.into());
                    unanswered -= 1;
                }
            }
            let Transport::Socket { stream, .. } = &mut self.pipeline.link.transport else {
                unreachable!("a client has a socket")
            };
            let ((mut reader, mut writer), unsent) =
                (tokio::io::split(stream), &self.pipeline.replies.unsent()[sent..]);
            self.input.reserve(READ_BYTES_MAX);
            tokio::select! {
                biased;
                read = reader.read_buf(&mut self.input), if is_open => is_open = read? > 0,
                written = write_some(&mut writer, unsent), if !unsent.is_empty() => sent += written?,
                () = sleep(SILENCE_MIN), if unsent.is_empty() => return write_some(&mut writer, &[]).await.map(drop),
            }
        }
    }

    /// Drops the input, and returns how many commands have ended in it.
    fn skip_commands(&mut self) -> io::Result<u64> {
        // The parser skips a command above this bound as it arrives.
        let bounds = Bounds { request_bytes_max: SYNTAX_BYTES_MAX, authenticated: true, ..self.bounds().1 };
        let (mut rest, mut count) = (&self.input[..], 0);
        while !matches!(self.parser.next(&mut rest, &bounds).map_err(io::Error::other)?, Next::Incomplete { .. }) {
            count += 1;
        }
        let parsed = self.input.len() - rest.len();
        self.input.drain(..parsed);
        fair::checkpoint();
        Ok(count)
    }
}
