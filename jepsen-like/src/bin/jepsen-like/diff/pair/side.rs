//! One of the two servers, with its per-server state, such as tokens and watch streams.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use detcd_proto::etcdserverpb as pb;
use prost_reflect::DynamicMessage;

use super::watch_streams::WatchStreams;
use crate::diff::identity::Identity;
use crate::diff::step::{Caller, Token};
use crate::etcd::{Metadata, Release, Server, path};

const EXPIRY_POLL: Duration = Duration::from_millis(100);
/// The shortest lease lives for two seconds. A server that still lists it after this long never expires it.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Side {
    pub server: Server,
    pub identity: Identity,
    /// The older release of the two servers.
    release: Release,
    /// The newest token of each user.
    pub tokens: BTreeMap<String, String>,
    pub auth_enabled: bool,
    pub watches: WatchStreams,
}

impl Side {
    pub fn new(server: Server, release: Release) -> Side {
        let watches = WatchStreams::default();
        Side {
            server,
            identity: Identity::default(),
            release,
            tokens: BTreeMap::new(),
            auth_enabled: false,
            watches,
        }
    }

    /// A request that names this server's own address.
    pub fn addressed(&self, message: &DynamicMessage) -> DynamicMessage {
        let mut message = message.clone();
        self.identity.address(&mut message);
        message
    }

    /// The metadata of a call. Before 3.6 etcd rejects tokens while authentication is off, so only reads carry one
    /// then.
    pub fn metadata(&self, caller: &Caller, path: &str) -> Metadata {
        let mut metadata: Metadata =
            caller.metadata.iter().map(|(key, value)| (*key, (*value).to_owned())).collect();
        match &caller.token {
            Token::None => {}
            _ if !self.auth_enabled && path != path::RANGE && self.release < Release(3, 6) => {}
            Token::Garbage(text) => metadata.push(("token", (*text).to_owned())),
            Token::User { name, key, prefix } => {
                if let Some(token) = self.tokens.get(name) {
                    metadata.push((key, format!("{prefix}{token}")));
                }
            }
        }
        metadata
    }

    /// Waits until the server no longer lists a lease. Its TTL reaches zero some time before its keys are deleted.
    pub async fn await_expiry(&self, caller: &Caller, lease: i64) {
        let begin = Instant::now();
        while begin.elapsed() < EXPIRY_TIMEOUT {
            let metadata = self.metadata(caller, path::LEASE_LEASES);
            let request = pb::LeaseLeasesRequest {};
            let answer: Result<pb::LeaseLeasesResponse, _> =
                self.server.connection.call(path::LEASE_LEASES, &metadata, &request).await;
            if answer.is_ok_and(|answer| answer.leases.iter().all(|known| known.id != lease)) {
                break;
            }
            tokio::time::sleep(EXPIRY_POLL).await;
        }
    }
}
