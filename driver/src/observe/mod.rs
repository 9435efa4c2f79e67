//! A member's metrics and log lines.
pub mod meters;
pub mod size_probe;
pub mod telemetry;
