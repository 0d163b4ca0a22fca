//! Simulator runs that every change must pass, and deliberate bugs that the simulator must detect.

#![allow(clippy::unwrap_used)]

mod half_cut;
mod mutations;
mod seeds;
mod transcripts;
mod waits;
