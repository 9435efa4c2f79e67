//! The contract of peer links and peer RPCs.
//!
//! - `set_peers` opens a link to every new peer; `Linked` arrives when it is up. A linked peer that leaves the set is
//!   reported as `Lost`. `Lost` may also arrive for other reasons, repeatedly, and late or never after a peer crashes.
//! - `send` reaches peers only: messages to other members, or to the sender itself, are dropped silently.
//! - `call` returns the peer's response unchanged, errors included. It returns `Unreachable` within seconds if the
//!   member is not a peer, the peer is down, or the response is lost.
use super::{TIMEOUT, wait_until};
use crate::{CallFailed, Net as _, PeerCall, PeerEvent, PeerResponse, Runtime, Versions};
use detcd_core::{
    Member, MemberId, Span,
    checkpoint::{Checksummer, Checksums},
};
use detcd_proto::{etcdserverpb as pb, leasepb, raftpb};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A member under test. The suite sets its peers. Its runtime must serve peer RPCs with [`canned_response`].
pub struct Participant<R> {
    pub member: Member,
    pub rt: R,
}

/// The fixed response that a member under test gives to a peer RPC.
pub fn canned_response(call: PeerCall) -> Result<PeerResponse, CallFailed> {
    match call {
        PeerCall::Version => Ok(PeerResponse::Version(versions())),
        PeerCall::Promote { id: MemberId(7), token: Some(token) } if token == "t.1" => {
            Ok(PeerResponse::Promoted(vec![promoted_member()]))
        }
        PeerCall::Promote { id: MemberId(8), .. } => Err(CallFailed::NotLearner),
        PeerCall::Promote { id: MemberId(9), .. } => Err(CallFailed::NotReady),
        PeerCall::Promote { .. } => Err(CallFailed::NotFound),
        PeerCall::HashKv { revision: 1 } => Err(CallFailed::Compacted),
        PeerCall::HashKv { revision: 2 } => Err(CallFailed::FutureRevision),
        PeerCall::HashKv { revision: 3 } => Err(CallFailed::RevisionLost),
        PeerCall::HashKv { revision } => Ok(PeerResponse::HashKv(hash_kv(revision))),
        PeerCall::Members => Ok(PeerResponse::Members(Vec::new())),
        PeerCall::DowngradeEnabled => Ok(PeerResponse::DowngradeEnabled(true)),
        PeerCall::Draft { term: u64::MAX, index } => {
            Ok(PeerResponse::Draft(partial_snapshot_checksums(index)))
        }
        PeerCall::Draft { .. } => Err(CallFailed::NotFound),
        PeerCall::KeepAlive(request) => match request.id {
            1 => Err(CallFailed::NotFound),
            2 => Err(CallFailed::TimedOut),
            3 => Err(CallFailed::Refused),
            id => Ok(PeerResponse::KeepAlive(pb::LeaseKeepAliveResponse { header: None, id, ttl: 7 })),
        },
        PeerCall::Renew(leases) if leases.is_empty() => Err(CallFailed::NotFound),
        PeerCall::Renew(leases) => {
            Ok(PeerResponse::Renewed(leases.into_iter().map(|id| (id >= 0).then_some(id)).collect()))
        }
        PeerCall::TimeToLive(request) => match request.lease_time_to_live_request {
            None => Err(CallFailed::NotFound),
            Some(ttl_request) => Ok(PeerResponse::TimeToLive(time_to_live(&ttl_request))),
        },
    }
}

fn promoted_member() -> Member {
    Member {
        id: MemberId(7),
        name: "seven & <co>".into(),
        peer_urls: vec!["http://127.0.0.7:1".into(), "http://127.0.0.7:2".into()],
        client_urls: vec!["http://127.0.0.7:3".into()],
        is_learner: false,
    }
}

/// A HashKV response with extreme values, and with zeros, which encodings omit.
fn hash_kv(revision: i64) -> pb::HashKvResponse {
    let header =
        pb::ResponseHeader { cluster_id: u64::MAX, member_id: 1 << 63, revision: i64::MAX, raft_term: 0 };
    pb::HashKvResponse { header: Some(header), hash: u32::MAX, compact_revision: -1, hash_revision: revision }
}

fn partial_snapshot_checksums(index: u64) -> Checksums {
    let mut checksummer = Checksummer::default();
    checksummer.feed(&index.to_be_bytes());
    checksummer.finish()
}

fn versions() -> Versions {
    Versions { server: "3.7.1".into(), cluster: "3.7.0".into(), storage: "3.6.0".into() }
}

