//! Simulates checkpoints, log compaction, and snapshots for members that need compacted entries.
use super::{Event, World};
use detcd_core::raft::Raft;
use detcd_core::{MemberId, Rng, Span};
use detcd_proto::raftpb::{Message, MessageType, SnapshotMetadata};

/// How often checkpoints are written, and how many entries compaction keeps. A separate RNG draws them, so they do not
/// affect the half of all runs that have no checkpoints.
pub struct CheckpointRates {
    checkpoint_permille: u64,
    catch_up_entries_max: u64,
}

impl CheckpointRates {
    pub fn draw(seed: u64) -> CheckpointRates {
        let mut rng = Rng::from_seed(!seed);
        CheckpointRates {
            checkpoint_permille: [0, 0, 5, 50][rng.below(4) as usize],
            catch_up_entries_max: [1, 5, 50][rng.below(3) as usize],
        }
    }
}

pub fn is_snapshot(message: &Message) -> bool {
    message.r#type == MessageType::MsgSnap as i32
}

fn snapshot_index(message: &Message) -> u64 {
    message.snapshot.as_ref().map_or(0, |snapshot| snapshot.metadata.index)
}

impl World {
    /// Starts a checkpoint at random, or when Raft needs a snapshot for a peer.
    pub(super) fn maybe_start_checkpoint(&mut self, member: u64, raft: &Raft) {
        let rate = self.checkpoint_rates.checkpoint_permille;
        let node = &self.nodes[&member];
        let newest = node.machine.disk.snapshot.as_ref().map_or(0, |snapshot| snapshot.index);
        if rate == 0 || node.is_writing_snapshot || node.applied <= newest {
            return;
        }
        if !raft.peer_needs_snapshot() && self.rng.below(1000) >= rate {
            return;
        }
        let (index, term, boot_count) = (node.applied, node.applied_term, node.boot_count);
        let snapshot = SnapshotMetadata { conf_state: raft.conf_state(), index, term };
        self.node(member).is_writing_snapshot = true;
        let time = self.random_latency_with_outliers(self.rates.fsync_latency_max.times(4));
        self.schedule_after(time, Event::CheckpointDurable { member, boot_count, snapshot });
    }

    pub(super) fn on_checkpoint_durable(
        &mut self,
        member: u64,
        boot_count: u64,
        snapshot: SnapshotMetadata,
    ) -> Result<(), String> {
        if !self.is_alive(member, boot_count) {
            return Ok(());
        }
        let catch_up = self.rng.below(self.checkpoint_rates.catch_up_entries_max + 1);
        let extra_entries_on_disk = self.rng.below(10);
        let node = self.node(member);
        node.is_writing_snapshot = false;
        node.machine.disk.store_checkpoint(snapshot.clone());
        let mut base = (0, 0);
        self.turn(member, |raft, _| {
            let upto = snapshot.index.saturating_sub(catch_up);
            raft.register_snapshot(snapshot);
            raft.evict_upto(upto);
            base = raft.base();
        })?;
        let machine = &mut self.node(member).machine;
        if machine.raft.is_some() && base.0 > machine.disk.base.0 + extra_entries_on_disk {
            // The disk may keep more entries than the in-memory log.
            machine.disk.compact_log(base.0 - extra_entries_on_disk);
            self.stats.forgotten += 1;
        }
        Ok(())
    }

    /// Sends a snapshot, which takes longer than other messages. The result reported to the sender is sometimes wrong.
    pub(super) fn send_snapshot(&mut self, from: u64, to: u64, message: Message) {
        self.stats.snapshots += 1;
        let is_lost = self.rng.below(1000) < self.rates.loss_permille || self.cut_links.contains(&(from, to));
        if is_lost {
            self.report_snapshot(from, to, &message, false);
            return;
        }
        if self.rng.below(1000) < self.rates.duplicate_permille * 4 {
            self.stats.repeated += 1;
            let delay = self.random_span(self.rates.delay_max.times(40));
            self.schedule_after(delay, Event::Deliver { from, to, message: Box::new(message.clone()) });
        }
        let delay = self.random_latency_with_outliers(self.rates.delay_max.times(10));
        self.schedule_after(delay, Event::Deliver { from, to, message: Box::new(message) });
    }

    pub(super) fn report_snapshot(&mut self, from: u64, to: u64, message: &Message, arrived: bool) {
        self.stats.snapshots_lost += u64::from(!arrived);
        let is_report_wrong = !self.is_healed && self.rng.below(10) == 0;
        let delay = self.random_span(Span::millis(50));
        let (index, is_complete) = (snapshot_index(message), arrived != is_report_wrong);
        self.schedule_after(delay, Event::SnapshotReported { from, to, index, is_complete });
    }

    pub(super) fn on_snapshot_reported(
        &mut self,
        from: u64,
        to: u64,
        index: u64,
        is_complete: bool,
    ) -> Result<(), String> {
        if self.nodes[&from].machine.raft.is_none() {
            return Ok(());
        }
        self.turn(from, |raft, _| raft.report_snapshot(MemberId(to), index, is_complete))
    }

    /// Starts storing an offered snapshot, unless the member is already writing a snapshot or checkpoint.
    pub(super) fn store_snapshot(&mut self, member: u64, snapshot: SnapshotMetadata) {
        let node = self.node(member);
        if node.is_writing_snapshot {
            return;
        }
        node.is_writing_snapshot = true;
        let boot_count = node.boot_count;
        let time = self.random_latency_with_outliers(self.rates.fsync_latency_max.times(10));
        self.schedule_after(time, Event::SnapshotStored { member, boot_count, snapshot });
    }

    pub(super) fn on_snapshot_stored(
        &mut self,
        member: u64,
        boot_count: u64,
        snapshot: &SnapshotMetadata,
    ) -> Result<(), String> {
        if !self.is_alive(member, boot_count) {
            return Ok(());
        }
        self.invariants.check_restored_snapshot(member, snapshot)?;
        self.node(member).is_writing_snapshot = false;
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

    pub(super) fn is_alive(&self, member: u64, boot_count: u64) -> bool {
        let node = &self.nodes[&member];
        node.boot_count == boot_count && node.machine.raft.is_some()
    }
}
