//! The process behind a local TCP connection.
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};
use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

/// The socket at the other end of a connection, if it is on this machine.
pub struct LocalSocket {
    /// The target of a link in /proc/PID/fd.
    link: String,
}

impl LocalSocket {
    /// The socket that has dialled `to` from `from`.
    pub fn find(from: SocketAddr, to: SocketAddr) -> Option<LocalSocket> {
        let inode = match ask_kernel(from, to) {
            Ok(inode) => inode,
            // Some sandboxes have no netlink. The tables take long to read on a machine with many sockets.
            Err(_) => ["tcp", "tcp6"].iter().find_map(|name| {
                in_table(&std::fs::read_to_string(format!("/proc/net/{name}")).ok()?, from.port(), to.port())
            }),
        };
        inode.map(|inode| LocalSocket { link: format!("socket:[{inode}]") })
    }

    pub fn is_open_in(&self, process: u32) -> bool {
        let Ok(files) = std::fs::read_dir(format!("/proc/{process}/fd")) else { return false };
        files
            .flatten()
            .any(|file| std::fs::read_link(file.path()).is_ok_and(|link| link.as_os_str() == &*self.link))
    }

    /// Looks at the descendants of this program first, parents before their children, and then at the newest processes.
    pub fn owner(&self) -> Option<u32> {
        let mut family = children(std::process::id());
        let mut next = 0;
        while let Some(&process) = family.get(next) {
            if self.is_open_in(process) {
                return Some(process);
            }
            family.extend(children(process));
            next += 1;
        }
        let entries = std::fs::read_dir("/proc").ok()?.flatten();
        let mut all: Vec<u32> =
            entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        all.sort_unstable();
        all.into_iter().rev().find(|process| self.is_open_in(*process))
    }
}

fn children(process: u32) -> Vec<u32> {
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let lists: Vec<String> =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok()).collect();
    lists.iter().flat_map(|list| list.split_whitespace()).filter_map(|child| child.parse().ok()).collect()
}

/// The program and arguments of a process; empty if it has exited.
pub fn command_line(process: u32) -> Vec<String> {
    let line = std::fs::read(format!("/proc/{process}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&line).split_terminator('\0').map(str::to_owned).collect()
}

pub fn working_directory(process: u32) -> PathBuf {
    format!("/proc/{process}/cwd").into()
}

/// Looks one socket up by its addresses, with the kernel's sock_diag. Returns its inode.
fn ask_kernel(from: SocketAddr, to: SocketAddr) -> std::io::Result<Option<u32>> {
    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    const REQUEST: u16 = 1;
    const TCP: u8 = 6;
    const REQUEST_BYTES: u32 = 72;
    /// The offset of the inode in a response, after the netlink header.
    const INODE: usize = 16 + 68;
    let address = |address: SocketAddr| match address.ip().to_canonical() {
        IpAddr::V4(ip) => [&ip.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let family = if from.ip().to_canonical().is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let request = [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &REQUEST.to_ne_bytes(),
        // Sequence number and sender.
        &[0; 8],
        &[family.as_raw() as u8, TCP, 0, 0],
        // All states.
        &[0xff; 4],
        &from.port().to_be_bytes(),
        &to.port().to_be_bytes(),
        &address(from),
        &address(to),
        // Any interface, and no cookie.
        &[0; 4],
        &[0xff; 8],
    ];
    let (kind, protocol) = (SocketType::DGRAM, Some(netlink::SOCK_DIAG));
    let kernel = net::socket_with(AddressFamily::NETLINK, kind, SocketFlags::CLOEXEC, protocol)?;
    net::send(&kernel, &request.concat(), SendFlags::empty())?;
    let mut response = [0; 512];
    net::recv(&kernel, &mut response[..], RecvFlags::DONTWAIT)?;
    if response[4..6] != SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
        // The same error says that the socket is gone, or that the kernel lacks the module.
        return Err(std::io::ErrorKind::NotFound.into());
    }
    Ok(response[INODE..].first_chunk().map(|inode| u32::from_ne_bytes(*inode)).filter(|inode| *inode != 0))
}

/// The inode of the socket with these ports in /proc/net/tcp.
fn in_table(table: &str, from: u16, to: u16) -> Option<u32> {
    table.lines().skip(1).find_map(|line| {
        let mut fields = line.split_ascii_whitespace();
        let port = |address: &str| u16::from_str_radix(address.rsplit(':').next()?, 16).ok();
        let ends = (port(fields.nth(1)?)?, port(fields.next()?)?);
        // The fields after the addresses: state, queues, timer, retransmissions, uid, timeout.
        (ends == (from, to)).then(|| fields.nth(6)?.parse().ok()).flatten().filter(|inode| *inode != 0)
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn sock_diag_and_the_table_find_the_same_inode() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let stream = TcpStream::connect(to).unwrap();
        let from = stream.local_addr().unwrap();
        let socket = LocalSocket::find(from, to).unwrap();
        let listed = in_table(&std::fs::read_to_string("/proc/net/tcp").unwrap(), from.port(), to.port());
        assert_eq!(socket.link, format!("socket:[{}]", listed.unwrap()));
    }
}