fn time_to_live(ttl_request: &pb::LeaseTimeToLiveRequest) -> leasepb::LeaseInternalResponse {
    let keys = (0..3_u8).map(|key| bytes::Bytes::from(vec![key, 0, 255])).collect();
    leasepb::LeaseInternalResponse {
        lease_time_to_live_response: Some(pb::LeaseTimeToLiveResponse {
            header: None,
            id: ttl_request.id,
            ttl: -1,
            granted_ttl: i64::MAX,
            keys,
        }),
    }
}

/// Collects the messages and link events that one member receives.
#[derive(Clone, Default)]
pub(super) struct Arrivals(Arc<Mutex<Vec<PeerEvent>>>);

impl Arrivals {
    pub(super) fn listen<R: Runtime>(rt: &R) -> Arrivals {
        let arrivals = Arrivals::default();
        let (collector, listener_rt) = (arrivals.clone(), rt.clone());
        rt.spawn("conformance", async move {
            loop {
                let arrival = listener_rt.net().recv().await;
                collector.lock().push(arrival);
            }
        });
        arrivals
    }

    fn lock(&self) -> MutexGuard<'_, Vec<PeerEvent>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn messages(&self) -> Vec<raftpb::Message> {
        let message = |arrival: &PeerEvent| match arrival {
            PeerEvent::Message(message) => Some((**message).clone()),
            PeerEvent::Linked(_) | PeerEvent::Lost(_) | PeerEvent::Gone(_) | PeerEvent::Expelled(_) => None,
        };
        self.lock().iter().filter_map(message).collect()
    }

    /// Whether the last link event for `peer` was `Linked`.
    pub(super) fn is_linked(&self, peer: MemberId) -> bool {
        let link_state = |arrival: &PeerEvent| match arrival {
            PeerEvent::Linked(id) if *id == peer => Some(true),
            PeerEvent::Lost(id) if *id == peer => Some(false),
            PeerEvent::Linked(_)
            | PeerEvent::Lost(_)
            | PeerEvent::Gone(_)
            | PeerEvent::Expelled(_)
            | PeerEvent::Message(_) => None,
        };
        self.lock().iter().rev().find_map(link_state) == Some(true)
    }
}

/// Makes all members peers of each other and waits for the links.
pub(super) async fn link_all<R: Runtime>(group: &[Participant<R>]) -> Vec<Arrivals> {
    let arrivals: Vec<Arrivals> = group.iter().map(|participant| Arrivals::listen(&participant.rt)).collect();
    for participant in group {
        participant.rt.net().set_peers(&other_members(group, participant.member.id), &[]);
    }
    for (participant, arrivals) in group.iter().zip(&arrivals) {
        for peer in other_members(group, participant.member.id) {
            wait_until(&participant.rt, "peers that were named are linked", || arrivals.is_linked(peer.id))
                .await;
        }
    }
    arrivals
}

fn other_members<R>(group: &[Participant<R>], me: MemberId) -> Vec<Member> {
    group.iter().map(|participant| participant.member.clone()).filter(|member| member.id != me).collect()
}

/// Checks the contract of peer links. Needs at least two members whose peers are not set yet.
pub async fn links<R: Runtime>(group: &[Participant<R>]) {
    let arrivals = link_all(group).await;
    let [one, two, ..] = group else { panic!("links need two members") };
    let (ours, theirs) = (&arrivals[0], &arrivals[1]);
    let (me, peer, net) = (one.member.id, two.member.id, one.rt.net());
    let tagged_heartbeat = |to: MemberId, tag: u64| {
        Box::new(raftpb::Message {
            r#type: raftpb::MessageType::MsgHeartbeat.into(),
            from: me.0,
            to: to.0,
            commit: tag,
            ..raftpb::Message::default()
        })
    };
    let has_received =
        |arrivals: &Arrivals, tag: u64| arrivals.messages().iter().any(|message| message.commit == tag);

    // Messages to non-peers and to the sender itself are dropped.
    let non_peers = [MemberId(0), MemberId(u64::MAX), MemberId(0xdead), me];
    non_peers.into_iter().for_each(|non_peer| net.send(tagged_heartbeat(non_peer, 1)));
    // A removed peer gets neither messages nor RPCs.
    let rest: Vec<Member> = other_members(group, me).into_iter().filter(|member| member.id != peer).collect();
    net.set_peers(&rest, &[]);
    wait_until(&one.rt, "a peer that is named no more is lost", || !ours.is_linked(peer)).await;
    for _ in 0..20 {
        net.send(tagged_heartbeat(peer, 2));
        assert_eq!(net.call(peer, PeerCall::Version).await, Err(CallFailed::Unreachable), "no peer any more");
    }
    one.rt.sleep_until(one.rt.now() + Span::millis(300)).await;
    for arrivals in &arrivals {
        assert!(
            !has_received(arrivals, 1) && !has_received(arrivals, 2),
            "a message to a member that is no peer has arrived"
        );
    }
    // A peer that is added back is linked again.
    net.set_peers(&other_members(group, me), &[]);
    wait_until(&one.rt, "a peer that is named again is linked again", || ours.is_linked(peer)).await;
    wait_until(&one.rt, "a peer that is named again is sent to", || {
        net.send(tagged_heartbeat(peer, 3));
        has_received(theirs, 3)
    })
    .await;
    // Setting the same peers again changes nothing.
    net.set_peers(&other_members(group, me), &[]);
    assert!(ours.is_linked(peer), "peers that stay peers stay linked");
}

