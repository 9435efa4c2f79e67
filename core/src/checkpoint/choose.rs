//! Chooses what a member recovers from: the newest usable checkpoint, the whole WAL, or a snapshot from the leader.
//!
//! [`choose`] does no I/O. The caller reads the requested checkpoint, records the result in [`CheckpointDir`], and
//! calls it again.
use super::{members_in_log, voters_in_log};
use crate::{
    MemberId,
    wal::{Damage, Replayed, Start},
};
use alloc::{
    collections::BTreeMap,
    string::{String, ToString as _},
    vec::Vec,
};

/// The contents of the checkpoint directory, as far as they have been read.
#[derive(Clone, Debug, Default)]
pub struct Folder {
    /// Maps the index of each checkpoint that has a file in the directory to whether its image file exists.
    pub images: BTreeMap<u64, bool>,
    pub backend: Backend,
    /// The outcome for each checkpoint that was read, by index.
    pub read: BTreeMap<u64, Result<(), ReadError>>,
    /// The outcome of each attempt to read a checkpoint from the `db` file, by index.
    pub read_from_backend: BTreeMap<u64, Result<(), ReadError>>,
}

/// The status of the `db` file, which holds a restored snapshot or the state that etcd left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Backend {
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
    pub start: Start,
    /// Whether the checkpoint's image is the file `db`.
    pub is_backend: bool,
}

#[derive(Debug, PartialEq)]
pub enum Choice {
    /// Read this checkpoint, then call [`choose`] again.
    Read(Candidate),
    /// Read the consistent index of `db`, then call [`choose`] again.
    ReadBackend,
    /// Start from this checkpoint, which has been read.
    Checkpoint(Start),
    /// Replay the WAL from its first entry.
    Log,
    /// The state cannot be recovered locally because of this damage: get a snapshot from the leader.
    Leader(Damage),
    /// Refuse to start: neither a checkpoint nor the WAL can recover the state, and no peer can be relied on for it.
    Nothing(Damage),
    /// Refuse to start: the member committed up to `commit`, but a checkpoint is unreadable and the remaining files end
    /// at `recoverable_index`. Starting would lose acknowledged entries.
    Short { reached: u64, commit: u64 },
}

/// Returns the next recovery step, and the rejected checkpoints, newest first, each with a reason.
///
/// A checkpoint is valid only if the WAL has a mark (a snapshot record) for it. With `forces_new_cluster` the member
/// continues alone, so no leader can send it a snapshot.
pub fn choose(folder: &Folder, log: &Replayed, is_forced: bool) -> (Choice, Vec<(Candidate, String)>) {
    let mut rejected = Vec::new();
    let (mut chosen, mut is_unreadable) = (None, false);
    for candidate in candidates(folder, log) {
        let read = if candidate.is_backend { &folder.read_from_backend } else { &folder.read };
        let why = match (log.check(candidate.start), read.get(&candidate.start.index)) {
            (Err(damage), _) => damage.to_string(),
            (Ok(()), None) => return (Choice::Read(candidate), rejected),
            (Ok(()), Some(Ok(()))) => {
                chosen = Some(candidate.start);
                break;
            }
            (Ok(()), Some(Err(ReadError::Damaged(why)))) => why.clone(),
            (Ok(()), Some(Err(ReadError::Disk(why)))) => {
                is_unreadable = true;
                why.clone()
            }
        };
        rejected.push((candidate, why));
    }
    let reached = chosen.map_or(0, |start| start.index).max(log.last_index());
    let commit = log.hard_state.commit;
    let choice = match chosen {
        _ if is_unreadable && reached < commit => Choice::Short { reached, commit },
        Some(start) => Choice::Checkpoint(start),
        None => match log.check(Start::default()) {
            Ok(()) => Choice::Log,
            Err(damage) if is_unreadable || is_forced => Choice::Nothing(damage),
            Err(damage) => without_state(folder, log, damage),
        },
    };
    (choice, rejected)
}

