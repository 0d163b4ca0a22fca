//! Runs of the simulator that every change must pass, and the deliberate bugs that it is there to find.

#![allow(clippy::unwrap_used)]

mod mutations;
mod seeds;
