//! A scripted peer. It costs far less than a member, and can act as etcd, or as a member with other data.
use super::bench::{Bench, ELECTION_MS, MEMBER, PEER};
use detcd_core::{
    Member,
    checkpoint::{Checksums, ImagePrefix},
};
use detcd_driver::{CallFailed, InboundSnapshot, Net as _, PeerCall, PeerEvent, PeerResponse, Runtime as _};
use detcd_proto::raftpb::{Message, MessageType as T};
use detcd_runtime_sim::{Sim, founder};
use detcd_testkit::{property::Stage, shared::Shared};
use std::{
    future::{pending, ready},
    sync::Arc,
};

/// The term in which the peer leads.
pub const TERM: u64 = 5;

#[derive(Clone, Default)]
pub struct Peer {
    pub sim: Shared<Option<Sim>>,
    pub script: Shared<Script>,
}

#[derive(Default)]
pub struct Script {
    /// The peer votes and follows, and claims that its log ends at this index. At 0, it needs a snapshot.
    pub follows_at: Option<u64>,
    pub members: Option<Vec<Member>>,
    /// The checksums of its partial snapshot.
    pub partial: Option<Checksums>,
    /// The peer reads a snapshot and never acks it.
    pub is_stalled: bool,
    /// The reasons with which the member has refused snapshots.
    pub refusals: Vec<String>,
    pub heard: Vec<Message>,
    /// The last complete stream.
    pub received: Option<(ImagePrefix, Vec<u8>)>,
}

/// A message from the peer to the member.
pub fn message(kind: T, term: u64) -> Message {
    Message {
        r#type: kind as i32,
        from: founder(PEER).id.0,
        to: founder(MEMBER).id.0,
        term,
        ..Message::default()
    }
}

/// etcd's member list, before or after the members have published their URLs.
pub fn members(has_started: bool) -> Vec<Member> {
    if has_started { vec![founder(MEMBER), founder(PEER)] } else { Stage::config(PEER, 2).bootstrap }
}

impl Peer {
    pub fn start(&self, sim: &Sim) {
        *self.sim.lock() = Some(sim.clone());
        sim.net().set_peers(&[founder(MEMBER)], &[]);
        let script = self.script.clone();
        sim.serve_peers(Arc::new(move |call| {
            let response = match call {
                PeerCall::Members => script.lock().members.clone().map(PeerResponse::Members),
                PeerCall::Draft { .. } => script.lock().partial.clone().map(PeerResponse::Draft),
                _ => None,
            };
            Box::pin(ready(response.ok_or(CallFailed::NotFound)))
        }));
        sim.spawn("messages", self.clone().answer_messages(sim.clone()));
        sim.spawn("streams", self.clone().accept_streams(sim.clone()));
    }

    pub fn sim(&self) -> Sim {
        self.sim.lock().clone().expect("the peer has booted")
    }

    async fn answer_messages(self, sim: Sim) {
        loop {
            let PeerEvent::Message(request) = sim.net().recv().await else { continue };
            self.script.lock().heard.push(Message::clone(&request));
            let Some(index) = self.script.lock().follows_at else { continue };
            let reply = |kind: T| Message {
                r#type: kind as i32,
                from: request.to,
                to: request.from,
                term: request.term,
                ..Message::default()
            };
            sim.net().send(Box::new(match request.r#type() {
                T::MsgPreVote => reply(T::MsgPreVoteResp),
                T::MsgVote => reply(T::MsgVoteResp),
                T::MsgHeartbeat => reply(T::MsgHeartbeatResp),
                T::MsgApp if index == 0 => {
                    Message { reject: true, index: request.index, ..reply(T::MsgAppResp) }
                }
                T::MsgApp => Message { index, ..reply(T::MsgAppResp) },
                _ => continue,
            }));
        }
    }

    async fn accept_streams(self, sim: Sim) {
        loop {
            let InboundSnapshot { skipped, mut body, ack, .. } = sim.net().next_stream().await;
            let mut bytes = Vec::new();
            while let Ok(chunk) = body.pull().await {
                let Some(chunk) = chunk else {
                    if self.script.lock().is_stalled {
                        return pending().await;
                    }
                    self.script
                        .with(|script| (script.received, script.follows_at) = (Some((skipped, bytes)), None));
                    ack.send(Ok(()));
                    break;
                };
                bytes.extend_from_slice(&chunk);
            }
        }
    }
}

impl Bench {
    /// Sends a request until the member responds, for two election timeouts: the link may be down after a boot.
    pub async fn responds(&self, request: &Message, response: T) -> bool {
        self.stage.sleep_ms(ELECTION_MS / 4).await;
        self.peer.script.lock().heard.clear();
        for _ in 0..4 {
            (0..2).for_each(|_| self.peer.sim().net().send(Box::new(request.clone())));
            self.stage.sleep_ms(ELECTION_MS / 2).await;
            if self.peer.script.lock().heard.iter().any(|heard| heard.r#type() == response) {
                return true;
            }
        }
        false
    }
}
