//! The contract of peer links and peer RPCs.
//!
//! - `set_peers` opens a link to every new peer; `Linked` arrives when it is up. A linked peer that leaves the set is
//!   reported as `Lost`. `Lost` may also arrive for other reasons, repeatedly, and late or never after a peer crashes.
//! - `send` reaches peers only: messages to other members, or to the sender itself, are dropped silently.
//! - `call` returns the peer's response unchanged, errors included. It returns `Unreachable` within seconds if the
//!   member is not a peer, the peer is down, or the response is lost.
use super::{TIMEOUT, until};
use crate::{Arrival, CallFailed, Net as _, PeerAnswer, PeerCall, Runtime, Versions};
use detcd_core::{
    Member, MemberId, Span,
    checkpoint::{Summing, Sums},
};
use detcd_proto::{etcdserverpb as pb, leasepb, raftpb};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A member under test. The suite sets its peers. Its runtime must serve peer RPCs with [`canned_response`].
pub struct Participant<R> {
    pub member: Member,
    pub rt: R,
}

/// The fixed response that a member under test gives to a peer RPC.
pub fn answer(call: PeerCall) -> Result<PeerAnswer, CallFailed> {
    match call {
        PeerCall::Version => Ok(PeerAnswer::Version(versions())),
        PeerCall::Promote { id: MemberId(7), token: Some(token) } if token == "t.1" => {
            Ok(PeerAnswer::Promoted(vec![promoted()]))
        }
        PeerCall::Promote { id: MemberId(8), .. } => Err(CallFailed::NotLearner),
        PeerCall::Promote { id: MemberId(9), .. } => Err(CallFailed::NotReady),
        PeerCall::Promote { .. } => Err(CallFailed::NotFound),
        PeerCall::HashKv { revision: 1 } => Err(CallFailed::Compacted),
        PeerCall::HashKv { revision: 2 } => Err(CallFailed::FutureRevision),
        PeerCall::HashKv { revision: 3 } => Err(CallFailed::RevisionLost),
        PeerCall::HashKv { revision } => Ok(PeerAnswer::HashKv(hash_kv(revision))),
        PeerCall::Members => Ok(PeerAnswer::Members(Vec::new())),
        PeerCall::DowngradeEnabled => Ok(PeerAnswer::DowngradeEnabled(true)),
        PeerCall::Draft { term: u64::MAX, index } => Ok(PeerAnswer::Draft(draft(index))),
        PeerCall::Draft { .. } => Err(CallFailed::NotFound),
        PeerCall::KeepAlive(request) => match request.id {
            1 => Err(CallFailed::NotFound),
            2 => Err(CallFailed::TimedOut),
            3 => Err(CallFailed::Refused),
            id => Ok(PeerAnswer::KeepAlive(pb::LeaseKeepAliveResponse { header: None, id, ttl: 7 })),
        },
        PeerCall::Renew(leases) if leases.is_empty() => Err(CallFailed::NotFound),
        PeerCall::Renew(leases) => {
            Ok(PeerAnswer::Renewed(leases.into_iter().map(|id| (id >= 0).then_some(id)).collect()))
        }
        PeerCall::TimeToLive(request) => match request.lease_time_to_live_request {
            None => Err(CallFailed::NotFound),
            Some(asked) => Ok(PeerAnswer::TimeToLive(time_to_live(&asked))),
        },
    }
}

