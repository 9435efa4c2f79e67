//! The standard gRPC health service. Knows only the server as a whole, under the empty service name.
use super::{
    Api,
    stream::{BUFFERED_RESPONSES_MAX, ReplyStream, reply_stream},
};
use detcd_proto::healthpb::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
    health_check_response::ServingStatus,
};
use tonic::{Request, Status};

fn health_response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

pub async fn check(_: &Api, request: Request<HealthCheckRequest>) -> Result<HealthCheckResponse, Status> {
    match request.into_inner().service.as_str() {
        "" => Ok(health_response(ServingStatus::Serving)),
        _ => Err(Status::not_found("unknown service")),
    }
}

/// Sends SERVING once and keeps the stream open: the status never changes while the server runs.
pub async fn watch(
    api: &Api,
    request: Request<HealthCheckRequest>,
) -> Result<ReplyStream<HealthCheckResponse>, Status> {
    let (sender, responses) = reply_stream(BUFFERED_RESPONSES_MAX);
    let interrupted = api.interrupted(&request);
    let status = match request.into_inner().service.as_str() {
        "" => ServingStatus::Serving,
        _ => ServingStatus::ServiceUnknown,
    };
    tokio::spawn(async move {
        sender.send(Ok(health_response(status))).await.ok();
        tokio::select! {
            reason = interrupted => { sender.send(Err(reason)).await.ok(); }
            () = sender.closed() => {}
        }
    });
    Ok(responses)
}

pub async fn list(_: &Api, _: Request<HealthListRequest>) -> Result<HealthListResponse, Status> {
    let statuses = [(String::new(), health_response(ServingStatus::Serving))];
    Ok(HealthListResponse { statuses: statuses.into_iter().collect() })
}
