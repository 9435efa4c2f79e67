//! Converts a replay into the events of a simulated run, so that both share the page, exports and transcript.
use super::{show, time};
use crate::{
    check::verdict::Verdict,
    run::recording::{
        Call, CallResult, Evidence, FORMAT, Line, Origin, RaftStatus, Recording,
        derive::{Role, role_of},
        recorder::asked_text,
        requests,
    },
};
use detcd_core::{Effect, Input, Member, MemberId, Ticket, raft::RoleKind};
use detcd_driver::recorder::{ReplayedTurn, Replayer, Turn};
use detcd_jepsen_like::history::{Operation, Outcome};
use detcd_proto::{Message as _, raftpb::Message};
use detcd_runtime_sim::{Event, Recorded, Slot, transcript::StableHasher};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Maximum number of recent events to keep. A page with more is slow.
const EVENTS: usize = 20_000;

/// The members in the page's order: sorted by name, followed by members that join later.
#[derive(Clone, Debug, Default)]
struct Slots(Vec<MemberId>);

impl Slots {
    fn of(&mut self, member: MemberId) -> Slot {
        self.0.iter().position(|known| *known == member).unwrap_or_else(|| {
            self.0.push(member);
            self.0.len() - 1
        })
    }
}

/// Keeps the most recent events for the page, and prints the earliest for `--trace`.
#[derive(Default)]
pub struct Events {
    slots: Slots,
    /// Time 0 of the events, in nanoseconds since 1970.
    origin: u64,
    /// The number of events that are still to be printed.
    left_to_print: usize,
    /// Whether only one member is recorded. Messages of the others are then shown as sent when they arrive.
    is_alone: bool,
    events: VecDeque<Recorded>,
    /// The number of old events that were dropped.
    dropped: usize,
    calls: VecDeque<Call>,
    /// The client of each waiting request, and the number of its call.
    waiting: BTreeMap<(Slot, Ticket), (u32, usize)>,
    /// Clients without a waiting request.
    idle: BTreeSet<u32>,
    clients: u32,
    calls_dropped: usize,
    raft_statuses: VecDeque<RaftStatus>,
    last_status: BTreeMap<Slot, RaftStatus>,
    /// The WAL segment of the last write of each member.
    segments: BTreeMap<Slot, usize>,
    lives: BTreeMap<Slot, u64>,
    names: BTreeMap<MemberId, String>,
    /// Each member's role just before the oldest kept event.
    first_roles: BTreeMap<Slot, Role>,
}

impl Events {
    pub fn new(origin: u64, left_to_print: usize, is_alone: bool) -> Events {
        Events { origin, left_to_print, is_alone, ..Events::default() }
    }

    fn add(&mut self, at: u64, event: Event<String>) {
        let at = at.saturating_sub(self.origin);
        if self.left_to_print > 0 {
            self.left_to_print -= 1;
            println!("{}", detcd_runtime_sim::transcript::line(at, &event));
        }
        if self.events.len() == EVENTS {
            if let Some(Recorded { event: Event::Note { member, line }, .. }) = self.events.pop_front() {
                self.first_roles.extend(role_of(&line).map(|role| (member, role)));
            }
            self.dropped += 1;
        }
        self.events.push_back(Recorded { at, event });
    }

    fn note(&mut self, at: u64, member: Slot, line: String) {
        self.add(at, Event::Note { member, line });
    }

