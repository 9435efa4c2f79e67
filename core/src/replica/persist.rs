//! Group commit for the WAL: one write is in flight at a time, and everything that arrives meanwhile forms the next.
use crate::{Effect, Effects, saved, wal};
use detcd_proto::{
    raftpb::{self, SnapshotMetadata},
    walpb,
};

#[derive(Clone, Debug)]
pub struct Persist {
    pub log: wal::Writer,
    /// The sequence number and purpose of the WAL write in flight.
    in_flight: Option<(u64, Purpose)>,
    writes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The bootstrap entries of a new cluster. This member does not participate in Raft until they are durable.
    Founding,
    /// A regular WAL write. It may carry a Raft write, identified by its sequence number, and a checkpoint's record.
    Running { raft: Option<u64>, mark: bool },
}

impl Persist {
    pub fn new(log: wal::Writer) -> Persist {
        Persist { log, in_flight: None, writes: 0 }
    }

    pub fn is_idle(&self) -> bool {
        self.in_flight.is_none()
    }

    /// Records in the WAL the learner limit that was in force when a learner was added.
    pub fn applied_with(&mut self, limit: wal::LearnerLimit) {
        self.log.set_learner_limit(limit);
    }

    /// Whether a learner limit still has to be written to the WAL, even if Raft has nothing to write.
    pub fn owes(&self) -> bool {
        self.log.has_unsaved_limit()
    }

    /// Starts the next WAL write with the record of a snapshot that replaces the log.
    pub fn restore(&mut self, SnapshotMetadata { conf_state, index, term }: SnapshotMetadata) {
        self.log.restore(&walpb::Snapshot { index, term, conf_state: Some(conf_state) });
    }

    pub fn start(
        &mut self,
        purpose: Purpose,
        entries: &[raftpb::Entry],
        state: Option<&raftpb::HardState>,
        mark: Option<&walpb::Snapshot>,
        effects: &mut Effects,
    ) {
        assert!(self.is_idle(), "one write at a time");
        self.log.save(entries, state);
        if let Some(mark) = mark {
            self.log.mark(mark);
        }
        let (segment, bytes) = self.log.take().expect("a write has something in it");
        self.writes += 1;
        self.in_flight = Some((self.writes, purpose));
        effects.push(Effect::Persist { segment, upto: self.writes, bytes });
    }

    /// Bytes written to the WAL since this process started.
    pub fn written(&self) -> u64 {
        self.log.written()
    }

    pub fn finished(&mut self, upto: u64) -> Purpose {
        let (number, purpose) = self.in_flight.take().expect("only what was started can finish");
        assert_eq!(upto, number, "writes finish in order");
        purpose
    }

    /// Serializes the WAL writer's state. If values are redacted, omits the checksums, which leak information about
    /// them.
    pub fn save_log(&self, to: &mut saved::Writer<'_>) {
        if to.has_real_values() {
            saved::Saved::save(&self.log, to);
        } else {
            saved::Saved::save(&self.log.without_sums(), to);
        }
    }
}

// `Saved` is not imported, because its `save` would shadow `wal::Writer::save`.
impl saved::Saved for Persist {
    fn save(&self, to: &mut saved::Writer<'_>) {
        let Persist { log: _, in_flight, writes } = self;
        self.save_log(to);
        saved::Saved::save(in_flight, to);
        saved::Saved::save(writes, to);
    }
    fn load(from: &mut saved::Reader<'_>) -> Result<Self, saved::Damaged> {
        let (log, in_flight) = (saved::Saved::load(from)?, saved::Saved::load(from)?);
        Ok(Persist { log, in_flight, writes: saved::Saved::load(from)? })
    }
}

saved::saved!(enum Purpose { 0 Founding {} 1 Running { raft: raft, mark: mark } });
