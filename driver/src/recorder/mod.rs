//! Records the core's inputs and checksums of its effects, so that a member's turns can be replayed
//! (`docs/reference/formats/recording.md`).
//!
//! The recorder does no I/O. Each turn encodes its inputs and hands the bytes to a [`Sink`], which must not block.
//! Expensive encoding is handed over as [`DeferredRecords`]. If the sink stops the recording, the member keeps running.
mod deferred;
mod format;
mod memory;
mod reader;
mod replayer;

pub use deferred::{DeferredRecords, state_checksum};
pub use format::{FORMAT_VERSION, GroupHeader, MAGIC, is_file_name};
pub use memory::{MemorySink, NamedFile};
pub use reader::{Record, RecordCursor, TurnGroup, UnreadableRecording, read_header};
pub use replayer::{Difference, ReplayedTurn, Replayer, Turn};

use detcd_core::{
    Effect, Effects, Input, Moment, Replica,
    saved::{Redactor, Saved as _, ValueMode, Writer, effect_checksum},
};
use format::{KIND_INPUTS, KIND_OUTPUTS, KIND_WAL_END, begin_record, end_record};
use std::{mem, sync::Arc};

/// Receives the records of a recording, in order.
pub trait Sink: Send {
    /// The version and, if the program knows it, the commit that each file names as its writer.
    fn build(&self) -> &'static str {
        env!("CARGO_PKG_VERSION")
    }

    /// Appends records that are already encoded.
    fn append_records(&mut self, records: &[u8]);
    /// Appends records that the sink has to encode. If they have a [`DeferredRecords::file_name`], they start a new
    /// file.
    fn append_deferred(&mut self, work: DeferredRecords);
    /// Whether to keep recording, start a new file or stop. Polled before every turn.
    fn demand(&self) -> SinkDemand;
    /// Lower bound of a new recording's `started_ns`: the wall clock may have been set back since the last recording.
    fn started_ns_min(&self) -> u64 {
        0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SinkDemand {
    Records,
    /// The current file is full: start a new, self-contained file.
    NewGroup,
    /// The recording has stopped, and the sink accepts no more records.
    Stop,
}

/// The recording settings that a runtime supplies for its member.
pub struct RecordingOptions {
    pub sink: Box<dyn Sink>,
    /// If set, clients' values are redacted with this random key.
    pub redaction_key: Option<[u8; 32]>,
}

pub struct Recorder {
    sink: Box<dyn Sink>,
    redactor: Option<Arc<Redactor>>,
    /// The wall-clock time of the member's start, which identifies the recording.
    started_ns: u64,
    /// The number of the next turn of this recording.
    turn: u64,
    group_count: u64,
    /// The index of the last state that has a checksum.
    checked_index: u64,
    buffer: Vec<u8>,
    scratch: Vec<u8>,
}

impl Recorder {
    pub fn new(recording: RecordingOptions, started_ns: u64) -> Recorder {
        let started_ns = started_ns.max(recording.sink.started_ns_min());
        Recorder {
            sink: recording.sink,
            redactor: recording.redaction_key.map(|key| Arc::new(Redactor::new(key))),
            started_ns,
            turn: 0,
            group_count: 0,
            checked_index: 0,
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
            SinkDemand::Stop => return false,
            SinkDemand::Records if self.group_count > 0 => {}
            // Delay the new file until the partly applied entry is complete.
            SinkDemand::NewGroup if replica.is_entry_partly_applied() => {}
            SinkDemand::Records | SinkDemand::NewGroup => self.begin_group(now, replica, wall_nanos()),
        }
        for input in inputs {
            if let Input::CheckpointStaged { restored: Some(restored), .. } = input {
                self.sink.append_deferred(DeferredRecords::staged_checkpoint(
                    restored.clone(),
                    self.redactor.clone(),
                ));
            }
        }
        self.record(KIND_INPUTS, |to| {
            now.save(to);
            to.write_varint(inputs.len() as u64);
            inputs.iter().for_each(|input| input.save(to));
        });
        self.flush();
        true
    }

    fn begin_group(&mut self, now: Moment, replica: &Replica, wall_ns: u64) {
        let config = replica.config();
        let header = GroupHeader {
            program_version: self.sink.build().to_string(),
            member: config.me.id,
            cluster: config.cluster_id,
            started_ns: self.started_ns,
            group: self.group_count,
            turn: self.turn,
            now,
            wall_ns,
            is_redacted: self.redactor.is_some(),
        };
        self.group_count += 1;
        // Cloning the replica is cheap: its trees are shared, not copied.
        self.sink.append_deferred(DeferredRecords::group(
            header,
            Box::new(replica.clone()),
            self.redactor.clone(),
        ));
    }

    /// Records a turn's outputs: its wake-up deadline, and the checksums of all but the first `prior_effects` effects.
    pub fn end_turn(
        &mut self,
        effects: &Effects,
        prior_effects: usize,
        wake: Option<Moment>,
        replica: &Replica,
    ) {
        self.turn += 1;
        let scratch = mem::take(&mut self.scratch);
        let redactor = self.redactor.clone();
        let mut checksum_writer = Writer::appending_to(scratch, value_encoding(redactor.as_deref()));
        let mut persists = false;
        self.record(KIND_OUTPUTS, |to| {
            wake.save(to);
            for effect in effects.iter().skip(prior_effects) {
                persists |= matches!(effect, Effect::Persist { .. });
                if let Some((kind, checksum)) = effect_checksum(effect, &mut checksum_writer) {
                    to.write_byte(kind);
                    to.write_fixed32(checksum);
                }
            }
        });
        self.scratch = checksum_writer.finish();
        if persists && self.redactor.is_some() {
            self.record(KIND_WAL_END, |to| replica.save_wal_end(to));
        }
        self.flush();
        for effect in effects.iter().skip(prior_effects) {
            // A checksum visits the whole state, so it waits for a number of entries in proportion.
            if let Effect::WriteCheckpoint { view, log_position } = effect
                && log_position.index - self.checked_index
                    >= view.keyspace.record_count().saturating_sub(replica.config().limits.requests.pending)
                        as u64
                        / 4
            {
                self.checked_index = log_position.index;
                self.sink.append_deferred(DeferredRecords::checksum(
                    log_position.index,
                    view.clone(),
                    self.redactor.clone(),
                ));
            }
        }
    }

    fn record(&mut self, kind: u8, save: impl FnOnce(&mut Writer<'_>)) {
        let start = begin_record(kind, &mut self.buffer);
        let mut writer =
            Writer::appending_to(mem::take(&mut self.buffer), value_encoding(self.redactor.as_deref()));
        save(&mut writer);
        self.buffer = writer.finish();
        end_record(start, &mut self.buffer);
    }

    fn flush(&mut self) {
        self.sink.append_records(&self.buffer);
        self.buffer.clear();
        // Release the capacity that a single large request may have added.
        self.buffer.shrink_to(BUFFER_BYTES_RETAINED);
        self.scratch.shrink_to(BUFFER_BYTES_RETAINED);
    }
}

// Not in `Limits`: no decision depends on spare capacity.
const BUFFER_BYTES_RETAINED: usize = 1 << 20;

fn value_encoding(redactor: Option<&Redactor>) -> ValueMode<'_> {
    redactor.map_or(ValueMode::Plain, ValueMode::Redact)
}
