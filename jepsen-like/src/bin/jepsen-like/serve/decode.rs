//! Decodes the requests that the proxy understands.

use bytes::Bytes;
use detcd_client_lints::messages::KnownRequest;
use detcd_client_lints::record::shown;
use detcd_proto::{Message, etcdserverpb as pb, v3electionpb as election};

use crate::etcd::path;

/// Reads a request. Returns `None` if the method is unknown or the message invalid.
pub fn decode(method: &str, bytes: Bytes) -> Option<KnownRequest> {
    fn read<M: Message + Default>(bytes: Bytes, asked: impl Fn(M) -> KnownRequest) -> Option<KnownRequest> {
        M::decode(bytes).ok().map(asked)
    }
    fn other<M: Message + Default>(bytes: Bytes, text: impl Fn(M) -> String) -> Option<KnownRequest> {
        M::decode(bytes).ok().map(|message| KnownRequest::Other(text(message)))
    }
    match method {
        path::RANGE | path::RANGE_STREAM => read(bytes, KnownRequest::Range),
        path::PUT => read(bytes, KnownRequest::Put),
        path::DELETE_RANGE => read(bytes, KnownRequest::Delete),
        path::TXN => read(bytes, KnownRequest::Txn),
        path::COMPACT => other(bytes, |asked: pb::CompactionRequest| format!("compact {}", asked.revision)),
        path::LEASE_GRANT => read(bytes, KnownRequest::Grant),
        path::LEASE_REVOKE => read(bytes, KnownRequest::Revoke),
        path::LEASE_TIME_TO_LIVE => {
            other(bytes, |asked: pb::LeaseTimeToLiveRequest| format!("time to live of lease {:x}", asked.id))
        }
        path::LEASE_LEASES => other(bytes, |_: pb::LeaseLeasesRequest| "list leases".to_owned()),
        path::LOCK => read(bytes, KnownRequest::Lock),
        path::UNLOCK => read(bytes, KnownRequest::Unlock),
        path::CAMPAIGN => read(bytes, KnownRequest::Campaign),
        path::RESIGN => read(bytes, KnownRequest::Resign),
        path::PROCLAIM => {
            other(bytes, |asked: election::ProclaimRequest| format!("proclaim {}", shown(&asked.value)))
        }
        path::LEADER => {
            other(bytes, |asked: election::LeaderRequest| format!("leader of {}", shown(&asked.name)))
        }
        path::OBSERVE => {
            other(bytes, |asked: election::LeaderRequest| format!("observe {}", shown(&asked.name)))
        }
        path::STATUS => other(bytes, |_: pb::StatusRequest| "status".to_owned()),
        path::ALARM => other(bytes, |asked: pb::AlarmRequest| match asked.action {
            0 => "list alarms".to_owned(),
            1 => "raise an alarm".to_owned(),
            _ => "disarm alarms".to_owned(),
        }),
        path::DEFRAGMENT => other(bytes, |_: pb::DefragmentRequest| "defragment".to_owned()),
        path::HASH => other(bytes, |_: pb::HashRequest| "hash".to_owned()),
        path::HASH_KV => other(bytes, |asked: pb::HashKvRequest| format!("hash up to {}", asked.revision)),
        path::MOVE_LEADER => {
            other(bytes, |asked: pb::MoveLeaderRequest| format!("move the leader to {:x}", asked.target_id))
        }
        path::SNAPSHOT => other(bytes, |_: pb::SnapshotRequest| "snapshot".to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_method_decodes_an_empty_message_and_streams_are_unknown() {
        assert!(decode(path::PUT, Bytes::new()).is_some());
        assert!(decode(path::WATCH, Bytes::new()).is_none());
    }
}