fn promoted() -> Member {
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

fn draft(index: u64) -> Sums {
    let mut summing = Summing::default();
    summing.feed(&index.to_be_bytes());
    summing.finish()
}

fn versions() -> Versions {
    Versions { server: "3.7.1".into(), cluster: "3.7.0".into(), storage: "3.6.0".into() }
}

fn time_to_live(asked: &pb::LeaseTimeToLiveRequest) -> leasepb::LeaseInternalResponse {
    let keys = (0..3_u8).map(|key| bytes::Bytes::from(vec![key, 0, 255])).collect();
    leasepb::LeaseInternalResponse {
        lease_time_to_live_response: Some(pb::LeaseTimeToLiveResponse {
            header: None,
            id: asked.id,
            ttl: -1,
            granted_ttl: i64::MAX,
            keys,
        }),
    }
}

/// Collects the messages and link events that one member receives.
#[derive(Clone, Default)]
pub(super) struct Arrivals(Arc<Mutex<Vec<Arrival>>>);

impl Arrivals {
    pub(super) fn listen<R: Runtime>(rt: &R) -> Arrivals {
        let heard = Arrivals::default();
        let (listening, ear) = (heard.clone(), rt.clone());
        rt.spawn("conformance", async move {
            loop {
                let arrival = ear.net().recv().await;
                listening.lock().push(arrival);
            }
        });
        heard
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arrival>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn messages(&self) -> Vec<raftpb::Message> {
        let message = |arrival: &Arrival| match arrival {
            Arrival::Message(message) => Some((**message).clone()),
            Arrival::Linked(_) | Arrival::Lost(_) | Arrival::Expelled(_) => None,
        };
        self.lock().iter().filter_map(message).collect()
    }

    /// Whether the last link event for `peer` was `Linked`.
    pub(super) fn is_linked(&self, peer: MemberId) -> bool {
        let news = |arrival: &Arrival| match arrival {
            Arrival::Linked(id) if *id == peer => Some(true),
            Arrival::Lost(id) if *id == peer => Some(false),
            Arrival::Linked(_) | Arrival::Lost(_) | Arrival::Expelled(_) | Arrival::Message(_) => None,
        };
        self.lock().iter().rev().find_map(news) == Some(true)
    }
}

/// Makes all members peers of each other and waits for the links.
pub(super) async fn link_all<R: Runtime>(group: &[Participant<R>]) -> Vec<Arrivals> {
    let heard: Vec<Arrivals> = group.iter().map(|participant| Arrivals::listen(&participant.rt)).collect();
    for participant in group {
        participant.rt.net().set_peers(&others(group, participant.member.id), &[]);
    }
    for (participant, heard) in group.iter().zip(&heard) {
        for peer in others(group, participant.member.id) {
            until(&participant.rt, "peers that were named are linked", || heard.is_linked(peer.id)).await;
        }
    }
    heard
}

fn others<R>(group: &[Participant<R>], me: MemberId) -> Vec<Member> {
    group.iter().map(|participant| participant.member.clone()).filter(|member| member.id != me).collect()
}

/// Checks the contract of peer links. Needs at least two members whose peers are not set yet.
pub async fn links<R: Runtime>(group: &[Participant<R>]) {
    let heard = link_all(group).await;
    let [one, two, ..] = group else { panic!("links need two members") };
    let (ours, theirs) = (&heard[0], &heard[1]);
    let (me, peer, net) = (one.member.id, two.member.id, one.rt.net());
    let marked = |to: MemberId, mark: u64| {
        Box::new(raftpb::Message {
            r#type: raftpb::MessageType::MsgHeartbeat.into(),
            from: me.0,
            to: to.0,
            commit: mark,
            ..raftpb::Message::default()
        })
    };
    let has = |heard: &Arrivals, mark: u64| heard.messages().iter().any(|message| message.commit == mark);

    // Messages to non-peers and to the sender itself are dropped.
    let strangers = [MemberId(0), MemberId(u64::MAX), MemberId(0xdead), me];
    strangers.into_iter().for_each(|stranger| net.send(marked(stranger, 1)));
    // A removed peer gets neither messages nor RPCs.
    let rest: Vec<Member> = others(group, me).into_iter().filter(|member| member.id != peer).collect();
    net.set_peers(&rest, &[]);
    until(&one.rt, "a peer that is named no more is lost", || !ours.is_linked(peer)).await;
    for _ in 0..20 {
        net.send(marked(peer, 2));
        assert_eq!(net.call(peer, PeerCall::Version).await, Err(CallFailed::Unreachable), "no peer any more");
    }
    one.rt.sleep_until(one.rt.now() + Span::millis(300)).await;
    for heard in &heard {
        assert!(!has(heard, 1) && !has(heard, 2), "a message to a member that is no peer has arrived");
    }
    // A peer that is added back is linked again.
    net.set_peers(&others(group, me), &[]);
    until(&one.rt, "a peer that is named again is linked again", || ours.is_linked(peer)).await;
    until(&one.rt, "a peer that is named again is sent to", || {
        net.send(marked(peer, 3));
        has(theirs, 3)
    })
    .await;
    // Setting the same peers again changes nothing.
    net.set_peers(&others(group, me), &[]);
    assert!(ours.is_linked(peer), "peers that stay peers stay linked");
}

/// Checks the contract of peer RPCs. Needs two members that `links` has connected.
pub async fn calls<R: Runtime>(group: &[Participant<R>]) {
    let [one, two, ..] = group else { panic!("calls need two members") };
    let ask = |call| retry(&one.rt, two.member.id, call);
    let keep_alive = |id| PeerCall::KeepAlive(pb::LeaseKeepAliveRequest { id });
    let time_left =
        |asked| PeerCall::TimeToLive(leasepb::LeaseInternalRequest { lease_time_to_live_request: asked });
    let promote =
        |id, token: Option<&str>| PeerCall::Promote { id: MemberId(id), token: token.map(str::to_string) };
    let asked = pb::LeaseTimeToLiveRequest { id: i64::MIN, keys: true };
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
        time_left(Some(asked)),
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
        assert_eq!(ask(call.clone()).await, answer(call.clone()), "{call:?}");
    }
    for stranger in [MemberId(0), MemberId(0xdead), one.member.id] {
        let said = one.rt.net().call(stranger, PeerCall::Version).await;
        assert_eq!(said, Err(CallFailed::Unreachable), "{stranger} is no peer");
    }
}

/// Retries a call until it gets a response, because any call may be lost.
async fn retry<R: Runtime>(rt: &R, to: MemberId, call: PeerCall) -> Result<PeerAnswer, CallFailed> {
    let deadline = rt.now() + TIMEOUT;
    loop {
        let answer = rt.net().call(to, call.clone()).await;
        if answer != Err(CallFailed::Unreachable) || rt.now() >= deadline {
            return answer;
        }
    }
}

/// Checks that calls to the second member, which must be down, fail within seconds, and that messages to it are dropped
/// silently.
pub async fn unreachable<R: Runtime>(group: &[Participant<R>]) {
    let [one, two, ..] = group else { panic!("calls need two members") };
    let begun = one.rt.now();
    let said = one.rt.net().call(two.member.id, PeerCall::Version).await;
    assert_eq!(said, Err(CallFailed::Unreachable), "the peer is down");
    assert!(one.rt.now() < begun + TIMEOUT, "a call to a peer that is down takes too long");
    for term in 0..1_000 {
        let (from, to) = (one.member.id.0, two.member.id.0);
        one.rt.net().send(Box::new(raftpb::Message { from, to, term, ..raftpb::Message::default() }));
    }
}
