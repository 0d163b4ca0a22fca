//! Tests backward compatibility with earlier versions. `compat/README.md` describes the fixtures, and how to add a
//! version.

mod commands;
mod data;
mod password;
mod peers;
mod replay;
mod requests;
mod settings;
mod stuck;

use std::path::{Path, PathBuf};

/// The folder of every version that is stored.
fn versions() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/commands/compat");
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let versions: Vec<_> = entries.filter(|path| path.join("contents.json").exists()).collect();
    assert!(!versions.is_empty());
    versions
}

/// This file of each version that has it.
fn files(name: &str) -> Vec<PathBuf> {
    let files: Vec<_> = versions().iter().map(|version| version.join(name)).filter(|file| file.exists()).collect();
    assert!(!files.is_empty(), "no version has {name}");
    files
}

/// The text of this file of each version that has it.
fn texts(name: &str) -> Vec<String> {
    files(name).iter().map(|file| std::fs::read_to_string(file).unwrap()).collect()
}
