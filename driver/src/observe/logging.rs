//! Logs the core's `Note` events, and updates the metrics that derive from them.
use crate::{Level, Runtime, observe::meters::Meters};
use detcd_core::{Line, MemberId, Note, RaftStatus, Span, View, version::SERVER_VERSION};

pub fn log_note<R: Runtime>(rt: &R, meters: &Meters, note: &Note) {
    if let Note::LeaderChanged { leader: Some(_), .. } = note {
        meters.leader_changes.add(1);
        meters.leader_since_ns.set(rt.wall_nanos());
    }
    if let Note::AlarmRaised { member, alarm } | Note::AlarmCleared { member, alarm } = note {
        meters.alarms.record((*member, *alarm));
    }
    if let Note::ClusterVersion { version } = note {
        meters.cluster_versions.record(version.clone());
    }
    rt.log(log_level(note), note.line());
}

/// Logs a new leader with the exact message of etcd's Raft library, because scripts wait for it.
pub fn announce_leader<R: Runtime>(rt: &R, me: MemberId, leader: MemberId, term: u64) {
    if leader == me {
        rt.announce(Line::formatted(format_args!("{me} became leader at term {term}")));
    }
    rt.announce(Line::formatted(format_args!("raft.node: {me} elected leader {leader} at term {term}")));
}

/// Like [`announce_leader`], for the end of a leadership.
pub fn announce_former_leader<R: Runtime>(rt: &R, me: MemberId, before: Option<MemberId>, now: &RaftStatus) {
    let Some(old) = before.filter(|_| before != now.leader) else { return };
    let change = now
        .leader
        .map_or_else(|| format!("lost leader {old}"), |new| format!("changed leader from {old} to {new}"));
    rt.announce(Line::formatted(format_args!("raft.node: {me} {change} at term {}", now.term)));
}

/// Logs a cluster version change with etcd's exact messages, because scripts wait for them. `view` is the state before
/// the change.
pub fn announce_version<R: Runtime>(rt: &R, version: &str, view: &View) {
    match &view.cluster_version {
        Some(from) => {
            rt.announce(Line::new("updated cluster version").with("from", &from[..]).with("to", version));
        }
        None => rt.announce(Line::new("set initial cluster version").with("cluster-version", version)),
    }
    if view.downgrade.as_ref().is_some_and(|target| *target.as_str() == *version) {
        let line = Line::new("The server is ready to downgrade");
        rt.announce(line.with("target-version", version).with("server-version", SERVER_VERSION.to_string()));
    }
}

/// Logs a slow apply with etcd's message.
pub fn warn_of_slow_apply<R: Runtime>(rt: &R, took: Span, expected: Span) {
    let line = Line::new("apply request took too long");
    rt.log(
        Level::Warn,
        line.with("took", format_millis(took)).with("expected-duration", format_millis(expected)),
    );
}

/// Logs a slow fsync of the WAL with etcd's message and threshold.
pub fn warn_if_slow_fsync<R: Runtime>(rt: &R, took: Span) {
    if took > Span::secs(1) {
        rt.log(
            Level::Warn,
            Line::new("slow fdatasync").with("took", format_millis(took)).with("expected-duration", "1s"),
        );
    }
}

/// Statistics of the previous turn, used to explain a late heartbeat.
#[derive(Clone, Copy, Debug, Default)]
pub struct TurnStats {
    pub took: Span,
    pub inputs: usize,
    /// The number of entries that the turn finished applying.
    pub applied_entries: u64,
    pub is_mid_entry: bool,
    pub compaction_visits: usize,
    pub relocated_records: usize,
}

/// The late-heartbeat warning: etcd's message, which alerts match on, plus the real cause. The WAL has a dedicated
/// thread, so a slow disk is never the cause.
pub fn late_heartbeat_warning(interval: Span, late: Span, last_turn: &TurnStats) -> Line {
    let line = Line::new(
        "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk",
    )
    .with("heartbeat-interval", format_millis(interval))
    .with("expected-duration", format_millis(interval.times(2)))
    .with("exceeded-duration", format_millis(Span(late.0 - interval.0)));
    if last_turn.took.times(2) < late {
        let cause = "the consensus thread did not run: CPU starvation or throttling, swapping, a paused process, \
                     or a flood on the peer port";
        return line.with("cause", cause);
    }
    line.with("cause", "the previous turn of the consensus thread was slow")
        .with("turn-took", format_millis(last_turn.took))
        .with("turn-inputs", last_turn.inputs as u64)
        .with("turn-applied-entries", last_turn.applied_entries)
        .with("turn-in-large-entry", last_turn.is_mid_entry)
        .with("turn-compaction-records", last_turn.compaction_visits as u64)
        .with("turn-relocation-records", last_turn.relocated_records as u64)
}

fn format_millis(span: Span) -> String {
    format!("{}ms", span.as_millis())
}

fn log_level(note: &Note) -> Level {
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
        | Note::LeaderGone { .. }
        | Note::Expelled { .. }
        | Note::DiskStuck { .. }
        | Note::TransferAborted { .. }
        | Note::AlarmRaised { .. }
        | Note::AlarmCleared { .. }
        | Note::SpaceLow { .. }
        | Note::CompactionFailed { .. }
        | Note::LeaseNotRevoked { .. }
        | Note::SnapshotNeeded { .. }
        | Note::MessageRefused { .. } => Level::Warn,
        Note::LogTailLost { .. } => Level::Error,
        Note::LogCompacted { .. } | Note::LeaseExpired { .. } => Level::Debug,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_heartbeat_names_the_slow_turn_or_the_starved_thread() {
        let line = |took| {
            let last_turn =
                TurnStats { took: Span::millis(took), relocated_records: 77, ..TurnStats::default() };
            late_heartbeat_warning(Span::millis(100), Span::millis(500), &last_turn).to_string()
        };
        assert!(line(450).contains("previous turn") && line(450).contains("450ms"), "{}", line(450));
        assert!(line(450).contains("turn-relocation-records=77"), "{}", line(450));
        assert!(line(1).contains("did not run") && !line(1).contains("turn-took"), "{}", line(1));
    }
}
