//! The `process_*` metrics that Prometheus's own libraries have. What the system does not tell is left out.

use std::fs;

use prometheus_client::{
    metrics::{counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};
use rustix::{
    param::{clock_ticks_per_second, page_size},
    process::{Resource, getrlimit},
};

pub(super) fn registry(started_unix_s: u64) -> Registry {
    let mut registry = Registry::with_prefix("process");
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // Numbered as in proc_pid_stat(5). The second one is the program's name, which may hold blanks.
    let field = |number: usize| stat.rsplit_once(')')?.1.split_whitespace().nth(number - 3)?.parse::<u64>().ok();
    if let Some((user, system)) = field(14).zip(field(15)) {
        let seconds = (user + system) as f64 / clock_ticks_per_second() as f64;
        registry.register("cpu_seconds", "Processor time", ConstCounter::new(seconds));
    }
    for (name, help, value) in [
        ("start_time_seconds", "Since the Unix epoch", Some(started_unix_s)),
        ("threads", "Threads", field(20)),
        ("virtual_memory_bytes", "Address space", field(23)),
        ("resident_memory_bytes", "Memory in use", field(24).map(|pages| pages * page_size() as u64)),
        ("open_fds", "Open files and sockets", fs::read_dir("/proc/self/fd").ok().map(|open| open.count() as u64)),
        ("max_fds", "The most that may be open", getrlimit(Resource::Nofile).current),
    ] {
        if let Some(value) = value {
            registry.register(name, help, ConstGauge::new(value));
        }
    }
    registry
}