    fn send(&mut self, at: u64, from: Slot, message: &Message) -> (Slot, u64) {
        let (to, bytes) = (self.slots.of(MemberId(message.to)), message.encode_to_vec());
        let sum = StableHasher::of(&bytes);
        let Message { r#type: kind, term, index, .. } = *message;
        self.add(at, Event::Send { from, to, kind, term, index, bytes: bytes.len() as u64, sum });
        (to, sum)
    }

    fn ask(&mut self, at: u64, member: Slot, ticket: Ticket, input: &Input) {
        // Requests that overlap have different clients: each has a row of the page.
        let client = self.idle.pop_first().unwrap_or_else(|| {
            self.clients += 1;
            self.clients
        });
        let event = self.dropped + self.events.len();
        let line = format!("#{} > m{} {}", ticket.0, member + 1, show::input(input));
        self.add(at, Event::Client { client: client as usize, line });
        let id = self.calls_dropped + self.calls.len();
        self.waiting.insert((member, ticket), (client, id));
        let request = match input {
            Input::Propose { request, .. } => requests::request(request),
            _ => None,
        };
        let Some(request) = request else { return };
        let call = at.saturating_sub(self.origin);
        let outcome = Outcome::Unknown("no answer is recorded".to_owned());
        self.calls.push_back(Call {
            id,
            client,
            member: Some(member),
            call,
            ret: None,
            request: asked_text(&request),
            response: String::new(),
            result: CallResult::Unknown,
            point: None,
            evidence: Evidence::No,
            call_event: Some(event),
            ret_event: None,
            operation: Operation { client, call, ret: None, request, outcome },
        });
        if self.calls.len() > EVENTS {
            self.calls.pop_front();
            self.calls_dropped += 1;
        }
    }

    fn answer(&mut self, at: u64, member: Slot, ticket: Ticket, answer: &detcd_core::Outcome) {
        let text = answer.as_ref().map_or_else(ToString::to_string, |_| "ok".to_owned());
        let event = self.dropped + self.events.len();
        // A request from before the recording has no client here.
        let (client, id) = self.waiting.remove(&(member, ticket)).unwrap_or_default();
        self.idle.extend((client > 0).then_some(client));
        let call = id.checked_sub(self.calls_dropped).and_then(|index| self.calls.get_mut(index));
        // A request that is not in the history has the same number as the next call, so compare the client too.
        if let Some(call) = call.filter(|call| call.client == client && call.ret.is_none())
            && let Some(outcome) = requests::outcome(answer)
        {
            let ret = at.saturating_sub(self.origin);
            call.result = match &outcome {
                Outcome::Ok(_) => CallResult::Ok,
                Outcome::Failed(_) => CallResult::Refused,
                Outcome::Unknown(_) => CallResult::Unknown,
            };
            (call.ret, call.operation.ret, call.ret_event) = (Some(ret), Some(ret), Some(event));
            call.response.clone_from(&text);
            call.operation.outcome = outcome;
        }
        self.add(at, Event::Client { client: client as usize, line: format!("#{} < {text}", ticket.0) });
    }

    /// Notes the Raft status, if it has changed.
    fn note_status(&mut self, at: u64, member: Slot, replayer: &Replayer) {
        let status = replayer.replica().status();
        let now = RaftStatus {
            at: at.saturating_sub(self.origin),
            member,
            term: status.term,
            commit: status.commit,
            last_index: status.last_index,
        };
        let before = self.last_status.insert(member, now);
        if before.is_none_or(|before| RaftStatus { at: now.at, ..before } != now) {
            self.raft_statuses.push_back(now);
            if self.raft_statuses.len() > EVENTS {
                self.raft_statuses.pop_front();
            }
        }
    }

    /// The name of a member, or its ID if the recording has none.
    pub fn name(&self, member: MemberId) -> String {
        self.names.get(&member).cloned().unwrap_or_else(|| member.to_string())
    }

    /// Members of a new cluster have no names in the log until they have published them.
    fn learn_names<'a>(&mut self, members: impl IntoIterator<Item = &'a Member>) {
        for member in members {
            if !member.name.is_empty() && self.names.get(&member.id) != Some(&member.name) {
                self.names.insert(member.id, member.name.clone());
            }
        }
    }

    /// Adds the verdict as the last event, at which a page opens.
    pub fn conclude(&mut self, verdict: &Verdict) {
        if let Verdict::Fail { checker, text } = verdict {
            let at = self.events.back().map_or(0, |last| last.at);
            self.add(self.origin + at, Event::Harness { line: format!("{checker}: {text}") });
        }
    }

    /// Returns what was kept, in the form of a simulated run. `replay` is the command that repeats it.
    pub fn finish(self, title: String, replay: String) -> Recording {
        let names: Vec<String> = self.slots.0.iter().map(|member| self.name(*member)).collect();
        let roles = (0..names.len())
            .map(|slot| self.first_roles.get(&slot).copied().unwrap_or(Role::Unknown))
            .collect();
        let Events { slots, origin, events, dropped, mut calls, raft_statuses, .. } = self;
        let first = events.front().map_or(0, |first| first.at);
        let end = events.back().map_or(first, |last| last.at);
        // The page begins with its first event.
        let since = |at: u64| at.saturating_sub(first);
        calls.retain(|call| call.ret.is_none_or(|ret| ret >= first));
        for (id, call) in calls.iter_mut().enumerate() {
            call.id = id;
            (call.call, call.ret) = (since(call.call), call.ret.map(since));
            (call.operation.call, call.operation.ret) = (call.call, call.ret);
            call.call_event = call.call_event.and_then(|event| event.checked_sub(dropped));
            call.ret_event = call.ret_event.and_then(|event| event.checked_sub(dropped));
        }
        let mut configuration = vec![
            Line { label: "begins".into(), text: time::format(origin + first) },
            Line { label: "left out".into(), text: format!("{dropped} events before") },
        ];
        configuration.extend(slots.0.iter().enumerate().map(|(slot, member)| Line {
            label: names[slot].clone(),
            text: format!("member {member}, m{} in exports", slot + 1),
        }));
        Recording {
            format: FORMAT,
            title,
            replay,
            configuration,
            members: slots.0.len(),
            origin: Some(Origin { wall_us: (origin + first) / 1_000, names, roles }),
            simulated_ns: since(end) + 1,
            events: events.into_iter().map(|kept| Recorded { at: since(kept.at), ..kept }).collect(),
            calls: calls.into(),
            raft_statuses: raft_statuses
                .into_iter()
                .map(|status| RaftStatus { at: since(status.at), ..status })
                .collect(),
            ..Recording::default()
        }
    }

