//! A member's metrics and log lines.
pub mod logging;
pub mod meters;
pub mod size_probe;
