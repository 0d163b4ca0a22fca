//! The standard `process_*` metrics of Prometheus's client libraries. A metric that the operating system does not
//! report is omitted.

use prometheus_client::{
    metrics::{counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};

pub(super) fn registry(started_unix_s: u64) -> Registry {
    let mut registry = Registry::with_prefix("process");
    let usage = platform::usage();
    if let Some(seconds) = usage.processor_seconds {
        registry.register("cpu_seconds", "Processor time", ConstCounter::new(seconds));
    }
    for (name, help, value) in [
        ("start_time_seconds", "Since the Unix epoch", Some(started_unix_s)),
        ("threads", "Threads", usage.threads),
        ("virtual_memory_bytes", "Address space", usage.virtual_bytes),
        ("resident_memory_bytes", "Memory in use", usage.resident_bytes),
        ("open_fds", "Open files and sockets", usage.open_files),
        ("max_fds", "The most that may be open", platform::open_files_max()),
    ] {
        if let Some(value) = value {
            registry.register(name, help, ConstGauge::new(value));
        }
    }
    registry
}
