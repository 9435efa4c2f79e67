//! Notes the situations that a run reaches, and when it reaches each for the first time. A situation is a combination
//! of events that are seen from outside: roles of members, messages that arrive, probes that count.
use super::in_flight::InFlight;
use detcd_proto::raftpb::{Message, MessageType};
use detcd_runtime_sim::{Observer, Slot, World, WorldEvent, chance::mix, transcript::StableHasher};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// The first time that a run reached a situation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// Identifies the situation.
    pub situation: u64,
    pub at_ns: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Role {
    #[default]
    Down,
    Follower,
    Candidate,
    Leader,
}

#[derive(Clone, Copy, Debug, Default)]
struct Member {
    role: Role,
    /// The newest term in which it sent a message.
    term: u64,
    /// The last index that it sent or acknowledged.
    last: u64,
}

/// The kinds of situations. The number of a kind is mixed into the hash of a situation.
#[derive(Clone, Copy)]
enum Kind {
    Counted = 1,
    CountedIn,
    Arriving,
    Answering,
    Following,
    Gauge,
    Beginning,
    Crossing,
}

#[derive(Default)]
struct Tracker {
    members: Vec<Member>,
    seen: BTreeMap<u64, u64>,
    /// Rare events of the last moments, and their times.
    recent: VecDeque<(u64, u64)>,
    memory_ns: u64,
    in_flight: InFlight,
    /// The kinds that were in flight after the last message.
    begun: Vec<u64>,
    /// The newest term with a leader.
    led: u64,
}

/// An observer that changes nothing. Clones share their notes.
#[derive(Clone)]
pub struct Scout(Arc<Mutex<Tracker>>);

/// Maximum number of recent rare events that are combined with the next one.
const RECENT_MAX: usize = 8;

impl Scout {
    /// Two events are a combination if no more than `memory_ns` lies between them.
    pub fn new(members: usize, memory_ns: u64) -> Scout {
        let members = vec![Member::default(); members];
        Scout(Arc::new(Mutex::new(Tracker { members, memory_ns, ..Tracker::default() })))
    }

    fn tracker(&self) -> MutexGuard<'_, Tracker> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All situations, in the order of their numbers.
    pub fn sightings(&self) -> Vec<Sighting> {
        self.tracker().seen.iter().map(|(&situation, &at_ns)| Sighting { situation, at_ns }).collect()
    }
}

impl Observer for Scout {
    fn happened(&mut self, what: &WorldEvent<'_>, world: &mut World) {
        let (now, news) = (world.now(), world.take_news());
        if world.is_calm {
            return;
        }
        let tracker = &mut *self.tracker();
        match *what {
            WorldEvent::Sending { from, message, .. } => tracker.sending(from, message, now),
            WorldEvent::Delivering { from, to, message } => tracker.delivering(from, to, message, now),
            WorldEvent::Booting { member } => {
                tracker.members[member].role = Role::Follower;
                tracker.in_flight.booting(member);
            }
            WorldEvent::Noted { member, line } => tracker.in_flight.noted(member, line),
            WorldEvent::Died { member, .. } => tracker.members[member].role = Role::Down,
            WorldEvent::Answering { member, write, .. } => {
                let newest = tracker.members.iter().map(|member| member.term).max().unwrap_or_default();
                let Member { role, term, .. } = tracker.members[member];
                let state = role as u64 * 4 + u64::from(write) * 2 + u64::from(term < newest);
                tracker.saw(Kind::Answering, state, now);
            }
            _ => {}
        }
        for what in news {
            tracker.counted(what, now);
        }
    }
}

impl Tracker {
    fn saw(&mut self, kind: Kind, what: u64, at_ns: u64) {
        self.seen.entry(mix(kind as u64) ^ mix(what)).or_insert(at_ns);
    }

    /// The number of members in each role, in one number.
    fn shape(&self) -> u64 {
        let count = |role| self.members.iter().filter(|member| member.role == role).count().min(3) as u64;
        count(Role::Leader) * 16 + count(Role::Down) * 4 + count(Role::Candidate).min(1)
    }

