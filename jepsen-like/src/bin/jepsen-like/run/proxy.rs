//! `--proxy`: one `etcd grpc-proxy` between all clients and the members. It connects through the members' links, so
//! network faults affect it.

use std::path::Path;

use detcd_test_cluster::Server;

use crate::etcd::{Address, log_tail};

pub struct GrpcProxy {
    server: Server,
    pub address: Address,
}

impl GrpcProxy {
    /// Starts the proxy, without waiting until it serves. Its log goes to `folder`.
    pub fn start(program: &Path, folder: &Path, members: &[Address]) -> Result<GrpcProxy, String> {
        let endpoints: Vec<String> = members.iter().map(ToString::to_string).collect();
        let mut server = Server::proxy(program, folder, "grpc-proxy", &endpoints.join(","))?;
        let address = server.client.clone();
        server.set("advertise-client-url", &address);
        server.set("dial-keepalive-time", "10s");
        server.set("dial-keepalive-timeout", "2s");
        (server.log, server.is_detached) = (folder.join("proxy.log"), true);
        server.start()?;
        Ok(GrpcProxy { server, address: Address::new(address, None) })
    }

    /// Fails if the proxy has exited, which no fault excuses.
    pub fn check(&mut self) -> Result<(), String> {
        match self.server.exit_status() {
            Some(status) => {
                Err(format!("the proxy ended by itself with {status}:\n{}", log_tail(&self.server.log)))
            }
            None => Ok(()),
        }
    }
}
