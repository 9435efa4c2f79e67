//! A replica with its pacer, and the observations that oracles get of each turn.
use super::{
    housekeeping::Housekeeping, membership::Membership, pacing::Pacing, requests::Requests, storage::Storage,
};
use detcd_core::{
    Config, Effect, Effects, Input, MemberId, Moment, Note, Outcome, Pace, Pacer, Replica, Span, StateUpdate,
    Ticket, raft::Status,
};
use detcd_proto::{
    Message,
    etcdserverpb::InternalRaftRequest,
    raftpb::{Entry, EntryType, MessageType},
};
use detcd_testkit::property::Checked;
use std::{collections::BTreeMap, iter, mem, sync::Arc};

/// The gap between back-to-back turns, in which inputs can arrive.
const TURN: Span = Span::micros(100);

pub trait Oracle {
    /// Sees an input before the replica does.
    fn input(&mut self, _now: Moment, _input: &Input, _machine: &Machine) {}
    fn check(&mut self, turn: &Turn<'_>, machine: &Machine) -> Checked;
}

/// A replica between two turns.
pub struct Observed {
    pub at: Moment,
    pub deadline: Moment,
    pub update: Arc<StateUpdate>,
    pub raft: Status,
    pub unwritten_bytes: u64,
}

impl Observed {
    fn new(at: Moment, deadline: Moment, replica: &Replica) -> Observed {
        let unwritten_bytes = replica.raft().unwritten_bytes();
        Observed { at, deadline, update: replica.last_update(), raft: replica.status(), unwritten_bytes }
    }

    pub fn leads(&self) -> bool {
        self.raft.leader == Some(self.raft.id)
    }
}

#[derive(Default)]
pub struct Outputs<'a> {
    pub notes: Vec<&'a Note>,
    pub replies: Vec<(Ticket, &'a Outcome)>,
    pub published: Option<&'a StateUpdate>,
    /// The entries that were appended as the leader, or forwarded to it.
    pub proposed: Vec<&'a Entry>,
}

pub struct Turn<'a> {
    pub now: Moment,
    pub before: Observed,
    pub pace: Pace,
    pub effects: &'a [Effect],
    pub out: Outputs<'a>,
    /// The decoded requests of `out.proposed`.
    pub requests: Vec<InternalRaftRequest>,
    pub keeps_leader: bool,
    pub calm_since: Option<Moment>,
}

pub struct Machine {
    pub replica: Replica,
    pub pacer: Pacer,
    pub state: Observed,
    /// When each connected peer was connected.
    pub links: BTreeMap<MemberId, Moment>,
    pub is_writing: bool,
    pub is_disk_full: bool,
    pub pacer_deadline: Moment,
    effects: Effects,
    oracles: Vec<Box<dyn Oracle>>,
}

impl Machine {
    pub fn boot(config: Config, seed: u64, now: Moment) -> Machine {
        let mut effects = Effects::default();
        let mut replica = Replica::boot(config, None, seed, now, &mut effects);
        replica.enable_entry_feed();
        Machine {
            state: Observed::new(now, now, &replica),
            replica,
            pacer: Pacer::default(),
            links: BTreeMap::new(),
            is_writing: true,
            is_disk_full: false,
            pacer_deadline: now,
            effects,
            oracles: vec![
                Box::<Requests>::default(),
                Box::<Membership>::default(),
                Box::<Housekeeping>::default(),
                Box::<Storage>::default(),
                Box::<Pacing>::default(),
            ],
        }
    }

    pub fn wake(&self) -> Moment {
        self.state.deadline.min(self.pacer_deadline).max(self.state.at + TURN)
    }

