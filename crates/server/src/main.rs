//! The `insid` binary. All code is in the library, which the simulator also uses.

use std::{alloc::System, process::ExitCode};

use platform::allocator::Counting;

#[global_allocator]
static ALLOCATOR: Counting<System> = Counting(System);

fn main() -> ExitCode {
    server::main()
}
