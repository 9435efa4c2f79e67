//! Socket options and addresses, and the process behind a local connection.
use std::{
    env::consts::{ARCH, OS},
    io::{self, IoSlice},
    net::{Ipv4Addr, SocketAddr},
    os::{fd::BorrowedFd, unix},
    path::PathBuf,
    process::Command,
    time::Duration,
};

pub const COALESCES_SENDS: bool = false;

/// A plain write.
pub fn send_more(socket: BorrowedFd<'_>, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    Ok(rustix::io::writev(socket, slices)?)
}

/// Does nothing. Keepalives and HTTP/2 pings still detect dead connections.
pub fn set_tcp_user_timeout(_: BorrowedFd<'_>, _: Duration) -> io::Result<()> {
    Ok(())
}

pub fn abstract_address(_: &[u8]) -> io::Result<unix::net::SocketAddr> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "abstract addresses need Linux"))
}

/// etcd too detects the default host only on Linux.
pub fn default_host() -> io::Result<Ipv4Addr> {
    Err(io::Error::new(io::ErrorKind::Unsupported, format!("default host not supported on {OS}_{ARCH}")))
}

/// Found with `lsof`, which macOS ships.
pub struct LocalSocket {
    processes: Vec<u32>,
}

impl LocalSocket {
    pub fn find(from: SocketAddr, to: SocketAddr) -> Option<LocalSocket> {
        // One line `pPID` for each process, followed by a line `nLOCAL->REMOTE` for each of its sockets.
        let listing = output("lsof", &["-nPw", "-Fpn", &format!("-iTCP:{}", from.port())]);
        let (local, remote) = (format!(":{}->", from.port()), format!(":{}", to.port()));
        let (mut processes, mut process) = (Vec::new(), None);
        for line in listing.lines() {
            match line.strip_prefix('p') {
                Some(id) => process = id.parse::<u32>().ok(),
                None => {
                    processes.extend(process.filter(|_| line.contains(&local) && line.ends_with(&remote)))
                }
            }
        }
        (!processes.is_empty()).then_some(LocalSocket { processes })
    }

    pub fn is_open_in(&self, process: u32) -> bool {
        self.processes.contains(&process)
    }

    pub fn owner(&self) -> Option<u32> {
        self.processes.first().copied()
    }
}

/// Read with `ps`, so an argument that contains spaces counts as several.
pub fn command_line(process: u32) -> Vec<String> {
    output("ps", &["-ww", "-o", "args=", "-p", &process.to_string()])
        .split_whitespace()
        .map(str::to_owned)
        .collect()
}

/// Assumes the working directory of this process, which its children inherit.
pub fn working_directory(_process: u32) -> PathBuf {
    PathBuf::from(".")
}

/// The program's stdout; empty if it cannot run.
fn output(program: &str, args: &[&str]) -> String {
    let stdout = Command::new(program).args(args).output().map(|output| output.stdout);
    String::from_utf8_lossy(&stdout.unwrap_or_default()).into_owned()
}
