//! The server's logging, and the exit after a fatal error.
mod queue;
mod throttle;

pub use queue::{Output, Queue, dropped_lines, flush};
pub use throttle::Throttle;

use crate::process::recorder;
use detcd_core::{Line, line::Value};
use detcd_driver::{Fault, Level};
use serde_json::Value as Json;
use std::fmt;

/// The `tracing` field that carries a [`Line`]'s dynamic fields as a JSON list of name-value pairs. `tracing` itself
/// only supports field names known at compile time.
pub const DYNAMIC_FIELDS_KEY: &str = "fields";

/// Logs a trusted message. Strings that a client or peer controls must be logged as `tracing` fields instead.
pub fn log(level: Level, text: fmt::Arguments<'_>) {
    match level {
        Level::Debug => tracing::debug!("{text}"),
        Level::Info => tracing::info!("{text}"),
        Level::Warn => tracing::warn!("{text}"),
        Level::Error => tracing::error!("{text}"),
    }
}

pub fn log_line(level: Level, line: &Line) {
    let message = &line.message;
    match level {
        Level::Debug => tracing::debug!(fields = fields(line), "{message}"),
        Level::Info => tracing::info!(fields = fields(line), "{message}"),
        Level::Warn => tracing::warn!(fields = fields(line), "{message}"),
        Level::Error => tracing::error!(fields = fields(line), "{message}"),
    }
}

fn fields(line: &Line) -> String {
    let json = |value: &Value| match value {
        Value::Number(number) => Json::from(*number),
        Value::Bool(is_on) => Json::from(*is_on),
        Value::Word(text) | Value::Text(text) => Json::from(text.as_str()),
        Value::List(items) => Json::from(items.as_slice()),
    };
    line.fields
        .iter()
        .map(|(name, value)| Json::from(vec![Json::from(*name), json(value)]))
        .collect::<Json>()
        .to_string()
}

/// Logs the fault and exits.
pub fn fatal(fault: &Fault) -> ! {
    tracing::error!(fatal = true, "{}", fault.0);
    recorder::finish();
    flush();
    std::process::exit(1);
}
