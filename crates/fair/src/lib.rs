//! Shares a node's processors among its tenants, by the time that each has used. No cost needs to be known in advance.
//!
//! 1. Each poll of a [`task`] is timed, and charged to the [`Share`] of the tenant that the task [works for](work_for).
//! 2. A tenant's tasks on one thread form a *lane*. A lane that has run for a *slice* lets the thread serve all other ready
//!    tasks first. So a thousand connections delay a neighbour no longer than one does.
//! 3. Long computations call [`checkpoint`]. A poll that has outlasted its slice *detaches* there: the runtime moves its other
//!    tasks to a new thread, and the poll goes on alone.
//! 4. Time used becomes *debt*, which all tenants repay at the same rate (`debts.rs`). A tenant with too much debt waits, in
//!    its lanes and at its checkpoints.
//! 5. A task waits in its lane only until its client must be answered. It then gets a [`Turn`] in which it may have to refuse.
//!
//! Connections run on as few [`Threads`] as keep up. A tenant that is alone on the node has no debt, and its lanes do not yield.
//! A task can ask where its time has gone ([`Lap`]).

mod crowding;
mod debts;
mod detach;
mod lane;
mod lap;
mod pass;
#[cfg(feature = "probe")]
pub mod probe;
mod share;
mod stopwatch;
mod task;
#[cfg(test)]
mod tests;
mod threads;

pub use self::{
    crowding::is_crowded,
    detach::RUNTIME_THREADS,
    lap::{Lap, Wait},
    pass::{begin_pass, untimed},
    share::{Processors, Share, Turn},
    task::{
        Pace, apart, charge_to, checkpoint, edit_lap, exempt, grow, lap, may_begin, measure, now, paced, restart_lap,
        restart_lap_after, task, work_for,
    },
    threads::{Movable, Threads},
};

/// Times are nanoseconds in this crate, so that they fit atomics.
fn nanos(time: std::time::Duration) -> u64 {
    time.as_secs() * 1_000_000_000 + u64::from(time.subsec_nanos())
}

const MILLISECOND: u64 = 1_000_000;
