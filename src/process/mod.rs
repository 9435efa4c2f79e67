//! The process of a member or a proxy: systemd, signals and resource limits.
pub mod memory;
pub mod notify;
