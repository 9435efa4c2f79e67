//! Calls that block until a later step: a lock that is held, a campaign while another candidate leads.

use std::time::Duration;

use bytes::Bytes;
use detcd_proto::etcdserverpb as pb;
use prost_reflect::DynamicMessage;
use tokio::task::JoinHandle;
use tonic::Status;

use super::side::Side;
use crate::diff::step::Caller;
use crate::etcd::path;

const POLL: Duration = Duration::from_millis(5);

pub struct BlockedCall(JoinHandle<Result<Bytes, Status>>);

impl BlockedCall {
    /// Starts the call and waits until it has enqueued `key` or has completed.
    pub async fn start(
        side: &Side,
        caller: &Caller,
        path: &'static str,
        request: Bytes,
        key: &Bytes,
    ) -> BlockedCall {
        let (connection, metadata) = (side.server.connection.clone(), side.metadata(caller, path));
        let task = tokio::spawn(async move { connection.unary(path, &metadata, request).await });
        let count = pb::RangeRequest { key: key.clone(), count_only: true, ..Default::default() };
        while !task.is_finished() {
            let metadata = side.metadata(caller, path::RANGE);
            let found = side.server.connection.call(path::RANGE, &metadata, &count).await;
            if found.ok().is_none_or(|found: pb::RangeResponse| found.count > 0) {
                break;
            }
            tokio::time::sleep(POLL).await;
        }
        BlockedCall(task)
    }

    pub async fn finish(self) -> Result<Bytes, Status> {
        self.0.await.unwrap_or_else(|error| Err(Status::internal(error.to_string())))
    }
}

/// A call that is blocked on both servers.
pub struct BlockedPair {
    pub calls: [BlockedCall; 2],
    pub request: Option<DynamicMessage>,
    pub caller: Caller,
}
