//! The recorder: keeps what the core was given and sums of what it decided, so that a member's turns can be replayed
//! (`docs/reference/formats/recording.md`).
//!
//! It writes nothing itself. The turn encodes its inputs and hands the bytes to a [`Sink`], which must not wait; what takes
//! time is handed over as [`Work`]. If the sink ends the recording, the member goes on without.
mod format;
mod memory;
mod reader;
mod replayer;
mod work;

pub use format::{FORMAT, Head, MAGIC, is_file_name};
pub use memory::{MemorySink, NamedFile};
pub use reader::{Group, Reading, Record, Unreadable, read_head};
pub use replayer::{Difference, ReplayedTurn, Replayer, Turn};
pub use work::{Work, sum_of};

use detcd_core::{
    Effect, Effects, Input, Moment, Replica,
    saved::{Hider, Saved as _, Values, Writer, sum_of_effect},
};
use format::{INPUTS, LOG_END, OUTPUTS, begin_record, end_record};
use std::{mem, sync::Arc};

/// Takes the records of a recording in their order.
pub trait Sink: Send {
    /// Complete records, to be written as they are.
    fn records(&mut self, records: &[u8]);
    /// Records that are still to be made, behind those before. Work with a [`Work::file_name`] begins a file.
    fn work(&mut self, work: Work);
    /// Whether the sink takes more records. The recorder asks before every turn.
    fn demand(&self) -> Demand;
    /// The least number for a new recording: the wall clock may have been set back since the last one.
    fn started_ns_min(&self) -> u64 {
        0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    Records,
    /// The file is long enough: begin another, which does not depend on it.
    Group,
    /// The recording has ended. Nothing more is taken.
    Nothing,
}

/// How a runtime wants its member recorded.
pub struct Recording {
    pub sink: Box<dyn Sink>,
    /// A random key: clients' values are replaced by stand-ins.
    pub hidden_by: Option<[u8; 32]>,
}

pub struct Recorder {
    sink: Box<dyn Sink>,
    hider: Option<Arc<Hider>>,
    /// The wall clock at the member's start, which tells its recordings apart.
    started_ns: u64,
    /// The number of the next turn of this recording.
    turn: u64,
    groups: u64,
    buffer: Vec<u8>,
    scratch: Vec<u8>,
}

impl Recorder {
    pub fn new(recording: Recording, started_ns: u64) -> Recorder {
        let started_ns = started_ns.max(recording.sink.started_ns_min());
        Recorder {
            sink: recording.sink,
            hider: recording.hidden_by.map(|key| Arc::new(Hider::new(key))),
            started_ns,
            turn: 0,
            groups: 0,
            buffer: Vec::new(),
            scratch: Vec::new(),
        }
    }

    /// Records what a turn is about to be given. False: the recording has ended.
    pub fn begin_turn(
        &mut self,
        now: Moment,
        inputs: &[Input],
        replica: &Replica,
        wall_nanos: impl FnOnce() -> u64,
    ) -> bool {
        match self.sink.demand() {
            Demand::Nothing => return false,
            Demand::Records if self.groups > 0 => {}
            // The next file begins after the entry.
            Demand::Group if replica.is_mid_entry() => {}
            Demand::Records | Demand::Group => self.begin_group(now, replica, wall_nanos()),
        }
        for input in inputs {
            if let Input::CheckpointStaged { restored: Some(restored), .. } = input {
                self.sink.work(Work::staged(restored.clone(), self.hider.clone()));
            }
        }
        self.record(INPUTS, |to| {
            now.save(to);
            to.number(inputs.len() as u64);
            inputs.iter().for_each(|input| input.save(to));
        });
        self.send();
        true
    }

    fn begin_group(&mut self, now: Moment, replica: &Replica, wall_ns: u64) {
        let config = replica.config();
        let head = Head {
            program: env!("CARGO_PKG_VERSION").to_string(),
            member: config.me.id,
            cluster: config.cluster_id,
            started_ns: self.started_ns,
            group: self.groups,
            turn: self.turn,
            now,
            wall_ns,
            hides_values: self.hider.is_some(),
        };
        self.groups += 1;
        // The trees of the state are shared, not copied.
        self.sink.work(Work::group(head, Box::new(replica.clone()), self.hider.clone()));
    }

    /// Records what the turn has decided: the effects behind the first `before`, and when it wants to be called again.
    pub fn end_turn(&mut self, effects: &Effects, before: usize, wake: Option<Moment>, replica: &Replica) {
        self.turn += 1;
        let scratch = mem::take(&mut self.scratch);
        let hider = self.hider.clone();
        let mut sums = Writer::behind(scratch, values(hider.as_deref()));
        let mut persists = false;
        self.record(OUTPUTS, |to| {
            wake.save(to);
            for effect in effects.iter().skip(before) {
                persists |= matches!(effect, Effect::Persist { .. });
                if let Some((kind, sum)) = sum_of_effect(effect, &mut sums) {
                    to.byte(kind);
                    to.fixed(sum);
                }
            }
        });
        self.scratch = sums.finish();
        if persists && self.hider.is_some() {
            self.record(LOG_END, |to| replica.save_log_end(to));
        }
        self.send();
        for effect in effects.iter().skip(before) {
            if let Effect::WriteCheckpoint { view, log_position } = effect {
                self.sink.work(Work::sum(log_position.index, view.clone(), self.hider.clone()));
            }
        }
    }

    fn record(&mut self, kind: u8, save: impl FnOnce(&mut Writer<'_>)) {
        let start = begin_record(kind, &mut self.buffer);
        let mut writer = Writer::behind(mem::take(&mut self.buffer), values(self.hider.as_deref()));
        save(&mut writer);
        self.buffer = writer.finish();
        end_record(start, &mut self.buffer);
    }

    fn send(&mut self) {
        self.sink.records(&self.buffer);
        self.buffer.clear();
        // One large request must not keep its memory for ever.
        self.buffer.shrink_to(BUFFER_KEPT);
        self.scratch.shrink_to(BUFFER_KEPT);
    }
}

const BUFFER_KEPT: usize = 1 << 20;

fn values(hider: Option<&Hider>) -> Values<'_> {
    hider.map_or(Values::Plain, Values::Hidden)
}