fn without_state(folder: &Folder, log: &Replayed, damage: Damage) -> Choice {
    let me = MemberId(log.metadata.node_id);
    if voters_in_log(log).iter().all(|member| *member == me) {
        return Choice::Nothing(damage);
    }
    match folder.backend {
        Backend::Empty => Choice::Leader(damage),
        Backend::Unread => Choice::ReadBackend,
        // `db` is only the member's initial state, and a later checkpoint superseded it.
        Backend::Read(Some(index)) if log.starts().any(|start| start.index > index) => Choice::Leader(damage),
        // etcd may have written `db` after our last checkpoint, so it must not be discarded.
        Backend::Read(_) => Choice::Nothing(damage),
    }
}

/// Detects a lost WAL tail in a single-member cluster: returns the index of a checkpoint beyond the WAL's last entry.
pub fn lost_tail(folder: &Folder, log: &Replayed) -> Option<u64> {
    let (index, _) = folder.images.last_key_value().filter(|(index, _)| **index > log.last_index())?;
    let is_own = members_in_log(log) == [MemberId(log.metadata.node_id)];
    (is_own && log.starts().all(|start| start.index != *index)).then_some(*index)
}

/// The checkpoints that have both a snapshot record in the WAL and files in the directory, newest first.
fn candidates(folder: &Folder, log: &Replayed) -> impl Iterator<Item = Candidate> {
    let starts: BTreeMap<u64, Start> =
        log.starts().filter(|start| start.index > 0).map(|start| (start.index, start)).collect();
    let has_backend = folder.backend != Backend::Empty;
    // A member's initial state, restored or imported, is in `db` and has no `.snap` file.
    let first = starts.keys().next().copied().filter(|_| has_backend);
    starts.into_values().rev().flat_map(move |start| {
        let has_image = folder.images.get(&start.index).copied();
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
    use crate::wal::Tail;
    use alloc::vec;
    use detcd_proto::{
        etcdserverpb::Metadata,
        raftpb::{ConfState, Entry, HardState},
        walpb,
    };

    const ME: u64 = 1;

    /// A fully committed WAL of term 1 with the given entries, and snapshot records at the indexes in `marks`.
    fn log(entries: core::ops::RangeInclusive<u64>, marks: &[u64], voters: &[u64]) -> Replayed {
        let conf_state = ConfState { voters: voters.to_vec(), ..ConfState::default() };
        let mark = |index: &u64| walpb::Snapshot {
            index: *index,
            term: u64::from(*index > 0),
            conf_state: Some(conf_state.clone()),
        };
        let commit = marks.iter().copied().chain(entries.clone()).max().unwrap_or_default();
        Replayed {
            metadata: Metadata { node_id: ME, cluster_id: 9 },
            hard_state: HardState { term: 1, vote: 0, commit },
            entries: entries.map(|index| Entry { term: 1, index, ..Entry::default() }).collect(),
            gap: None,
            forgotten: 0,
            snapshots: marks.iter().map(mark).collect(),
            restored: None,
            learner_limits: Vec::new(),
            tail: Tail::default(),
        }
    }

    fn folder(images: &[u64]) -> Folder {
        Folder { images: images.iter().map(|index| (*index, true)).collect(), ..Folder::default() }
    }

    fn read(index: u64) -> Choice {
        Choice::Read(Candidate { start: Start { index, term: 1 }, is_backend: false })
    }

    fn damaged() -> Result<(), ReadError> {
        Err(ReadError::Damaged("flipped".to_string()))
    }

    #[test]
    fn the_newest_checkpoint_with_a_mark_is_read_first_and_then_the_one_before() {
        let log = log(11..=40, &[10, 20, 30], &[1, 2, 3]);
        let mut folder = folder(&[10, 20, 35]);
        assert_eq!(choose(&folder, &log, false), (read(20), vec![]));
        folder.read.insert(20, damaged());
        let (choice, rejected) = choose(&folder, &log, false);
        assert_eq!((choice, rejected.len()), (read(10), 1));
        folder.read.insert(10, Ok(()));
        assert_eq!(choose(&folder, &log, false).0, Choice::Checkpoint(Start { index: 10, term: 1 }));
    }

    #[test]
    fn a_whole_log_replaces_damaged_checkpoints() {
        let log = log(1..=40, &[0, 20], &[1]);
        let mut folder = folder(&[20]);
        folder.read.insert(20, damaged());
        assert_eq!(choose(&folder, &log, false).0, Choice::Log);
    }

    #[test]
    fn without_checkpoint_and_whole_log_only_another_voter_has_the_state() {
        let folder = folder(&[]);
        let choice = |voters: &[u64], is_forced| choose(&folder, &log(21..=40, &[20], voters), is_forced).0;
        assert!(matches!(choice(&[1, 2, 3], false), Choice::Leader(_)));
        assert!(matches!(choice(&[1, 2, 3], true), Choice::Nothing(_)), "it is to go on alone");
        assert!(matches!(choice(&[1], false), Choice::Nothing(_)), "it is alone");
    }

    #[test]
    fn an_unreadable_checkpoint_is_never_given_up() {
        let unreadable = || Err(ReadError::Disk("input/output error".to_string()));
        let mut folder = folder(&[20]);
        folder.read.insert(20, unreadable());
        let behind = log(21..=40, &[20], &[1, 2, 3]);
        assert!(matches!(choose(&folder, &behind, false).0, Choice::Nothing(_)));
        // A WAL that was reset after the checkpoint has none of the committed entries.
        let mut empty = behind;
        empty.entries.clear();
        assert_eq!(choose(&folder, &empty, false).0, Choice::Short { reached: 0, commit: 40 });
    }

    #[test]
    fn a_backend_file_is_given_up_only_if_a_later_checkpoint_held_more() {
        let log = log(31..=40, &[10, 30], &[1, 2, 3]);
        let mut folder = Folder { backend: Backend::Unread, ..folder(&[]) };
        // There is a gap between `db` and the WAL's first entry, so `db` is rejected.
        let (choice, rejected) = choose(&folder, &log, false);
        assert_eq!((choice, rejected.len()), (Choice::ReadBackend, 1));
        for (held, is_given_up) in [(Some(10), true), (Some(30), false), (None, false)] {
            folder.backend = Backend::Read(held);
            let choice = choose(&folder, &log, false).0;
            assert_eq!(matches!(choice, Choice::Leader(_)), is_given_up, "{held:?}");
        }
    }

    #[test]
    fn a_checkpoint_behind_the_end_of_the_log_of_a_lone_member_shows_a_lost_tail() {
        let tail = |index, voters: &[u64]| lost_tail(&folder(&[index]), &log(1..=40, &[0, 20], voters));
        assert_eq!([tail(50, &[1]), tail(40, &[1]), tail(50, &[1, 2])], [Some(50), None, None]);
    }

    #[test]
    fn the_first_mark_may_stand_for_the_backend_file() {
        let log = log(11..=40, &[10], &[1]);
        let folder = Folder { backend: Backend::Unread, ..folder(&[]) };
        let candidate = Candidate { start: Start { index: 10, term: 1 }, is_backend: true };
        assert_eq!(choose(&folder, &log, false).0, Choice::Read(candidate));
    }

    #[test]
    fn the_backend_file_replaces_its_unusable_copy() {
        let log = log(11..=40, &[10], &[1]);
        let mut folder = Folder { backend: Backend::Unread, ..folder(&[10]) };
        assert_eq!(choose(&folder, &log, false).0, read(10));
        folder.read.insert(10, damaged());
        let start = Start { index: 10, term: 1 };
        assert_eq!(choose(&folder, &log, false).0, Choice::Read(Candidate { start, is_backend: true }));
        folder.read_from_backend.insert(10, Ok(()));
        assert_eq!(choose(&folder, &log, false).0, Choice::Checkpoint(start));
    }
}
