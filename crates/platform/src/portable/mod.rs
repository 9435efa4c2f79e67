//! The fallbacks for macOS. Each comment says how the function differs from its namesake in `linux`.
mod files;
mod process;
mod sockets;

pub use self::{files::*, process::*, sockets::*};
