//! Text as people save and type it, for `insid` and `insic` alike.

pub mod duration;
pub mod file;
pub mod size;
