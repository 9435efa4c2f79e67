//! Records the core's inputs and checksums of its effects, so that a member's turns can be replayed
//! (`docs/reference/formats/recording.md`).
//!
//! The recorder does no I/O. Each turn encodes its inputs and hands the bytes to a [`Sink`], which must not block.
//! Expensive encoding is handed over as [`DeferredRecords`]. If the sink stops the recording, the member keeps running.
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

/// Receives the records of a recording, in order.
pub trait Sink: Send {
    /// The version and, if the program knows it, the commit that each file names as its writer.
    fn build(&self) -> &'static str {
        env!("CARGO_PKG_VERSION")
    }

    /// Appends records that are already encoded.
    fn records(&mut self, records: &[u8]);
    /// Appends records that the sink has to encode. If they have a [`DeferredRecords::file_name`], they start a new
    /// file.
    fn work(&mut self, work: Work);
    /// Whether to keep recording, start a new file or stop. Polled before every turn.
    fn demand(&self) -> Demand;
    /// Lower bound of a new recording's `started_ns`: the wall clock may have been set back since the last recording.
    fn started_ns_min(&self) -> u64 {
        0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    Records,
    /// The current file is full: start a new, self-contained file.
    Group,
    /// The recording has stopped, and the sink accepts no more records.
    Nothing,
}

/// The recording settings that a runtime supplies for its member.
pub struct Recording {
    pub sink: Box<dyn Sink>,
    /// If set, clients' values are redacted with this random key.
    pub hidden_by: Option<[u8; 32]>,
}

pub struct Recorder {
    sink: Box<dyn Sink>,
    hider: Option<Arc<Hider>>,
    /// The wall-clock time of the member's start, which identifies the recording.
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

    /// Records the inputs of the next turn. Returns false if the recording has stopped.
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
            // Delay the new file until the partly applied entry is complete.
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
            program: self.sink.build().to_string(),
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
        // Cloning the replica is cheap: its trees are shared, not copied.
        self.sink.work(Work::group(head, Box::new(replica.clone()), self.hider.clone()));
    }

    /// Records a turn's outputs: its wake-up deadline, and the checksums of all but the first `prior_effects` effects.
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
        // Release the capacity that a single large request may have added.
        self.buffer.shrink_to(BUFFER_KEPT);
        self.scratch.shrink_to(BUFFER_KEPT);
    }
}

const BUFFER_KEPT: usize = 1 << 20;

fn values(hider: Option<&Hider>) -> Values<'_> {
    hider.map_or(Values::Plain, Values::Hidden)
}