    fn sending(&mut self, from: Slot, message: &Message, now: u64) {
        let Ok(kind) = MessageType::try_from(message.r#type) else { return };
        self.crossing(from, kind, message, now);
        let member = &mut self.members[from];
        member.role = match kind {
            MessageType::MsgApp | MessageType::MsgHeartbeat | MessageType::MsgSnap => Role::Leader,
            MessageType::MsgVote | MessageType::MsgPreVote => Role::Candidate,
            MessageType::MsgAppResp | MessageType::MsgHeartbeatResp => Role::Follower,
            MessageType::MsgVoteResp if !message.reject => Role::Follower,
            _ => member.role,
        };
        if !matches!(kind, MessageType::MsgPreVote | MessageType::MsgPreVoteResp) {
            member.term = member.term.max(message.term);
        }
        match kind {
            MessageType::MsgApp => member.last = message.index + message.entries.len() as u64,
            MessageType::MsgAppResp if !message.reject => member.last = message.index,
            _ => return,
        }
        let (term, waiting) = (message.term, message.index.saturating_sub(message.commit));
        let last = self.members.iter().map(|member| member.last);
        let apart = last.clone().max().unwrap_or_default() - last.min().unwrap_or_default();
        for (gauge, value) in [(0, term), (1, apart), (2, waiting)] {
            self.saw(Kind::Gauge, gauge * 64 + u64::from(value.checked_ilog2().unwrap_or_default()), now);
        }
    }

    /// Notes work that has just got in flight, and an election that happens while work is in flight.
    fn crossing(&mut self, from: Slot, kind: MessageType, message: &Message, now: u64) {
        self.in_flight.sending(from, message);
        let is_of_leader = matches!(kind, MessageType::MsgApp | MessageType::MsgHeartbeat);
        let leads = is_of_leader && message.term > self.led;
        let is_election = leads || kind == MessageType::MsgVote;
        if !is_election && !matches!(kind, MessageType::MsgApp | MessageType::MsgReadIndex) {
            return;
        }
        let (kinds, begun) = (self.in_flight.kinds(), std::mem::take(&mut self.begun));
        for new in kinds.iter().filter(|kind| !begun.contains(kind)) {
            self.saw(Kind::Beginning, new ^ mix(self.shape()), now);
        }
        if leads {
            self.led = message.term;
        }
        if is_election {
            for (i, one) in kinds.iter().enumerate() {
                let one = mix(*one) ^ u64::from(leads);
                self.saw(Kind::Crossing, one, now);
                for other in &kinds[i + 1..] {
                    self.saw(Kind::Crossing, mix(one) ^ other, now);
                }
            }
        }
        self.begun = kinds;
    }

    /// Notes the arrival of a message, by its type, its term and the roles at both ends.
    fn delivering(&mut self, from: Slot, to: Slot, message: &Message, now: u64) {
        self.in_flight.delivering(to, message);
        let (sender, receiver) = (self.members[from], self.members[to]);
        let age = match message.term.cmp(&receiver.term) {
            _ if message.term == 0 => 0,
            std::cmp::Ordering::Less => 1,
            std::cmp::Ordering::Equal => 2,
            std::cmp::Ordering::Greater => 3,
        };
        let has_context = message.context.as_ref().is_some_and(|context| !context.is_empty());
        let mut what = message.r#type as u64;
        what = what * 4 + age;
        what = what * 4 + sender.role as u64;
        what = what * 4 + receiver.role as u64;
        what = what * 2 + u64::from(message.reject);
        what = what * 2 + u64::from(has_context);
        self.saw(Kind::Arriving, what, now);
    }

    /// Notes one of the first hits of a counter: alone, with the roles of the members, and after each recent event.
    fn counted(&mut self, what: &'static str, now: u64) {
        let what = StableHasher::of(what.as_bytes());
        self.saw(Kind::Counted, what, now);
        self.saw(Kind::CountedIn, what ^ mix(self.shape()), now);
        let since = now.saturating_sub(self.memory_ns);
        self.recent.retain(|&(other, at)| other != what && at >= since);
        for i in 0..self.recent.len() {
            let before = self.recent[i].0;
            self.saw(Kind::Following, mix(before) ^ what, now);
        }
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back((what, now));
    }
}
