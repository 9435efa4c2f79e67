//! Receives snapshots from other members. The body of `POST /raft/snapshot` is the length of a message (eight bytes,
//! big-endian), the message, and the database. `POST /raft/snapshot/from/<byte>-<digest>` resumes at that byte.
use super::{body::BodyReader, links::Net};
use crate::protocol::{
    drain::DrainOnDrop,
    response::{self, HttpResponse, json, text_line},
};
use bytes::Buf as _;
use detcd_core::{MemberId, checkpoint::ImagePrefix};
use detcd_driver::{
    InboundSnapshot,
    observe::meters::LinkMeters,
    runtime::pipe::{BrokenPipe, PipeWriter, ack, pipe},
};
use detcd_proto::{Message as _, raftpb};
use http::{Method, Request, StatusCode};

/// Maximum number of snapshot chunks queued for the driver. A chunk is one read from the socket.
const QUEUED_CHUNKS_MAX: usize = 4;
/// Maximum size of the leading MsgSnap in bytes. The database after it is unlimited.
const MESSAGE_BYTES_MAX: u64 = 64 * 1024 * 1024;

pub fn parse_resume_point(text: &str) -> Option<ImagePrefix> {
    let (bytes, digest) = text.split_once('-')?;
    Some(ImagePrefix { bytes: bytes.parse().ok()?, digest: u32::from_str_radix(digest, 16).ok()? })
}

/// Receives a snapshot, and responds once it is installed. `skipped` is the prefix that a resumed transfer omits.
pub async fn receive(net: &Net, skipped: ImagePrefix, request: Request<DrainOnDrop>) -> HttpResponse {
    if request.method() != Method::POST {
        return response::method_not_allowed("POST");
    }
    if let Some(reason) = net.identity().refuse_request(request.headers()) {
        return text_line(StatusCode::PRECONDITION_FAILED, reason);
    }
    let mut body = BodyReader::new(request.into_body(), net.read_timeout());
    let message = match read_message(&mut body).await {
        Ok(message) => message,
        Err(reason) => {
            crate::warn_throttled!(error = reason.to_string(), "failed to decode Raft message");
            return text_line(StatusCode::BAD_REQUEST, &format!("failed to decode raft message ({reason})"));
        }
    };
    if message.r#type != i32::from(raftpb::MessageType::MsgSnap) {
        return text_line(StatusCode::BAD_REQUEST, "wrong raft message type");
    }
    if message.to != net.member().0 {
        let mut error = json("{\"message\":\"cannot process message to mismatch member\"}".to_string());
        *error.status_mut() = StatusCode::FORBIDDEN;
        return error;
    }
    let meters = net.meters(MemberId(message.from));
    let (sender, driver_body) = pipe(QUEUED_CHUNKS_MAX);
    let (ack, outcome) = ack();
    if !net.deliver_snapshot(InboundSnapshot { message, skipped, body: driver_body, ack }) {
        return text_line(StatusCode::INTERNAL_SERVER_ERROR, "too many snapshots are being received");
    }
    let result = match forward(&mut body, sender, meters.as_deref()).await {
        Ok(()) => outcome.await,
        Err(TransferAborted::ByPeer(reason)) => Err(format!("failed to save KV snapshot ({reason})")),
        // The driver stopped reading; its outcome has the reason.
        Err(TransferAborted::ByDriver) => outcome.await,
    };
    match result {
        Ok(()) => response::empty(StatusCode::NO_CONTENT),
        Err(reason) => text_line(StatusCode::INTERNAL_SERVER_ERROR, &reason),
    }
}

enum TransferAborted {
    ByPeer(String),
    ByDriver,
}

async fn read_message(body: &mut BodyReader) -> Result<raftpb::Message, String> {
    let length = body.read_exact(8).await?.get_u64();
    let length = usize::try_from(length.min(MESSAGE_BYTES_MAX + 1)).unwrap_or(usize::MAX);
    if length as u64 > MESSAGE_BYTES_MAX {
        return Err("rafthttp: error limit exceeded".to_string());
    }
    let bytes = body.read_exact(length).await?;
    raftpb::Message::decode(bytes).map_err(|error| error.to_string())
}

async fn forward(
    body: &mut BodyReader,
    mut sender: PipeWriter,
    meters: Option<&LinkMeters>,
) -> Result<(), TransferAborted> {
    while let Some(chunk) = body.next().await.map_err(TransferAborted::ByPeer)? {
        if let Some(meters) = meters {
            meters.received_bytes.add(chunk.len() as u64);
        }
        sender.push(chunk).await.map_err(|BrokenPipe| TransferAborted::ByDriver)?;
    }
    sender.finish();
    Ok(())
}
