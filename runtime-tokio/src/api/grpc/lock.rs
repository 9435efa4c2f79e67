//! The Lock service's blocking call, Lock.
use super::{Api, status};
use detcd_proto::v3lockpb::{LockRequest, LockResponse};
use tonic::{Request, Status};

pub async fn lock(api: &Api, request: Request<LockRequest>) -> Result<LockResponse, Status> {
    let (node, interrupted) = (api.node_for(&request), api.interrupted_write(&request));
    tokio::select! {
        locked = node.lock(request.into_inner()) => locked.map_err(status),
        reason = interrupted => Err(reason),
    }
}
