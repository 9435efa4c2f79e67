//! The implementation for Linux.
mod files;
mod memory;
mod process;
mod profiling;
mod routes;
mod socket_owner;
mod sockets;

pub use self::{files::*, memory::*, process::*, profiling::*, routes::*, socket_owner::*, sockets::*};
