//! Writes backups.

use std::{
    io::{self, Write},
    mem,
};

use zstd::Encoder;

use crate::{Head, TITLE, TITLE_WITH_ORIGIN};

/// The fastest compression level, because a backup competes with requests for CPU time.
const LEVEL: i32 = 1;

/// Begins a file with its title and its head.
pub(crate) fn encoder(title: &str, head: &impl serde::Serialize) -> io::Result<Encoder<'static, Vec<u8>>> {
    let mut encoder = Encoder::new(Vec::new(), LEVEL)?;
    encoder.include_checksum(true)?;
    writeln!(encoder, "{title}")?;
    serde_json::to_writer(&mut encoder, head)?;
    encoder.write_all(b"\n")?;
    Ok(encoder)
}

/// Compresses a state, a piece at a time.
pub struct Writer<I> {
    frames: I,
    /// `None` once the backup is complete.
    encoder: Option<Encoder<'static, Vec<u8>>>,
}

impl<I, E> Writer<I>
where
    I: Iterator<Item = Result<Vec<u8>, E>>,
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    /// Starts a backup of `frames`, which `state::query::Reader::export` yields.
    ///
    /// # Errors
    /// If the compressor cannot allocate its memory.
    pub fn new(head: &Head, frames: I) -> io::Result<Self> {
        let title = if head.origin.is_some() { TITLE_WITH_ORIGIN } else { TITLE };
        Ok(Self { frames, encoder: Some(encoder(title, head)?) })
    }

    fn next_piece(&mut self) -> io::Result<Option<Vec<u8>>> {
        while let Some(mut encoder) = self.encoder.take() {
            let Some(frame) = self.frames.next() else { return encoder.finish().map(Some) };
            encoder.write_all(&frame.map_err(io::Error::other)?)?;
            let piece = mem::take(encoder.get_mut());
            self.encoder = Some(encoder);
            if !piece.is_empty() {
                return Ok(Some(piece));
            }
        }
        Ok(None)
    }
}

impl<I, E> Iterator for Writer<I>
where
    I: Iterator<Item = Result<Vec<u8>, E>>,
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_piece().transpose()
    }
}
