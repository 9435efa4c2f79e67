//! A client's endpoints, timeouts, limits and credentials.

use std::time::Duration;

use detcd_runtime_tokio::transport::client_tls::ClientTls;
use detcd_runtime_tokio::transport::tls::ClientFiles;

use super::address::Address;
use crate::cli::Exit;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    Anonymous,
    User { name: String, password: String },
    Token(String),
}

impl Identity {
    /// A user without a name or without a password is anonymous, as in etcd's client.
    pub fn user(name: String, password: String) -> Identity {
        if name.is_empty() || password.is_empty() {
            Identity::Anonymous
        } else {
            Identity::User { name, password }
        }
    }
}

#[derive(Clone, Debug)]
pub struct Settings {
    /// The endpoints as given; outputs show them unchanged.
    pub endpoints: Vec<String>,
    pub dial_timeout: Duration,
    pub command_timeout: Duration,
    pub keepalive_time: Duration,
    pub keepalive_timeout: Duration,
    pub request_limit: usize,
    pub response_limit: usize,
    pub identity: Identity,
    /// Set if the flags ask for TLS. Without it, `https` endpoints use the system's authorities.
    pub tls: Option<ClientTls>,
}

impl Settings {
    pub fn addresses(&self) -> Result<Vec<Address>, Exit> {
        self.endpoints.iter().map(|endpoint| Address::parse(endpoint)).collect()
    }
}

/// Reads the files of the TLS flags, if there are any.
pub fn open_tls(files: &ClientFiles, insecure_transport: bool) -> Result<Option<ClientTls>, Exit> {
    if *files == ClientFiles::default() && insecure_transport {
        return Ok(None);
    }
    ClientTls::open(files).map(Some).map_err(Exit::bad_args)
}
