//! Simulates checkpoints, log compaction, and snapshots for members that need compacted entries.
use super::{Event, World};
use detcd_core::raft::Raft;
use detcd_core::{MemberId, Rng, Span};
use detcd_proto::raftpb::{Message, MessageType, SnapshotMetadata};

/// How often checkpoints are written, and how many entries compaction keeps. A separate RNG draws them, so they do not
/// affect the half of all runs that have no checkpoints.
pub struct CheckpointRates {
    checkpoint_permille: u64,
    catch_up_max: u64,
}

impl CheckpointRates {
    pub fn draw(seed: u64) -> CheckpointRates {
        let mut rng = Rng::from_seed(!seed);
        CheckpointRates {
            checkpoint_permille: [0, 0, 5, 50][rng.below(4) as usize],
            catch_up_max: [1, 5, 50][rng.below(3) as usize],
        }
    }
}

pub fn is_snapshot(message: &Message) -> bool {
    message.r#type == MessageType::MsgSnap as i32
}

fn index_of(message: &Message) -> u64 {
    message.snapshot.as_ref().map_or(0, |snapshot| snapshot.metadata.index)
}

impl World {
    /// Starts a checkpoint at random, or when Raft needs a snapshot for a peer.
    pub(super) fn checkpoint(&mut self, member: u64, raft: &Raft) {
        let rate = self.checkpoint_rates.checkpoint_permille;
        let node = &self.nodes[&member];
        let newest = node.machine.disk.snapshot.as_ref().map_or(0, |snapshot| snapshot.index);
        if rate == 0 || node.is_busy || node.applied <= newest {
            return;
        }
        if !raft.lacks_snapshot() && self.rng.below(1000) >= rate {
            return;
        }
        let (index, term, life) = (node.applied, node.applied_term, node.life);
        let snapshot = SnapshotMetadata { conf_state: raft.conf_state(), index, term };
        self.node(member).is_busy = true;
        let time = self.tail(self.rates.sync_max.times(4));
        self.after(time, Event::Checkpointed { member, life, snapshot });
    }

    pub(super) fn checkpointed(
        &mut self,
        member: u64,
        life: u64,
        snapshot: SnapshotMetadata,
    ) -> Result<(), String> {
        if !self.is_alive(member, life) {
            return Ok(());
        }
        let catch_up = self.rng.below(self.checkpoint_rates.catch_up_max + 1);
        let keeps = self.rng.below(10);
        let node = self.node(member);
        node.is_busy = false;
        node.machine.disk.checkpoint(snapshot.clone());
        let mut base = (0, 0);
        self.turn(member, |raft, _| {
            let upto = snapshot.index.saturating_sub(catch_up);
            raft.has_snapshot(snapshot);
            raft.forget(upto);
            base = raft.base();
        })?;
        let machine = &mut self.node(member).machine;
        if machine.raft.is_some() && base.0 > machine.disk.base.0 + keeps {
            // The disk may keep more entries than the in-memory log.
            machine.disk.forget(base.0 - keeps);
            self.stats.forgotten += 1;
        }
        Ok(())
    }

    /// Sends a snapshot, which takes longer than other messages. The result reported to the sender is sometimes wrong.
    pub(super) fn send_snapshot(&mut self, from: u64, to: u64, message: Message) {
        self.stats.snapshots += 1;
        let is_lost = self.rng.below(1000) < self.rates.loss_permille || self.cuts.contains(&(from, to));
        if is_lost {
            self.report_snapshot(from, to, &message, false);
            return;
        }
        if self.rng.below(1000) < self.rates.repeat_permille * 4 {
            self.stats.repeated += 1;
            let delay = self.span(self.rates.delay_max.times(40));
            self.after(delay, Event::Deliver { from, to, message: Box::new(message.clone()) });
        }
        let delay = self.tail(self.rates.delay_max.times(10));
        self.after(delay, Event::Deliver { from, to, message: Box::new(message) });
    }

    pub(super) fn report_snapshot(&mut self, from: u64, to: u64, message: &Message, arrived: bool) {
        self.stats.snapshots_lost += u64::from(!arrived);
        let errs = !self.healed && self.rng.below(10) == 0;
        let delay = self.span(Span::millis(50));
        let (index, complete) = (index_of(message), arrived != errs);
        self.after(delay, Event::SnapshotReported { from, to, index, complete });
    }

    pub(super) fn snapshot_reported(
        &mut self,
        from: u64,
        to: u64,
        index: u64,
        complete: bool,
    ) -> Result<(), String> {
        if self.nodes[&from].machine.raft.is_none() {
            return Ok(());
        }
        self.turn(from, |raft, _| raft.snapshot_sent(MemberId(to), index, complete))
    }

    /// Starts storing an offered snapshot, unless the member is already writing a snapshot or checkpoint.
    pub(super) fn store_snapshot(&mut self, member: u64, snapshot: SnapshotMetadata) {
        let node = self.node(member);
        if node.is_busy {
            return;
        }
        node.is_busy = true;
        let life = node.life;
        let time = self.tail(self.rates.sync_max.times(10));
        self.after(time, Event::SnapshotStored { member, life, snapshot });
    }

    pub(super) fn snapshot_stored(
        &mut self,
        member: u64,
        life: u64,
        snapshot: &SnapshotMetadata,
    ) -> Result<(), String> {
        if !self.is_alive(member, life) {
            return Ok(());
        }
        self.invariants.restored(member, snapshot)?;
        self.node(member).is_busy = false;
        self.turn(member, |raft, now| {
            raft.restore(now, snapshot);
        })
    }

    /// Replaces the member's applied state with the snapshot at `index`, which must be durable and newer.
    pub(super) fn replace_state(&mut self, member: u64, index: u64) -> Result<(), String> {
        let node = self.node(member);
        let disk = &node.machine.disk;
        let snapshot =
            disk.snapshot.as_ref().filter(|snapshot| snapshot.index == index && disk.base.0 == index);
        let Some(snapshot) = snapshot else {
            return Err(format!("{member} jumps to {index} before its disk has it"));
        };
        if node.applied >= index {
            return Err(format!("{member} jumps back from {} to {index}", node.applied));
        }
        (node.applied, node.applied_term) = (index, snapshot.term);
        self.stats.restored += 1;
        Ok(())
    }

    pub(super) fn is_alive(&self, member: u64, life: u64) -> bool {
        let node = &self.nodes[&member];
        node.life == life && node.machine.raft.is_some()
    }
}
