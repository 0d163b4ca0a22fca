//! No other crate that is shipped names a system, or calls one past the standard library.

use std::{fs, path::Path};

const MARKS: [&str; 7] = ["target_os", "os::linux", "rustix::", "libc::", "\"/proc/", "\"/sys/", "tcp_user_timeout"];

fn check(path: &Path) -> std::io::Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| check(&entry?.path()));
    }
    if path.extension().is_some_and(|extension| extension == "rs") && !path.ends_with("tests.rs") {
        let source = fs::read_to_string(path)?;
        let shipped = source.split("\nmod tests {").next().unwrap_or_default();
        let found = MARKS.iter().find(|mark| shipped.contains(**mark));
        assert_eq!(found, None, "{}: move this call to crates/platform, with a side for macOS", path.display());
    }
    Ok(())
}

#[test]
fn only_this_crate_knows_the_system() {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    let crates = fs::read_dir(own.parent().unwrap()).unwrap().map(|entry| entry.unwrap().path());
    crates.filter(|path| path.is_dir() && path != own).for_each(|path| check(&path.join("src")).unwrap());
}
