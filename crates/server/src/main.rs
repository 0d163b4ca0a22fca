//! The `insid` binary. All code is in the library, which the simulator also uses.

use std::process::ExitCode;

fn main() -> ExitCode {
    server::main()
}
