//! `--proxy`: one `etcd grpc-proxy` between all clients and the members. It connects through the members' links, so it meets
//! their faults.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use detcd_loadgen::unused_port;
use rustix::process::Signal;
use tokio::process::{Child, Command};

use crate::etcd::{Address, log_tail};
use crate::processes::end_with_this;

pub struct GrpcProxy {
    child: Child,
    log: PathBuf,
    pub address: Address,
}

impl GrpcProxy {
    /// Starts the proxy, without waiting until it serves. Its log goes to `folder`.
    pub fn start(program: &Path, folder: &Path, members: &[Address]) -> Result<GrpcProxy, String> {
        let text = |error: std::io::Error| format!("cannot start the proxy: {error}");
        let port = unused_port().map_err(text)?;
        let address = format!("127.0.0.1:{port}");
        let endpoints: Vec<String> = members.iter().map(ToString::to_string).collect();
        let path = folder.join("proxy.log");
        let log = std::fs::File::create(&path).map_err(text)?;
        let child = end_with_this(&mut Command::new(program), Signal::KILL)
            .args(["grpc-proxy", "start", "--dial-keepalive-time=10s", "--dial-keepalive-timeout=2s"])
            .arg(format!("--listen-addr={address}"))
            .arg(format!("--advertise-client-url={address}"))
            .arg(format!("--endpoints={}", endpoints.join(",")))
            .stdin(Stdio::null())
            .stdout(log.try_clone().map_err(text)?)
            .stderr(log)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(text)?;
        Ok(GrpcProxy { child, log: path, address: Address::new(address, None) })
    }

    /// Fails if the proxy has ended by itself, which no fault explains.
    pub fn check(&mut self) -> Result<(), String> {
        match self.child.try_wait() {
            Ok(Some(status)) => {
                Err(format!("the proxy ended by itself with {status}:\n{}", log_tail(&self.log)))
            }
            _ => Ok(()),
        }
    }
}
