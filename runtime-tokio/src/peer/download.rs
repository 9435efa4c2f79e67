//! Receives snapshots from other members. The body of `POST /raft/snapshot` is the length of a message (eight bytes,
//! big-endian), the message, and the database. `POST /raft/snapshot/from/<byte>-<digest>` resumes at that byte.
use super::{body::Reader, links::Net};
use crate::protocol::{
    read_to_end::ReadToEnd,
    response::{self, Answer, json, text},
};
use bytes::Buf as _;
use detcd_core::{MemberId, checkpoint::Beginning};
use detcd_driver::{
    Inbound,
    observe::meters::LinkMeters,
    runtime::pipe::{Broken, PipeIn, ack, pipe},
};
use detcd_proto::{Message as _, raftpb};
use http::{Method, Request, StatusCode};

/// Maximum number of snapshot chunks queued for the driver. A chunk is one read from the socket.
const CHUNKS_MAX: usize = 4;
/// Maximum size of the leading MsgSnap in bytes. The database after it is unlimited.
const MESSAGE_BYTES_MAX: u64 = 64 * 1024 * 1024;

pub fn parse_skipped(text: &str) -> Option<Beginning> {
    let (bytes, digest) = text.split_once('-')?;
    Some(Beginning { bytes: bytes.parse().ok()?, digest: u32::from_str_radix(digest, 16).ok()? })
}

/// Receives a snapshot, and responds once it is installed. `skipped` is the prefix that a resumed transfer omits.
pub async fn receive(net: &Net, skipped: Beginning, request: Request<ReadToEnd>) -> Answer {
    if request.method() != Method::POST {
        return response::method_not_allowed("POST");
    }
    if let Some(why) = net.identity().mismatch(request.headers()) {
        return text(StatusCode::PRECONDITION_FAILED, why);
    }
    let mut body = Reader::new(request.into_body(), net.read_timeout());
    let message = match read_message(&mut body).await {
        Ok(message) => message,
        Err(why) => {
            crate::warn_throttled!(error = why.to_string(), "failed to decode Raft message");
            return text(StatusCode::BAD_REQUEST, &format!("failed to decode raft message ({why})"));
        }
    };
    if message.r#type != i32::from(raftpb::MessageType::MsgSnap) {
        return text(StatusCode::BAD_REQUEST, "wrong raft message type");
    }
    if message.to != net.member().0 {
        let mut error = json("{\"message\":\"cannot process message to mismatch member\"}".to_string());
        *error.status_mut() = StatusCode::FORBIDDEN;
        return error;
    }
    let meters = net.meters(MemberId(message.from));
    let (sender, driver_body) = pipe(CHUNKS_MAX);
    let (ack, outcome) = ack();
    if !net.deliver_snapshot(Inbound { message, skipped, body: driver_body, ack }) {
        return text(StatusCode::INTERNAL_SERVER_ERROR, "too many snapshots are being received");
    }
    let result = match forward(&mut body, sender, meters.as_deref()).await {
        Ok(()) => outcome.recv().await,
        Err(Stopped::ByPeer(why)) => Err(format!("failed to save KV snapshot ({why})")),
        // The driver stopped reading; its outcome has the reason.
        Err(Stopped::ByDriver) => outcome.recv().await,
    };
    match result {
        Ok(()) => response::empty(StatusCode::NO_CONTENT),
        Err(why) => text(StatusCode::INTERNAL_SERVER_ERROR, &why),
    }
}

enum Stopped {
    ByPeer(String),
    ByDriver,
}

async fn read_message(body: &mut Reader) -> Result<raftpb::Message, String> {
    let length = body.exactly(8).await?.get_u64();
    let length = usize::try_from(length.min(MESSAGE_BYTES_MAX + 1)).unwrap_or(usize::MAX);
    if length as u64 > MESSAGE_BYTES_MAX {
        return Err("rafthttp: error limit exceeded".to_string());
    }
    let bytes = body.exactly(length).await?;
    raftpb::Message::decode(bytes).map_err(|error| error.to_string())
}

async fn forward(body: &mut Reader, sender: PipeIn, meters: Option<&LinkMeters>) -> Result<(), Stopped> {
    while let Some(chunk) = body.next().await.map_err(Stopped::ByPeer)? {
        if let Some(meters) = meters {
            meters.received_bytes.add(chunk.len() as u64);
        }
        sender.push(chunk).await.map_err(|Broken| Stopped::ByDriver)?;
    }
    sender.end();
    Ok(())
}
