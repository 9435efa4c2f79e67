//! Random messages with and without incarnations, restarts and elections, against a model of ADR 16.
use super::{
    bench::{Bench, ELECTION_MS, MEMBER, PEER},
    data::Directory,
    peer::{members, message},
};
use detcd_driver::{CallFailed, Net as _, PeerCall, Runtime as _};
use detcd_proto::raftpb::{Message, MessageType as T};
use detcd_runtime_sim::{Rng, founder};
use detcd_testkit::property::same;
use std::collections::BTreeMap;

pub const FILE: &str = "member/incarnations";
const NONE: u32 = 0;
const INHERITED: u32 = 1;
const STARTED: u32 = 2;

#[derive(Debug, Default)]
struct Model {
    is_restored: bool,
    own: u32,
    /// The first incarnation of each peer, by the low half of its ID.
    known: BTreeMap<u32, u32>,
    is_blank: bool,
    has_conflict: bool,
    has_term: bool,
}

fn split(field: u64) -> (u32, u32) {
    ((field >> 32) as u32, field as u32)
}

fn join(high: u32, low: u32) -> u64 {
    u64::from(high) << 32 | u64::from(low)
}

pub async fn walk(bench: &mut Bench, rng: &mut Rng) -> Result<(), String> {
    let mut model = Model { is_restored: rng.below(3) == 0, ..Model::default() };
    bench.reset(&if model.is_restored { Directory::restored(2) } else { Directory::default() });
    for _ in 0..=rng.below(2) {
        model.restart(bench).await?;
    }
    for term in (10..120).step_by(10) {
        let result = match rng.below(12) {
            0 => model.restart(bench).await,
            1 if model.has_term => {
                bench.disk(|disk| (disk.remove(FILE), disk.sync_dir("member")));
                (model.own, model.known) = (INHERITED, BTreeMap::new());
                model.restart(bench).await
            }
            2 if !model.has_conflict => model.lead(bench).await,
            _ => model.receive(bench, term, rng).await,
        };
        result.map_err(|why| format!("{why} (term {term}, {model:?})"))?;
        if bench.halt().is_some() {
            break;
        }
    }
    Ok(())
}

/// A member refuses if it may be an orphan, whose hash would make it look corrupt.
pub async fn refuses_hash(bench: &Bench) -> Result<bool, String> {
    let node = bench.node();
    let hash =
        bench.call("a hash", async move { node.serve_peer_call(PeerCall::HashKv { revision: 0 }).await });
    Ok(matches!(hash.await?, Err(CallFailed::Refused)))
}

impl Model {
    async fn restart(&mut self, bench: &Bench) -> Result<(), String> {
        bench.stage.handle.enter(|world| world.lose_power(MEMBER));
        bench.boot().await?;
        bench.stage.sleep_ms(ELECTION_MS / 2).await;
        let script = &bench.peer.script;
        script.lock().heard.clear();
        bench.until("a campaign", async || !script.lock().heard.is_empty()).await?;
        let stamp = split(script.lock().heard[0].vote);
        if self.own == NONE {
            self.own = stamp.0.max(STARTED + 1);
        }
        (self.is_blank, self.has_conflict) = (!self.is_restored && !self.has_term, false);
        let unknown = if self.is_restored { STARTED } else { NONE };
        same(
            "the member's stamp",
            stamp,
            (self.own, *self.known.get(&(founder(PEER).id.0 as u32)).unwrap_or(&unknown)),
        )
    }

    /// Followers exchange no messages, so a leader passes on every incarnation that it knows.
    async fn lead(&mut self, bench: &Bench) -> Result<(), String> {
        let script = &bench.peer.script;
        script.with(|script| (script.follows_at, script.heard) = (Some(2), Vec::new()));
        let gossip = || {
            let script = script.lock();
            let sent =
                script.heard.iter().filter(|heard| matches!(heard.r#type(), T::MsgApp | T::MsgHeartbeat));
            Vec::from_iter(sent.map(|heard| split(heard.reject_hint)))
        };
        bench.until("heartbeats", async || gossip().len() > 2 * self.known.len()).await?;
        script.lock().follows_at = None;
        bench.stage.sleep_ms(ELECTION_MS / 4).await;
        (self.is_blank, self.has_term) = (false, true);
        same(
            "the gossip",
            &gossip().into_iter().filter(|(_, incarnation)| *incarnation != NONE).collect(),
            &self.known,
        )
    }

    async fn receive(&mut self, bench: &Bench, term: u64, rng: &mut Rng) -> Result<(), String> {
        let [me, peer] = [MEMBER, PEER].map(|slot| founder(slot).id.0 as u32);
        let kind =
            *rng.pick(&[T::MsgApp, T::MsgHeartbeat, T::MsgAppResp, T::MsgVoteResp, T::MsgHeartbeatResp]);
        let (leads, acks) =
            (matches!(kind, T::MsgApp | T::MsgHeartbeat), matches!(kind, T::MsgAppResp | T::MsgVoteResp));
        let (sender, reject) = (*rng.pick(&[NONE, NONE, INHERITED, 10, 10, 11]), acks && rng.coin());
        let expected =
            if sender == NONE { NONE } else { [NONE, self.own, STARTED, 9][rng.weighted(&[4, 4, 3, 1])] };
        let gossip = (leads && sender != NONE && rng.below(4) > 0)
            .then(|| (*rng.pick(&[me, 3, 4]), 20 + rng.below(2) as u32));
        let has_started = *rng.pick(&[None, None, Some(false), Some(true)]);
        bench.peer.script.lock().members = has_started.map(members);
        bench.inject(None);
        let (vote, reject_hint) =
            (join(sender, expected), gossip.map_or(0, |(id, incarnation)| join(id, incarnation)));
        bench.peer.sim().net().send(Box::new(Message { vote, reject, reject_hint, ..message(kind, term) }));
        bench.stage.sleep_ms(ELECTION_MS / 4).await;

        let asks = sender == NONE && self.is_blank && !self.has_conflict && (leads || reject);
        let has_lost_data = asks && has_started == Some(true)
            || expected == STARTED && self.is_blank
            || expected == 9 && self.own != INHERITED;
        let halts = has_lost_data && !self.is_restored && !self.has_conflict;
        let sent = format!("{kind:?} of {sender} for {expected}, reject: {reject}, started: {has_started:?}");
        same(format!("{sent}: the member halts"), bench.halt().is_some(), halts)?;
        if halts {
            return Ok(());
        }
        if sender != NONE {
            self.has_conflict = has_lost_data
                || sender != INHERITED && self.known.get(&peer).is_some_and(|first| *first != sender);
        }
        let (is_accepted, known) =
            (!self.has_conflict && (!asks || leads || has_started.is_some()), self.known.len());
        if is_accepted {
            let promise = (sender != NONE && (leads || acks) && !reject).then_some((peer, sender));
            for (id, incarnation) in promise.into_iter().chain(gossip).filter(|(id, _)| *id != me) {
                self.known.entry(id).or_insert(incarnation);
            }
            (self.is_blank, self.has_term) = (self.is_blank && !leads, true);
        }
        let (node, calls) = (bench.node(), bench.inject(None).calls);
        let status = node.latest().raft_status;
        same(format!("{sent}: it is accepted"), status.term == term, is_accepted)?;
        let saves =
            calls.iter().filter(|call| call.method == "rename" && call.path.starts_with(FILE)).count();
        same(format!("{sent}: writes of {FILE}"), saves, usize::from(self.known.len() > known))?;
        same("the hash is refused", refuses_hash(bench).await?, self.has_conflict && status.leader.is_none())
    }
}
