//! `LD_PRELOAD` libraries that fake name resolution or the clock for a real process. They are compiled with `cc`, which
//! is already needed to link the tests.

use std::{
    io::Write,
    path::Path,
    process::{Command, Stdio},
};

/// Compiles C source into a library for `LD_PRELOAD`.
pub fn compile(source: &str, library: &Path) {
    let mut compiler = Command::new("cc")
        .args(["-shared", "-fPIC", "-x", "c", "-", "-ldl", "-o"])
        .arg(library)
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    compiler.stdin.take().unwrap().write_all(source.as_bytes()).unwrap();
    assert!(compiler.wait().unwrap().success());
}
