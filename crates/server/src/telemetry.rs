//! The node's log. No event holds a key, a value or a secret.

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    io::{IsTerminal, stderr},
    panic, thread,
};

use anyhow::Context;
use consensus::env::Env;
use tracing_subscriber::{EnvFilter, Registry, fmt, layer::SubscriberExt, reload, util::SubscriberInitExt};

use crate::config::LogFormat;

mod log_buffer;

pub(crate) use log_buffer::LogBuffer;

/// Changes which events are logged.
pub(crate) type LogFilter = reload::Handle<EnvFilter, Registry>;

/// Starts logging to standard error. Call [`LogBuffer::end`] to flush the log before the process exits.
///
/// # Errors
/// When the writer thread cannot be started.
pub(crate) fn start_logging(
    filter: EnvFilter,
    format: LogFormat,
    env: &dyn Env,
) -> anyhow::Result<(LogBuffer, LogFilter)> {
    let buffer = LogBuffer::start(env, stderr()).context("cannot start the thread of the log")?;
    let for_people = match format {
        LogFormat::Auto => stderr().is_terminal(),
        LogFormat::Text => true,
        LogFormat::Json => false,
    };
    let (filter, handle) = reload::Layer::new(filter);
    let registry = tracing_subscriber::registry().with(filter);
    if for_people {
        registry.with(fmt::layer().with_ansi(stderr().is_terminal()).with_writer(buffer.clone())).init();
    } else {
        registry.with(fmt::layer().json().flatten_event(true).with_writer(buffer.clone())).init();
    }
    report_panics();
    Ok((buffer, handle))
}

/// Logs panics as ordinary events. Log collectors that expect JSON would drop the default panic message.
fn report_panics() {
    panic::set_hook(Box::new(|info| {
        let place = info.location().map(tracing::field::display);
        let said = info.payload_as_str().unwrap_or("no text");
        // The backtrace is captured only if RUST_BACKTRACE is set.
        let backtrace = Backtrace::capture();
        let backtrace = (backtrace.status() == BacktraceStatus::Captured).then(|| tracing::field::display(backtrace));
        tracing::error!(place, said, thread = thread::current().name(), backtrace, "a fault in the code");
    }));
}
