//! Parsing of text files, sizes and durations, and the hiding of secrets, shared by `insid` and `insic`.

pub mod duration;
pub mod file;
pub mod secrets;
pub mod size;