    /// Whether a leader has a reason to drop a proposal of this size.
    pub fn may_drop(&self, turn: &Turn<'_>, bytes: u64) -> bool {
        let uncommitted =
            self.replica.entries().rev().take_while(|entry| entry.index > turn.before.raft.commit);
        let bytes = bytes + uncommitted.map(|entry| entry.encoded_len() as u64 + 200).sum::<u64>();
        bytes + 200 > self.replica.config().max_uncommitted_bytes
            || turn.before.raft.commit + 1 < self.replica.raft().first_index()
            || turn.before.raft.transferee.or(self.state.raft.transferee).is_some()
            || self.state.update.view.removed.contains(&self.state.raft.id)
            || !turn.keeps_leader
    }

    pub fn turn(
        &mut self,
        now: Moment,
        inputs: Vec<Input>,
        calm_since: Option<Moment>,
    ) -> Result<Vec<Effect>, String> {
        self.check_no_timer_is_hidden(now)?;
        let mut oracles = mem::take(&mut self.oracles);
        for input in &inputs {
            oracles.iter_mut().for_each(|oracle| oracle.input(now, input, self));
            match input {
                Input::Linked { peer } => self.links.extend([(*peer, now)]),
                Input::Lost { peer } => self.links.retain(|id, _| id != peer),
                Input::Persisted { .. } => (self.is_writing, self.is_disk_full) = (false, false),
                Input::DiskFull => self.is_disk_full = true,
                _ => {}
            }
        }
        let (pace, never) = (self.pacer.before_turn(now, &self.replica), Moment(u64::MAX));
        let deadline =
            self.replica.turn(now, inputs.into_iter().chain(pace.map(Input::Pace)), &mut self.effects);
        self.pacer_deadline = self.pacer.after_turn(now, &self.replica).unwrap_or(never);
        let before =
            mem::replace(&mut self.state, Observed::new(now, deadline.unwrap_or(never), &self.replica));

        let (effects, mut out, raft) =
            (Vec::from_iter(self.effects.drain()), Outputs::default(), &self.state.raft);
        for effect in &effects {
            match effect {
                Effect::Persist { .. } => self.is_writing = true,
                Effect::Note(Note::MemberRemoved(peer)) => self.links.retain(|id, _| id != peer),
                Effect::Note(note) => out.notes.push(note),
                Effect::Reply { ticket, outcome } => out.replies.push((*ticket, outcome)),
                Effect::Publish(update) => out.published = Some(update),
                Effect::Send { message, .. } if message.r#type == MessageType::MsgProp as i32 => {
                    out.proposed.extend(&message.entries)
                }
                _ => {}
            }
        }
        if self.state.leads() {
            out.proposed.extend(
                (before.raft.last_index + 1..=raft.last_index).filter_map(|index| self.replica.entry(index)),
            );
        }
        let requests = out.proposed.iter().copied().filter_map(request_of).collect();
        let keeps_leader = (before.raft.leader, before.raft.term) == (raft.leader, raft.term);
        let turn = Turn {
            now,
            before,
            pace: pace.unwrap_or_default(),
            effects: &effects,
            out,
            requests,
            keeps_leader,
            calm_since,
        };
        oracles.iter_mut().try_for_each(|oracle| oracle.check(&turn, self))?;
        self.oracles = oracles;
        Ok(effects)
    }

    /// A turn without inputs before the deadline must find nothing to do. Otherwise the deadline omits a timer.
    fn check_no_timer_is_hidden(&mut self, now: Moment) -> Checked {
        let early = Moment(now.min(self.state.deadline).0.saturating_sub(1));
        if early - self.state.at > Span::millis(50) {
            let idle_writers = |replica: &Replica| replica.backlog().checkpoint.is_some();
            let before = idle_writers(&self.replica);
            self.replica.turn(early, iter::empty(), &mut self.effects);
            ensure!(self.effects.is_empty(), "no deadline announced {:?}", self.effects);
            ensure!(idle_writers(&self.replica) == before, "no deadline announced the end of a backoff");
        }
        Ok(())
    }
}

pub fn request_of(entry: &Entry) -> Option<InternalRaftRequest> {
    InternalRaftRequest::decode(entry.data.clone().filter(|_| entry.r#type == EntryType::EntryNormal as i32)?)
        .ok()
}