/// Checks the contract of peer RPCs. Needs two members that `links` has connected.
pub async fn peer_calls<R: Runtime>(group: &[Participant<R>]) {
    let [one, two, ..] = group else { panic!("calls need two members") };
    let call_peer = |call| call_with_retries(&one.rt, two.member.id, call);
    let keep_alive = |id| PeerCall::KeepAlive(pb::LeaseKeepAliveRequest { id });
    let time_left = |ttl_request| {
        PeerCall::TimeToLive(leasepb::LeaseInternalRequest { lease_time_to_live_request: ttl_request })
    };
    let promote =
        |id, token: Option<&str>| PeerCall::Promote { id: MemberId(id), token: token.map(str::to_string) };
    let ttl_request = pb::LeaseTimeToLiveRequest { id: i64::MIN, keys: true };
    for call in [
        PeerCall::Version,
        keep_alive(0),
        keep_alive(1),
        keep_alive(2),
        keep_alive(3),
        keep_alive(i64::MAX),
        PeerCall::Renew(Vec::new()),
        PeerCall::Renew(vec![7, i64::MIN, 0, i64::MAX, -1]),
        time_left(None),
        time_left(Some(pb::LeaseTimeToLiveRequest::default())),
        time_left(Some(ttl_request)),
        promote(7, Some("t.1")),
        promote(7, None),
        promote(8, None),
        promote(9, None),
        promote(u64::MAX, None),
        PeerCall::HashKv { revision: 0 },
        PeerCall::HashKv { revision: 1 },
        PeerCall::HashKv { revision: 2 },
        PeerCall::HashKv { revision: 3 },
        PeerCall::HashKv { revision: i64::MAX },
        PeerCall::DowngradeEnabled,
        PeerCall::Draft { term: u64::MAX, index: u64::MAX },
        PeerCall::Draft { term: 0, index: 0 },
    ] {
        assert_eq!(call_peer(call.clone()).await, canned_response(call.clone()), "{call:?}");
    }
    for non_peer in [MemberId(0), MemberId(0xdead), one.member.id] {
        let result = one.rt.net().call(non_peer, PeerCall::Version).await;
        assert_eq!(result, Err(CallFailed::Unreachable), "{non_peer} is no peer");
    }
}

/// Retries a call until it gets a response, because any call may be lost.
async fn call_with_retries<R: Runtime>(
    rt: &R,
    to: MemberId,
    call: PeerCall,
) -> Result<PeerResponse, CallFailed> {
    let deadline = rt.now() + TIMEOUT;
    loop {
        let canned_response = rt.net().call(to, call.clone()).await;
        if canned_response != Err(CallFailed::Unreachable) || rt.now() >= deadline {
            return canned_response;
        }
    }
}

/// Checks that calls to the second member, which must be down, fail within seconds, and that messages to it are dropped
/// silently.
pub async fn unreachable_peer<R: Runtime>(group: &[Participant<R>]) {
    let [one, two, ..] = group else { panic!("calls need two members") };
    let started_at = one.rt.now();
    let result = one.rt.net().call(two.member.id, PeerCall::Version).await;
    assert_eq!(result, Err(CallFailed::Unreachable), "the peer is down");
    assert!(one.rt.now() < started_at + TIMEOUT, "a call to a peer that is down takes too long");
    for term in 0..1_000 {
        let (from, to) = (one.member.id.0, two.member.id.0);
        one.rt.net().send(Box::new(raftpb::Message { from, to, term, ..raftpb::Message::default() }));
    }
}
