//! Logs the notes of the core and counts some of them.
use crate::{Level, Runtime, meters::Meters};
use detcd_core::{Line, MemberId, Note, Span, View, version::SERVER};

pub fn log_note<R: Runtime>(rt: &R, meters: &Meters, note: &Note) {
    if let Note::LeaderChanged { leader: Some(_), .. } = note {
        meters.leader_changes.add(1);
        meters.leader_since.set(rt.wall_nanos());
    }
    if let Note::AlarmRaised { member, alarm } | Note::AlarmCleared { member, alarm } = note {
        meters.alarms.note((*member, *alarm));
    }
    if let Note::ClusterVersion { version } = note {
        meters.cluster_versions.note(version.clone());
    }
    rt.log(level(note), note.line());
}

/// Logs a new leader in the words of etcd's Raft library, which scripts wait for.
pub fn announce_leader<R: Runtime>(rt: &R, me: MemberId, leader: MemberId, term: u64) {
    rt.announce(Line::formatted(format_args!("raft.node: {me} elected leader {leader} at term {term}")));
}

/// Logs a change of the cluster version in etcd's words, which scripts wait for. `view` is the state before the
/// change.
pub fn announce_version<R: Runtime>(rt: &R, version: &str, view: &View) {
    match &view.cluster_version {
        Some(from) => {
            rt.announce(Line::new("updated cluster version").with("from", &from[..]).with("to", version));
        }
        None => rt.announce(Line::new("set initial cluster version").with("cluster-version", version)),
    }
    if view.downgrade.as_ref().is_some_and(|target| *target.as_str() == *version) {
        let line = Line::new("The server is ready to downgrade");
        rt.announce(line.with("target-version", version).with("server-version", SERVER.to_string()));
    }
}

/// Logs a slow apply in etcd's words.
pub fn warn_of_slow_apply<R: Runtime>(rt: &R, took: Span, expected: Span) {
    let millis = |span: Span| format!("{}ms", span.as_millis());
    let line = Line::new("apply request took too long");
    rt.log(Level::Warn, line.with("took", millis(took)).with("expected-duration", millis(expected)));
}

fn level(note: &Note) -> Level {
    match note {
        Note::Booted { .. }
        | Note::BecameFollower { .. }
        | Note::BecamePreCandidate { .. }
        | Note::BecameCandidate { .. }
        | Note::BecameLeader { .. }
        | Note::LeaderChanged { .. }
        | Note::CheckpointTaken { .. }
        | Note::CheckpointSaved { .. }
        | Note::TransferStarted { .. }
        | Note::MembershipChanged { .. }
        | Note::MemberApplied { .. }
        | Note::MemberAdded(_)
        | Note::MemberRemoved(_)
        | Note::MemberUpdated(_)
        | Note::MemberPromoted(_)
        | Note::LogTailFound { .. }
        | Note::SnapshotSending { .. }
        | Note::SnapshotApplying { .. }
        | Note::SnapshotApplied { .. }
        | Note::SnapshotRestored { .. }
        | Note::CompactionStarted { .. }
        | Note::CompactionCompleted { .. }
        | Note::ClusterVersion { .. } => Level::Info,
        Note::QuorumLost { .. }
        | Note::Expelled { .. }
        | Note::DiskStuck { .. }
        | Note::TransferAborted { .. }
        | Note::AlarmRaised { .. }
        | Note::AlarmCleared { .. }
        | Note::SpaceLow { .. }
        | Note::IndexFull { .. }
        | Note::CompactionFailed { .. }
        | Note::LeaseNotRevoked { .. }
        | Note::SnapshotNeeded { .. }
        | Note::MessageRefused { .. } => Level::Warn,
        Note::LogTailLost { .. } => Level::Error,
        Note::LogCompacted { .. } | Note::LeaseExpired { .. } => Level::Debug,
    }
}
