//! etcdctl's client as the cluster of an undo.
use std::time::Duration;

use detcd_proto::{Message as _, etcdserverpb as pb};
use detcd_undo::{CallError, Cluster};

use crate::client::error::{INVALID_TOKEN, LEARNER, OLD_AUTH_REVISION, USER_EMPTY};
use crate::client::{self, Client};

/// A transaction gets time for its upload at this rate, because a timeout leaves its outcome unknown.
const SLOW_LINK_BYTES_PER_SEC: usize = 64 << 10;

pub struct Live {
    pub client: Client,
    /// Of each call.
    pub timeout: Duration,
}

fn by_message(error: client::CallError) -> CallError {
    CallError(error.message().to_owned())
}

impl Cluster for Live {
    async fn range(&mut self, request: pb::RangeRequest) -> Result<pb::RangeResponse, CallError> {
        self.client.set_timeout(self.timeout);
        self.client.range(request).await.map_err(by_message)
    }

    async fn txn(&mut self, request: pb::TxnRequest) -> Result<pb::TxnResponse, CallError> {
        let upload = Duration::from_secs((request.encoded_len() / SLOW_LINK_BYTES_PER_SEC) as u64);
        self.client.set_timeout(self.timeout + upload);
        match self.client.txn_once(request.clone()).await {
            // Refusals that the client's retries cure, with a new token or another endpoint.
            Err(error)
                if [INVALID_TOKEN, LEARNER, OLD_AUTH_REVISION, USER_EMPTY].contains(&error.message()) =>
            {
                self.client.txn(request).await
            }
            result => result,
        }
        .map_err(by_message)
    }

    async fn grant(&mut self, request: pb::LeaseGrantRequest) -> Result<(), CallError> {
        self.client.set_timeout(self.timeout);
        self.client.lease_grant_with_id(request).await.map(drop).map_err(by_message)
    }

    async fn pause(&mut self) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
