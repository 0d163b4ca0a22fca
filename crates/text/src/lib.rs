//! Parsing of text files, sizes, durations and moments, and the hiding of secrets, shared by `insid` and `insic`.

pub mod duration;
pub mod file;
pub mod moment;
pub mod rfc3339;
pub mod secrets;
pub mod size;
