//! Calls a member's API with etcd's messages, and turns the responses into outcomes of the history.
use super::events::Call;
use detcd_core::ClientError;
use detcd_driver::Node;
use detcd_jepsen_like::history::{
    ClientError as Refused, Outcome, RangeRequest, Request, Response, messages,
};
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_sim::Sim;

pub fn method(call: &Call) -> &'static str {
    let Call::Request(request) = call else { return "LeaseKeepAlive" };
    match **request {
        Request::Range(_) => "Range",
        Request::Put(_) => "Put",
        Request::Delete(_) => "DeleteRange",
        Request::Txn(_) => "Txn",
        Request::Compact { .. } => "Compact",
        Request::LeaseGrant { .. } => "LeaseGrant",
        Request::LeaseRevoke { .. } => "LeaseRevoke",
    }
}

pub async fn serve(node: &Node<Sim>, request: &Request, has_full_grammar: bool) -> Outcome {
    let response: Result<Response, ClientError> = match request {
        Request::Range(request) if request.is_natural() && is_streamed(request) => {
            stream(node, messages::range(request)).await.map(messages::range_response)
        }
        Request::Range(request) if request.range_end.is_empty() => {
            node.range(messages::range(request)).await.map(messages::range_response)
        }
        Request::Range(request) => {
            encoded(node, messages::range(request)).await.map(messages::range_response)
        }
        Request::Put(request) => node.put(messages::put(request)).await.map(messages::put_response),
        Request::Delete(request) => {
            node.delete_range(messages::delete(request)).await.map(messages::delete_response)
        }
        Request::Txn(request) => node.txn(messages::txn(request)).await.map(messages::txn_response),
        &Request::Compact { revision } => {
            let request = pb::CompactionRequest { revision, physical: has_full_grammar && revision % 2 == 1 };
            node.compact(request).await.map(|response| messages::compact_response(&response))
        }
        &Request::LeaseGrant { id, ttl } => {
            let granted = node.lease_grant(pb::LeaseGrantRequest { id, ttl }).await;
            granted.map(|response| messages::lease_grant_response(&response))
        }
        &Request::LeaseRevoke { id } => {
            let revoked = node.lease_revoke(pb::LeaseRevokeRequest { id }).await;
            revoked.map(|response| messages::lease_revoke_response(&response))
        }
    };
    response.map_or_else(|error| Outcome::from_error(&error.to_string()), Outcome::Ok)
}

/// Counts every refusal as a definite failure, since detcd promises that a refused write has no effect. With another
/// etcd, some of these errors leave the outcome open.
pub fn with_promise(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Unknown(text) if ClientError::REFUSALS.iter().any(|error| error.message() == text) => {
            Outcome::Failed(Refused::Other(text))
        }
        outcome => outcome,
    }
}

/// Half of the ranges use RangeStream, which must give the same result.
fn is_streamed(request: &RangeRequest) -> bool {
    !request.range_end.is_empty() && request.key.iter().fold(0, |sum, byte| sum ^ byte) % 2 == 1
}

async fn encoded(node: &Node<Sim>, request: pb::RangeRequest) -> Result<pb::RangeResponse, ClientError> {
    let response = node.range_encoded(request).await?;
    let (header, len) = (response.header, response.encoded_len());
    let (mut chunks, mut unread) = response.into_chunks();
    while let Some(rest) = unread {
        let (more, left) = node.read_chunks(rest).await?;
        chunks.extend(more);
        unread = left;
    }
    let whole = chunks.concat();
    assert_eq!(whole.len(), len, "the length is sent before the pairs");
    let response: pb::RangeResponse =
        detcd_proto::Message::decode(&whole[..]).expect("the member encoded it");
    Ok(pb::RangeResponse { header, ..response })
}

async fn stream(node: &Node<Sim>, request: pb::RangeRequest) -> Result<pb::RangeResponse, ClientError> {
    let mut pieces = node.range_stream(request).await?;
    let mut whole = pb::RangeResponse::default();
    while let Some(piece) = pieces.next_piece().await?.and_then(|piece| piece.range_response) {
        let mut kvs = std::mem::take(&mut whole.kvs);
        kvs.extend(piece.kvs);
        whole = pb::RangeResponse { kvs, ..piece };
    }
    Ok(whole)
}

/// Renews a lease once.
pub async fn renew(node: &Node<Sim>, lease: i64) -> Outcome {
    renewal(node.lease_keep_alive(pb::LeaseKeepAliveRequest { id: lease }).await)
}

/// The outcome of a renewal. It has the form of a grant, with the remaining TTL.
pub fn renewal(response: Result<pb::LeaseKeepAliveResponse, ClientError>) -> Outcome {
    match response {
        Ok(pb::LeaseKeepAliveResponse { header, id, ttl }) if ttl > 0 => Outcome::Ok(Response::LeaseGrant {
            revision: header.map_or(0, |header| header.revision),
            id,
            ttl,
        }),
        Ok(_) => Outcome::Failed(Refused::LeaseNotFound),
        Err(error) => Outcome::Unknown(error.to_string()),
    }
}
