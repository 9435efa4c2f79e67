//! Socket options and addresses.
use rustix::net::{self, SendAncillaryBuffer, SendFlags};
use std::{
    io::{self, IoSlice},
    os::{fd::BorrowedFd, linux::net::SocketAddrExt as _, unix::net::SocketAddr},
    time::Duration,
};

/// Whether the kernel coalesces the writes of [`send_more`] into full packets.
pub const COALESCES_SENDS: bool = true;

/// Sends with `MSG_MORE`. Setting `TCP_NODELAY` flushes the last partial packet.
pub fn send_more(socket: BorrowedFd<'_>, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    Ok(net::sendmsg(
        socket,
        slices,
        &mut SendAncillaryBuffer::default(),
        SendFlags::MORE | SendFlags::NOSIGNAL,
    )?)
}

/// Sets how long sent data may stay unacknowledged before the kernel closes the connection.
pub fn set_tcp_user_timeout(socket: BorrowedFd<'_>, timeout: Duration) -> io::Result<()> {
    // The kernel takes milliseconds in an int.
    Ok(net::sockopt::set_tcp_user_timeout(socket, timeout.as_millis().min(i32::MAX as u128) as u32)?)
}

/// The address of a Unix socket that has no file.
pub fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}
