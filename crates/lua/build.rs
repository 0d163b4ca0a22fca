//! Compiles Lua 5.1 with `src/amendments.h`.
//!
//! `lua-src` takes compiler flags only from the environment, so this program runs once more with them.

use std::{env, error::Error, process::Command};

const FLAGS: &str = "-Isrc -DLUA_USER_H=<amendments.h>";

#[expect(clippy::disallowed_methods, reason = "Cargo configures a build script through the environment")]
fn main() -> Result<(), Box<dyn Error>> {
    let flags = env::var("CFLAGS").unwrap_or_default();
    if !flags.contains(FLAGS) {
        println!("cargo::rerun-if-changed=src/amendments.h");
        let status = Command::new(env::current_exe()?).env("CFLAGS", format!("{flags} {FLAGS}")).status()?;
        return if status.success() { Ok(()) } else { Err(format!("cannot compile Lua: {status}").into()) };
    }
    // With assertions, Lua aborts the process when a function returns twenty values through pcall.
    lua_src::Build::new().debug(false).try_build(lua_src::Lua51)?.print_cargo_metadata();
    Ok(())
}
