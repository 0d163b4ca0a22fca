//! Converts I/O errors into engine errors.

use std::{fmt::Display, io, path::Path};

use crate::{engine::Error, fs::is_full};

/// Maps a failed file operation to [`Error::Io`].
pub(super) fn failed(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io { what, path: display(path), source }
}

/// Like [`failed`], but maps a full disk to [`Error::DiskFull`]. For operations that are safe to retry.
pub(super) fn refused(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| if is_full(&source) { Error::DiskFull { path: display(path) } } else { failed(what, path)(source) }
}

/// Like [`failed`], for reads: an unexpected end of file or invalid data means corruption.
pub(super) fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| match source.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => corrupt(path, source),
        _ => failed("read", path)(source),
    }
}

pub(super) fn corrupt(path: &Path, detail: impl Display) -> Error {
    Error::Corrupt { path: display(path), detail: detail.to_string() }
}

fn display(path: &Path) -> String {
    path.display().to_string()
}
