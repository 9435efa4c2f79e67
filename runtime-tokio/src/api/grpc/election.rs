//! The Election service's blocking calls: Campaign and Observe.
use super::{
    Api, status,
    stream::{BUFFERED_RESPONSES_MAX, ReplySender, ReplyStream, spawn_stream},
};
use crate::Tokio;
use detcd_driver::LeaderStream;
use detcd_proto::v3electionpb::{CampaignRequest, CampaignResponse, LeaderRequest, LeaderResponse};
use tonic::{Request, Status};

pub async fn campaign(api: &Api, request: Request<CampaignRequest>) -> Result<CampaignResponse, Status> {
    let (node, interrupted) = (api.node_for(&request), api.interrupted_write(&request));
    tokio::select! {
        elected = node.campaign(request.into_inner()) => elected.map_err(status),
        reason = interrupted => Err(reason),
    }
}

pub async fn observe(
    api: &Api,
    request: Request<LeaderRequest>,
) -> Result<ReplyStream<LeaderResponse>, Status> {
    let interrupted = api.interrupted(&request);
    let observation = api.node_for(&request).observe(request.into_inner()).map_err(status)?;
    Ok(spawn_stream(BUFFERED_RESPONSES_MAX, |sender| send_leaders(observation, sender), interrupted))
}

/// Sends every new leader until the client disconnects; returns the error that ends the stream.
async fn send_leaders(
    mut observation: LeaderStream<Tokio>,
    sender: ReplySender<LeaderResponse>,
) -> Option<Status> {
    loop {
        let next = tokio::select! {
            next = observation.next() => next,
            () = sender.closed() => return None,
        };
        match next {
            Ok(leader) => sender.send(Ok(leader)).await.ok()?,
            Err(error) => return Some(status(error)),
        }
    }
}
