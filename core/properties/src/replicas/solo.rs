//! One replica with a real WAL. A script chooses each turn, and restarts the replica from what is durable.
use bytes::Bytes;
use detcd_core::{
    Config, Effect, Effects, Input, Moment, Replica,
    replica::{RecoveredData, RestoredState},
    wal::{CheckpointPosition, Reader, SegmentName, obsolete_segments},
};
use detcd_testkit::property::Checked;
use std::collections::BTreeMap;

pub struct Solo {
    pub replica: Replica,
    pub now: Moment,
    pub deadline: Moment,
    pub checkpoints: BTreeMap<u64, RestoredState>,
    segments: BTreeMap<SegmentName, Vec<u8>>,
    write: Option<(SegmentName, u64, Bytes)>,
    effects: Effects,
}

impl Solo {
    pub fn boot(config: Config, seed: u64) -> Solo {
        let (now, checkpoints, segments, mut effects) = Default::default();
        let replica = Replica::boot(config, None, seed, now, &mut effects);
        Solo { replica, now, deadline: now, checkpoints, segments, write: None, effects }
    }

    pub fn turn(&mut self, inputs: impl IntoIterator<Item = Input>) -> Vec<Effect> {
        let deadline = self.replica.turn(self.now, inputs.into_iter(), &mut self.effects);
        self.deadline = deadline.unwrap_or(Moment(u64::MAX));
        for effect in self.effects.iter() {
            match effect {
                Effect::Persist { segment, upto, bytes } => {
                    self.write = Some((*segment, *upto, bytes.clone()))
                }
                Effect::Forget { checkpoints_below, log_upto } => {
                    self.checkpoints.retain(|index, _| index >= checkpoints_below);
                    let names = Vec::from_iter(self.segments.keys().copied());
                    self.segments.retain(|name, _| !obsolete_segments(&names, *log_upto).contains(name));
                }
                _ => {}
            }
        }
        self.effects.drain().collect()
    }

    /// Advances the time, at most to `end`. Returns whether a turn is due.
    pub fn advance(&mut self, end: Moment) -> bool {
        self.now = self.deadline.clamp(self.now, end);
        self.deadline <= end
    }

    /// The inputs of the next turn until `end`: a completed WAL write, or none at a deadline.
    pub fn next_inputs(&mut self, end: Moment, disk_works: bool) -> Option<Vec<Input>> {
        let written = disk_works.then(|| self.fsync()).flatten();
        (written.is_some() || self.advance(end)).then(|| Vec::from_iter(written))
    }

    /// Completes the WAL write in flight.
    pub fn fsync(&mut self) -> Option<Input> {
        let (segment, upto, bytes) = self.write.take()?;
        self.segments.entry(segment).or_default().extend_from_slice(&bytes);
        Some(Input::Persisted { upto })
    }

    /// Loses the write in flight, and starts from the newest checkpoint that the WAL continues.
    pub fn restart(&mut self, seed: u64) -> Checked {
        let mut reader = Reader::default();
        let read =
            self.segments.iter().try_for_each(|(name, bytes)| reader.read_segment(*name, bytes, false));
        let mut wal = read.and_then(|()| reader.finish()).map_err(|damage| damage.to_string())?;
        let starts = wal.committed_checkpoints().filter(|start| wal.check_continues_from(*start).is_ok());
        let newest =
            starts.map(|start| start.index).filter(|index| self.checkpoints.contains_key(index)).max();
        if newest.is_none() && wal.check_continues_from(CheckpointPosition::default()).is_err() {
            wal.discard_entries();
        }
        let recovered =
            RecoveredData { checkpoint: newest.map(|index| self.checkpoints[&index].clone()), wal };
        let config = self.replica.config().clone();

        (self.write, self.deadline) = (None, self.now);
        self.replica = Replica::boot(config, Some(recovered), seed, self.now, &mut self.effects);

        Ok(())
    }
}