    /// Called when the member starts, and after a gap in its recording.
    pub(super) fn on_start(&mut self, replayer: &Replayer) {
        let (head, status) = (replayer.header(), replayer.replica().status());
        let (config, update) = (replayer.replica().config(), replayer.replica().last_update());
        let view = &update.view;
        let members = || config.bootstrap.iter().chain([&config.me]).chain(view.members.iter());
        self.learn_names(members());
        // The cluster's initial members may have been removed.
        let is_founded = view.members.iter().next().is_some();
        let current = members().skip(if is_founded { config.bootstrap.len() } else { 0 });
        let mut ids: Vec<MemberId> = current.map(|member| member.id).collect();
        ids.sort_by_key(|id| (self.name(*id).len(), self.name(*id)));
        for id in ids {
            self.slots.of(id);
        }
        let (at, member) = (head.wall_ns, self.slots.of(head.member));
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        let (ended, waiting): (BTreeMap<_, _>, BTreeMap<_, _>) =
            waiting.partition(|((of, _), _)| *of == member);
        self.waiting = waiting;
        self.idle.extend(ended.into_values().map(|(client, _)| client));
        let life = *self.lives.entry(member).and_modify(|life| *life += 1).or_insert(1);
        self.add(at, Event::Boot { member, life });
        // The page takes names and roles from these notes.
        let term = status.term;
        self.note(at, member, format!("Info booted member={} term={term} as recorded", head.member));
        if status.role != RoleKind::Follower {
            self.note(at, member, format!("Info became {} term={term}", show::role(status.role)));
        }
        self.note_status(at, member, replayer);
    }

    pub(super) fn on_inputs(&mut self, at: u64, replayer: &Replayer, turn: &Turn) {
        let member = self.slots.of(replayer.header().member);
        for input in &turn.inputs {
            match input {
                Input::Receive { from, message } | Input::CheckpointArrived { from, message, .. } => {
                    let from = self.slots.of(*from);
                    let sum = if self.is_alone {
                        self.send(at, from, message).1
                    } else {
                        StableHasher::of(&message.encode_to_vec())
                    };
                    self.add(at, Event::Deliver { from, to: member, kind: message.r#type, sum });
                }
                Input::Linked { peer } | Input::Lost { peer } => {
                    let (to, up) = (self.slots.of(*peer), matches!(input, Input::Linked { .. }));
                    self.add(at, Event::Link { from: member, to, up });
                }
                Input::Persisted { .. } => {
                    let file = self.segments.get(&member).copied().unwrap_or_default();
                    self.add(at, Event::Sync { member, file, ok: true });
                }
                Input::Propose { ticket, .. }
                | Input::ReadPoint { ticket }
                | Input::KeepAlive { ticket, .. }
                | Input::TimeToLive { ticket, .. }
                | Input::Leases { ticket }
                | Input::Admin { ticket, .. } => self.ask(at, member, *ticket, input),
                Input::Expelled { .. }
                | Input::Gone { .. }
                | Input::Withdraw { .. }
                | Input::DiskFull
                | Input::Spilled { .. }
                | Input::MemoryTight { .. }
                | Input::Pressure(_)
                | Input::CheckpointTooLarge { .. }
                | Input::CheckpointDone { .. }
                | Input::CheckpointFailed { .. }
                | Input::WalRead { .. }
                | Input::CheckpointSent { .. }
                | Input::Pace(_)
                | Input::CheckpointStaged { .. } => {
                    self.note(at, member, format!("Info {}", show::input(input)));
                }
            }
        }
    }

    pub(super) fn on_effects(&mut self, at: u64, replayer: &Replayer, replayed: &ReplayedTurn) {
        let member = self.slots.of(replayer.header().member);
        for effect in replayed.effects.iter() {
            match effect {
                Effect::Persist { segment, bytes, .. } => {
                    let file = segment.seq as usize;
                    self.segments.insert(member, file);
                    let (len, sum) = (bytes.len() as u64, StableHasher::of(bytes));
                    self.add(at, Event::Append { member, file, bytes: len, sum });
                }
                Effect::Send { message, .. } | Effect::SendCheckpoint { message, .. } => {
                    self.send(at, member, message);
                }
                Effect::Reply { ticket, outcome } => self.answer(at, member, *ticket, outcome),
                Effect::Halt { why } => self.add(at, Event::Halted { member, why: why.clone() }),
                Effect::Note(_)
                | Effect::WriteCheckpoint { .. }
                | Effect::Forget { .. }
                | Effect::StageCheckpoint { .. }
                | Effect::ReadWal(_)
                | Effect::DropCheckpoint { .. }
                | Effect::Expelled
                | Effect::Spill { .. }
                | Effect::Released => {
                    if let Some(text) = show::effect(effect) {
                        self.note(at, member, format!("Info {text}"));
                    }
                }
                Effect::Publish(update) => self.learn_names(update.view.members.iter()),
                Effect::Tokens(_) | Effect::Peers { .. } => {}
            }
        }
        self.note_status(at, member, replayer);
    }
}
