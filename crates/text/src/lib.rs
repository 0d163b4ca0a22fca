//! Parsing of text files, sizes and durations, shared by `insid` and `insic`.

pub mod duration;
pub mod file;
pub mod size;
