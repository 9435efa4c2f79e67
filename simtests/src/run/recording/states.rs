//! Compares each state that a member publishes with a replay of the log, to find the step in which they diverge.
//! Checkers notice a difference only later, and often cannot tell which of two members is wrong.
//!
//! Members' states are not retained: that would pin their mmapped files, which changes the run.
use super::{Divergence, LoggedEntry, Skip, entries::EntryTexts};
use crate::{check::checkers::WrittenLogs, run::harness::Harness};
use detcd_core::{StateUpdate, View, state::State};
use detcd_jepsen_like::history::History;
use detcd_proto::raftpb::{Entry, Message};
use detcd_runtime_sim::{Nodes, Slot, World, observer};
use detcd_testkit::{
    difference::{difference, is_equal, origin},
    shared::Shared,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

/// The index and the term of an entry.
type Position = (u64, u64);

#[derive(Clone)]
pub struct StateRecorder {
    nodes: Nodes,
    seen: Shared<Seen>,
}

struct Seen {
    written: WrittenLogs,
    rejections: BTreeSet<(u64, Slot, Slot, u64)>,
    /// The state of the replay.
    state: State,
    /// The log index of `views[0]`.
    start: u64,
    /// The first state of the replay, and the one after each entry of `log`.
    views: Vec<View>,
    /// The replayed entries, when the first member was seen to have applied each, and whether it was refused.
    log: Vec<(u64, Entry, bool)>,
    last: BTreeMap<Slot, Compared>,
    skips: Vec<Skip>,
    wrong: Option<Wrong>,
}

/// The last state of a member that was compared.
struct Compared {
    update: Weak<StateUpdate>,
    life: u64,
    /// The index in `views` of the corresponding replayed state.
    place: usize,
}

/// The first member state that differs from the replay.
struct Wrong {
    at: u64,
    member: Slot,
    place: usize,
    step: Step,
    difference: String,
    /// The index in `views` at which the differing part got its correct value.
    origin: Option<usize>,
}

/// How a member came to a state.
enum Step {
    Start,
    Snapshot,
    /// By applying entries to a state that still matched this index of `views`.
    From(usize),
}

/// The parts of a [`Recording`](super::Recording) with the same names.
pub struct Replayed {
    pub log: Vec<LoggedEntry>,
    pub skips: Vec<Skip>,
    pub divergence: Option<Divergence>,
    pub rejections: BTreeSet<(u64, Slot, Slot, u64)>,
}

impl StateRecorder {
    pub fn new(harness: &Harness) -> StateRecorder {
        let (state, from) = harness.written_logs.first_state(&harness.cluster);
        let seen = Seen {
            written: harness.written_logs.clone(),
            rejections: BTreeSet::new(),
            start: from - 1,
            views: vec![state.view()],
            state,
            log: Vec::new(),
            last: BTreeMap::new(),
            skips: Vec::new(),
            wrong: None,
        };
        StateRecorder { nodes: harness.cluster.nodes().clone(), seen: Shared::new(seen) }
    }

    fn look(&self, member: Slot, world: &World) {
        // Reading a value on a corrupted page would panic.
        if !world.disk(member).has_changed_pages()
            && let Some(update) = self.nodes.latest(world, member)
        {
            self.seen.lock().compare(member, &update, world);
        }
    }

    fn sending(&self, from: Slot, to: Slot, message: &Message, world: &World) {
        self.look(from, world);
        if message.reject {
            self.seen.lock().rejections.insert((world.now(), from, to, message.index));
        }
    }

    pub fn finish(self, world: &World, history: &History) -> Replayed {
        (0..world.len()).for_each(|member| self.look(member, world));
        let mut seen = self.seen.lock();
        let texts = EntryTexts::new(history, (0..world.len()).map(|slot| world.id_of(slot)).collect());
        let logged = |((at, entry, is_refused), view): (&(u64, Entry, bool), &View)| {
            let (kind, text) = texts.of(entry, view.keyspace.revision());
            LoggedEntry { index: entry.index, at: *at, kind, is_refused: *is_refused, text }
        };
        let log: Vec<LoggedEntry> = seen.log.iter().zip(&seen.views[1..]).map(logged).collect();
        let divergence = seen.wrong.as_ref().map(|wrong| wrong.described(seen.start, &log));
        Replayed {
            log,
            skips: std::mem::take(&mut seen.skips),
            divergence,
            rejections: std::mem::take(&mut seen.rejections),
        }
    }
}

observer! {
    impl Observer for StateRecorder (&mut self, world) {
        Sending { from, to, message } => { self.sending(from, to, message, world) }
        Delivering { to, .. } => { self.look(to, world) }
        Synced { member, .. } => { self.look(member, world) }
        Stepped { member, .. } => { self.look(member, world) }
        Noted { member, .. } => { self.look(member, world) }
        Answering { member, .. } => { self.look(member, world) }
    }
}

impl Seen {
    fn compare(&mut self, member: Slot, update: &Arc<StateUpdate>, world: &World) {
        let (life, weak) = (world.life_of(member), Arc::downgrade(update));
        if self.last.get(&member).is_some_and(|last| last.update.ptr_eq(&weak)) {
            return;
        }
        let Some(place) = self.replay_to((update.log_position.index, update.log_position.term), world.now())
        else {
            return;
        };
        let before = self.last.insert(member, Compared { update: weak, life, place });
        if update.is_from_snapshot {
            let from = self.start + before.as_ref().map_or(0, |before| before.place as u64);
            self.skips.push(Skip { at: world.now(), member, from, upto: update.log_position.index });
        }
        let (shown, right) = (&update.view, &self.views[place]);
        if self.wrong.is_some() || is_equal(shown, right) {
            return;
        }
        let Some(difference) = difference((shown, &format!("m{}", member + 1)), (right, "the log")) else {
            return;
        };
        let step = match before.filter(|before| before.life == life) {
            _ if update.is_from_snapshot => Step::Snapshot,
            Some(before) => Step::From(before.place.min(place)),
            None => Step::Start,
        };
        let origin = origin(shown, &self.views[..=place]);
        self.wrong = Some(Wrong { at: world.now(), member, place, step, difference, origin });
    }

    /// Replays the entries up to `last`, and returns the resulting state's index in `views`. None if `last` precedes
    /// the replay's start, or if an entry is not written yet.
    fn replay_to(&mut self, (last, term): Position, now: u64) -> Option<usize> {
        let place = usize::try_from(last.checked_sub(self.start)?).ok().filter(|_| last > 0)?;
        for entry in
            self.written.entries_upto(self.start + self.views.len() as u64, (last, term))?.into_values()
        {
            let is_refused = self.state.apply(&entry, &mut Vec::new()).outcome.is_err();
            self.views.push(self.state.view());
            self.log.push((now, entry, is_refused));
        }
        Some(place)
    }
}

impl Wrong {
    /// `log` begins after the index `start`.
    fn described(&self, start: u64, log: &[LoggedEntry]) -> Divergence {
        let Wrong { at, member, place, ref difference, origin, .. } = *self;
        let (index, entry) = (start + place as u64, |place: usize| &log[place - 1].text);
        let made = origin.map_or(String::new(), |origin| format!(", which {} made", entry(origin)));
        let (step, made) = match (&self.step, origin) {
            (Step::Start, _) => (format!("starts with {index} entries applied"), made),
            (Step::Snapshot, _) => (format!("takes a leader's snapshot of {index} entries"), made),
            (&Step::From(from), Some(origin)) if origin > from => {
                (format!("applies {}", entry(origin)), String::new())
            }
            (&Step::From(from), None) if from + 1 == place => (format!("applies {}", entry(place)), made),
            (&Step::From(from), None) if from < place => {
                (format!("applies {} to {}", entry(from + 1), entry(place)), made)
            }
            (Step::From(_), _) => {
                (format!("changes its state at index {index} though no entry asks for it"), made)
            }
        };
        let name = member + 1;
        let text = format!("m{name} {step}, and then differs from a replay of the log in {difference}{made}");
        Divergence { at, member, text }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::{self, Options, recording::EntryKind};

    fn text(step: Step, origin: Option<usize>) -> String {
        let entry = |index| LoggedEntry {
            index,
            at: 0,
            kind: EntryKind::Other,
            is_refused: false,
            text: format!("entry {index}"),
        };
        let wrong = Wrong { at: 0, member: 1, place: 3, step, difference: "lease 7".into(), origin };
        wrong
            .described(10, &[11, 12, 13].map(entry))
            .text
            .replace(", and then differs from a replay of the log", "")
    }

    #[test]
    fn a_wrong_state_is_told_with_the_step_and_the_entry_that_made_it() {
        assert_eq!(text(Step::From(1), Some(2)), "m2 applies entry 12 in lease 7");
        assert_eq!(text(Step::From(1), None), "m2 applies entry 12 to entry 13 in lease 7");
        assert_eq!(
            text(Step::Start, Some(1)),
            "m2 starts with 13 entries applied in lease 7, which entry 11 made"
        );
        assert!(text(Step::From(2), Some(1)).contains("no entry asks for it"));
    }

    #[test]
    fn correct_members_follow_the_log_and_do_not_notice_the_comparison() {
        let options = Options { profile: crate::plan::profile::Profile::Values, ..Options::default() };
        for seed in 0..2 {
            let recorded = run::run(seed, Options { record: true, ..options });
            assert_eq!(recorded.digest, run::run(seed, options).digest);
            let recording = recorded.recording.expect("it was asked for");
            assert_eq!((recording.divergence, recording.log.is_empty()), (None, false));
        }
    }
}
