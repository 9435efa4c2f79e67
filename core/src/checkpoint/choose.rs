//! Chooses what a member recovers from: the newest usable checkpoint, the whole WAL, or a snapshot from the leader.
//!
//! [`choose`] does no I/O. The caller reads the requested checkpoint, records the result in [`CheckpointDir`], and
//! calls it again.
use super::{members_in_wal, voters_in_wal};
use crate::{
    MemberId,
    wal::{CheckpointPosition, Damage, ReplayedWal},
};
use alloc::{
    collections::BTreeMap,
    string::{String, ToString as _},
    vec::Vec,
};

/// The contents of the checkpoint directory, as far as they have been read.
#[derive(Clone, Debug, Default)]
pub struct CheckpointDir {
    /// Maps the index of each checkpoint that has a file in the directory to whether its image file exists.
    pub images: BTreeMap<u64, bool>,
    pub backend: BackendStatus,
    /// The outcome for each checkpoint that was read, by index.
    pub image_results: BTreeMap<u64, Result<(), ReadError>>,
    /// The outcome of each attempt to read a checkpoint from the `db` file, by index.
    pub backend_results: BTreeMap<u64, Result<(), ReadError>>,
}

/// The status of the `db` file, which holds a restored snapshot or the state that etcd left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BackendStatus {
    /// `db` is missing or empty. A member keeps an empty `db` so that etcd can start on its data directory.
    #[default]
    Empty,
    Unread,
    /// The consistent index of `db`; `None` if the file is unreadable.
    Read(Option<u64>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// An I/O error, which may be gone after a restart.
    Disk(String),
    Damaged(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub start: CheckpointPosition,
    /// Whether the checkpoint's image is the file `db`.
    pub is_backend: bool,
}

#[derive(Debug, PartialEq)]
pub enum RecoveryStep {
    /// Read this checkpoint, then call [`choose`] again.
    ReadCheckpoint(Candidate),
    /// Read the consistent index of `db`, then call [`choose`] again.
    ReadBackend,
    /// Start from this checkpoint, which has been read.
    UseCheckpoint(CheckpointPosition),
    /// Replay the WAL from its first entry.
    ReplayWal,
    /// The state cannot be recovered locally because of this damage: get a snapshot from the leader.
    FetchFromLeader(Damage),
    /// Refuse to start: neither a checkpoint nor the WAL can recover the state, and no peer can be relied on for it.
    Unrecoverable(Damage),
    /// Refuse to start: the member committed up to `commit`, but a checkpoint is unreadable and the remaining files end
    /// at `recoverable_index`. Starting would lose acknowledged entries.
    MissingCommittedEntries { recoverable_index: u64, commit: u64 },
}

/// Returns the next recovery step, and the rejected checkpoints, newest first, each with a reason.
///
/// A checkpoint is valid only if the WAL has a mark (a snapshot record) for it. With `forces_new_cluster` the member
/// continues alone, so no leader can send it a snapshot.
pub fn choose(
    dir: &CheckpointDir,
    wal: &ReplayedWal,
    forces_new_cluster: bool,
) -> (RecoveryStep, Vec<(Candidate, String)>) {
    let mut rejected = Vec::new();
    let (mut chosen, mut is_unreadable) = (None, false);
    for candidate in candidates(dir, wal) {
        let read = if candidate.is_backend { &dir.backend_results } else { &dir.image_results };
        let reason = match (wal.check_continues_from(candidate.start), read.get(&candidate.start.index)) {
            (Err(damage), _) => damage.to_string(),
            (Ok(()), None) => return (RecoveryStep::ReadCheckpoint(candidate), rejected),
            (Ok(()), Some(Ok(()))) => {
                chosen = Some(candidate.start);
                break;
            }
            (Ok(()), Some(Err(ReadError::Damaged(reason)))) => reason.clone(),
            (Ok(()), Some(Err(ReadError::Disk(reason)))) => {
                is_unreadable = true;
                reason.clone()
            }
        };
        rejected.push((candidate, reason));
    }
    let recoverable_index = chosen.map_or(0, |start| start.index).max(wal.last_index());
    let commit = wal.hard_state.commit;
    let choice = match chosen {
        _ if is_unreadable && recoverable_index < commit => {
            RecoveryStep::MissingCommittedEntries { recoverable_index, commit }
        }
        Some(start) => RecoveryStep::UseCheckpoint(start),
        None => match wal.check_continues_from(CheckpointPosition::default()) {
            Ok(()) => RecoveryStep::ReplayWal,
            Err(damage) if is_unreadable || forces_new_cluster => RecoveryStep::Unrecoverable(damage),
            Err(damage) => choose_without_local_state(dir, wal, damage),
        },
    };
    (choice, rejected)
}

fn choose_without_local_state(dir: &CheckpointDir, wal: &ReplayedWal, damage: Damage) -> RecoveryStep {
    let me = MemberId(wal.metadata.node_id);
    if voters_in_wal(wal).iter().all(|member| *member == me) {
        return RecoveryStep::Unrecoverable(damage);
    }
    match dir.backend {
        BackendStatus::Empty => RecoveryStep::FetchFromLeader(damage),
        BackendStatus::Unread => RecoveryStep::ReadBackend,
        // `db` is only the member's initial state, and a later checkpoint superseded it.
        BackendStatus::Read(Some(index)) if wal.committed_checkpoints().any(|start| start.index > index) => {
            RecoveryStep::FetchFromLeader(damage)
        }
        // etcd may have written `db` after our last checkpoint, so it must not be discarded.
        BackendStatus::Read(_) => RecoveryStep::Unrecoverable(damage),
    }
}

/// Detects a lost WAL tail in a single-member cluster: returns the index of a checkpoint beyond the WAL's last entry.
pub fn detect_lost_wal_tail(dir: &CheckpointDir, wal: &ReplayedWal) -> Option<u64> {
    let (index, _) = dir.images.last_key_value().filter(|(index, _)| **index > wal.last_index())?;
    let is_sole_member = members_in_wal(wal) == [MemberId(wal.metadata.node_id)];
    (is_sole_member && wal.committed_checkpoints().all(|start| start.index != *index)).then_some(*index)
}

/// The checkpoints that have both a snapshot record in the WAL and files in the directory, newest first.
fn candidates(dir: &CheckpointDir, wal: &ReplayedWal) -> impl Iterator<Item = Candidate> {
    let starts: BTreeMap<u64, CheckpointPosition> = wal
        .committed_checkpoints()
        .filter(|start| start.index > 0)
        .map(|start| (start.index, start))
        .collect();
    let has_backend = dir.backend != BackendStatus::Empty;
    // A member's initial state, restored or imported, is in `db` and has no `.snap` file.
    let first = starts.keys().next().copied().filter(|_| has_backend);
    starts.into_values().rev().flat_map(move |start| {
        let has_image = dir.images.get(&start.index).copied();
        let in_image = has_image == Some(true) || (has_image.is_some() && !has_backend);
        // A member copies its initial state to an image to send it to a peer. That copy can be incomplete or damaged,
        // so `db` remains a candidate.
        let in_backend = first == Some(start.index) || (has_image == Some(false) && has_backend);
        let image = in_image.then_some(Candidate { start, is_backend: false });
        image.into_iter().chain(in_backend.then_some(Candidate { start, is_backend: true }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::WalTail;
    use alloc::vec;
    use detcd_proto::{
        etcdserverpb::Metadata,
        raftpb::{ConfState, Entry, HardState},
        walpb,
    };

    const ME: u64 = 1;

    /// A fully committed WAL of term 1 with the given entries, and snapshot records at the indexes in `marks`.
    fn wal(entries: core::ops::RangeInclusive<u64>, marks: &[u64], voters: &[u64]) -> ReplayedWal {
        let conf_state = ConfState { voters: voters.to_vec(), ..ConfState::default() };
        let mark = |index: &u64| walpb::Snapshot {
            index: *index,
            term: u64::from(*index > 0),
            conf_state: Some(conf_state.clone()),
        };
        let commit = marks.iter().copied().chain(entries.clone()).max().unwrap_or_default();
        ReplayedWal {
            metadata: Metadata { node_id: ME, cluster_id: 9 },
            hard_state: HardState { term: 1, vote: 0, commit },
            entries: entries.map(|index| Entry { term: 1, index, ..Entry::default() }).collect(),
            gap: None,
            lost_upto_index: 0,
            overwritten_upto: 0,
            highest_index: 0,
            purgeable_marks: Default::default(),
            snapshots: marks.iter().map(mark).collect(),
            restored_snapshot: None,
            learner_limits: Vec::new(),
            tail: WalTail::default(),
        }
    }

    fn dir(images: &[u64]) -> CheckpointDir {
        CheckpointDir {
            images: images.iter().map(|index| (*index, true)).collect(),
            ..CheckpointDir::default()
        }
    }

    fn read(index: u64) -> RecoveryStep {
        RecoveryStep::ReadCheckpoint(Candidate {
            start: CheckpointPosition { index, term: 1 },
            is_backend: false,
        })
    }

    fn damaged_result() -> Result<(), ReadError> {
        Err(ReadError::Damaged("flipped".to_string()))
    }

    #[test]
    fn checkpoints_recorded_in_the_wal_are_tried_newest_first() {
        let wal = wal(11..=40, &[10, 20, 30], &[1, 2, 3]);
        let mut dir = dir(&[10, 20, 35]);
        assert_eq!(choose(&dir, &wal, false), (read(20), vec![]));
        dir.image_results.insert(20, damaged_result());
        let (choice, rejected) = choose(&dir, &wal, false);
        assert_eq!((choice, rejected.len()), (read(10), 1));
        dir.image_results.insert(10, Ok(()));
        assert_eq!(
            choose(&dir, &wal, false).0,
            RecoveryStep::UseCheckpoint(CheckpointPosition { index: 10, term: 1 })
        );
    }

    #[test]
    fn a_complete_wal_replaces_damaged_checkpoints() {
        let wal = wal(1..=40, &[0, 20], &[1]);
        let mut dir = dir(&[20]);
        dir.image_results.insert(20, damaged_result());
        assert_eq!(choose(&dir, &wal, false).0, RecoveryStep::ReplayWal);
    }

    #[test]
    fn recovery_without_local_state_needs_another_voter() {
        let dir = dir(&[]);
        let choice = |voters: &[u64], forces_new_cluster| {
            choose(&dir, &wal(21..=40, &[20], voters), forces_new_cluster).0
        };
        assert!(matches!(choice(&[1, 2, 3], false), RecoveryStep::FetchFromLeader(_)));
        assert!(matches!(choice(&[1, 2, 3], true), RecoveryStep::Unrecoverable(_)), "it is to go on alone");
        assert!(matches!(choice(&[1], false), RecoveryStep::Unrecoverable(_)), "it is alone");
    }

    #[test]
    fn an_unreadable_checkpoint_is_never_discarded() {
        let unreadable = || Err(ReadError::Disk("input/output error".to_string()));
        let mut dir = dir(&[20]);
        dir.image_results.insert(20, unreadable());
        let wal_after_checkpoint = wal(21..=40, &[20], &[1, 2, 3]);
        assert!(matches!(choose(&dir, &wal_after_checkpoint, false).0, RecoveryStep::Unrecoverable(_)));
        // A WAL that was reset after the checkpoint has none of the committed entries.
        let mut empty = wal_after_checkpoint;
        empty.entries.clear();
        assert_eq!(
            choose(&dir, &empty, false).0,
            RecoveryStep::MissingCommittedEntries { recoverable_index: 0, commit: 40 }
        );
    }

    #[test]
    fn a_backend_file_is_discarded_only_if_a_checkpoint_superseded_it() {
        let wal = wal(31..=40, &[10, 30], &[1, 2, 3]);
        let mut dir = CheckpointDir { backend: BackendStatus::Unread, ..dir(&[]) };
        // There is a gap between `db` and the WAL's first entry, so `db` is rejected.
        let (choice, rejected) = choose(&dir, &wal, false);
        assert_eq!((choice, rejected.len()), (RecoveryStep::ReadBackend, 1));
        for (backend_index, is_discarded) in [(Some(10), true), (Some(30), false), (None, false)] {
            dir.backend = BackendStatus::Read(backend_index);
            let choice = choose(&dir, &wal, false).0;
            assert_eq!(matches!(choice, RecoveryStep::FetchFromLeader(_)), is_discarded, "{backend_index:?}");
        }
    }

    #[test]
    fn a_checkpoint_beyond_a_sole_members_wal_reveals_a_lost_tail() {
        let tail =
            |index, voters: &[u64]| detect_lost_wal_tail(&dir(&[index]), &wal(1..=40, &[0, 20], voters));
        assert_eq!([tail(50, &[1]), tail(40, &[1]), tail(50, &[1, 2])], [Some(50), None, None]);
    }

    #[test]
    fn the_first_snapshot_record_may_refer_to_the_backend_file() {
        let wal = wal(11..=40, &[10], &[1]);
        let dir = CheckpointDir { backend: BackendStatus::Unread, ..dir(&[]) };
        let candidate = Candidate { start: CheckpointPosition { index: 10, term: 1 }, is_backend: true };
        assert_eq!(choose(&dir, &wal, false).0, RecoveryStep::ReadCheckpoint(candidate));
    }

    #[test]
    fn the_backend_file_replaces_its_unusable_copy() {
        let wal = wal(11..=40, &[10], &[1]);
        let mut dir = CheckpointDir { backend: BackendStatus::Unread, ..dir(&[10]) };
        assert_eq!(choose(&dir, &wal, false).0, read(10));
        dir.image_results.insert(10, damaged_result());
        let start = CheckpointPosition { index: 10, term: 1 };
        assert_eq!(
            choose(&dir, &wal, false).0,
            RecoveryStep::ReadCheckpoint(Candidate { start, is_backend: true })
        );
        dir.backend_results.insert(10, Ok(()));
        assert_eq!(choose(&dir, &wal, false).0, RecoveryStep::UseCheckpoint(start));
    }
}
