//! Libraries that are loaded before the system's, to give a real process other names or another clock. They are compiled with
//! `cc`, which links these tests too.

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
