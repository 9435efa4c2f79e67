//! Group commit for the WAL: one write is in flight at a time, and everything that arrives meanwhile forms the next.
use crate::{Effect, Effects, saved, wal};
use detcd_proto::{
    raftpb::{self, SnapshotMetadata},
    walpb,
};

#[derive(Clone, Debug)]
pub struct WalWrites {
    pub wal: wal::Writer,
    /// The sequence number and purpose of the WAL write in flight.
    in_flight: Option<(u64, WritePurpose)>,
    write_count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WritePurpose {
    /// The bootstrap entries of a new cluster. This member does not participate in Raft until they are durable.
    Bootstrap,
    /// A regular WAL write. It may carry a Raft write, identified by its sequence number, and a checkpoint's record.
    Regular { raft: Option<u64>, mark: bool },
}

impl WalWrites {
    pub fn new(wal: wal::Writer) -> WalWrites {
        WalWrites { wal, in_flight: None, write_count: 0 }
    }

    pub fn is_idle(&self) -> bool {
        self.in_flight.is_none()
    }

    /// Records in the WAL the learner limit that was in force when a learner was added.
    pub fn record_learner_limit(&mut self, limit: wal::LearnerLimit) {
        self.wal.set_learner_limit(limit);
    }

    /// Whether a learner limit still has to be written to the WAL, even if Raft has nothing to write.
    pub fn has_unsaved_learner_limit(&self) -> bool {
        self.wal.has_unsaved_learner_limit()
    }

    /// Starts the next WAL write with the record of a snapshot that replaces the log.
    pub fn restore(&mut self, SnapshotMetadata { conf_state, index, term }: SnapshotMetadata) {
        self.wal.mark_installed_snapshot(&walpb::Snapshot { index, term, conf_state: Some(conf_state) });
    }

    pub fn start_write(
        &mut self,
        purpose: WritePurpose,
        entries: &[raftpb::Entry],
        state: Option<&raftpb::HardState>,
        mark: Option<&walpb::Snapshot>,
        effects: &mut Effects,
    ) {
        assert!(self.is_idle(), "one write at a time");
        self.wal.save(entries, state);
        if let Some(mark) = mark {
            self.wal.mark_checkpoint(mark);
        }
        let (segment, bytes) = self.wal.take_write().expect("a write has something in it");
        self.write_count += 1;
        self.in_flight = Some((self.write_count, purpose));
        effects.push(Effect::Persist { segment, upto: self.write_count, bytes });
    }

    /// Bytes written to the WAL since this process started.
    pub fn bytes_written(&self) -> u64 {
        self.wal.written()
    }

    pub fn finish_write(&mut self, upto: u64) -> WritePurpose {
        let (number, purpose) = self.in_flight.take().expect("only what was started can finish");
        assert_eq!(upto, number, "writes finish in order");
        purpose
    }

    /// Serializes the WAL writer's state. If values are redacted, omits the checksums, which leak information about
    /// them.
    pub fn save_wal_writer(&self, to: &mut saved::Writer<'_>) {
        if to.has_real_values() {
            saved::Saved::save(&self.wal, to);
        } else {
            saved::Saved::save(&self.wal.without_checksums(), to);
        }
    }
}

// `Saved` is not imported, because its `save` would shadow `wal::Writer::save`.
impl saved::Saved for WalWrites {
    fn save(&self, to: &mut saved::Writer<'_>) {
        let WalWrites { wal: _, in_flight, write_count } = self;
        self.save_wal_writer(to);
        saved::Saved::save(in_flight, to);
        saved::Saved::save(write_count, to);
    }
    fn load(from: &mut saved::Reader<'_>) -> Result<Self, saved::SavedStateError> {
        let (wal, in_flight) = (saved::Saved::load(from)?, saved::Saved::load(from)?);
        Ok(WalWrites { wal, in_flight, write_count: saved::Saved::load(from)? })
    }
}

saved::saved!(enum WritePurpose { 0 Bootstrap {} 1 Regular { raft: raft, mark: mark } });
