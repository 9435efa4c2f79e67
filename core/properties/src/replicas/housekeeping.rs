//! The oracle for a member's own proposals: lease expiries and checkpoints, automatic compactions, alarms, attributes.
use super::machine::{Machine, Oracle, Turn, request_of};
use detcd_core::{Moment, Note, Reply, Retention, Span};
use detcd_proto::etcdserverpb::alarm_request::AlarmAction;
use detcd_testkit::property::{Checked, same};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Housekeeping {
    /// When each lease must be revoked, and first be checkpointed. `None` unless this member counts leases down.
    leases: Option<BTreeMap<i64, (Moment, Option<Moment>)>>,
    compacting_since: Option<Moment>,
    compacted_at: Moment,
    alarms: BTreeSet<u64>,
    alarm_raised_at: Moment,
}

impl Oracle for Housekeeping {
    fn check(&mut self, turn: &Turn<'_>, machine: &Machine) -> Checked {
        let (now, config) = (turn.now, machine.replica.config());
        for note in &turn.out.notes {
            match note {
                Note::CompactionStarted { revision, retention } => {
                    let is_early =
                        matches!(retention, Retention::Period(period) if now - self.compacted_at < *period);
                    let is_needed = *revision > turn.before.update.view.keyspace.compact_revision()
                        && (turn.before.leads() || machine.state.leads());
                    ensure!(
                        self.compacting_since.replace(now).is_none() && is_needed && !is_early,
                        "needless: {note}"
                    );
                }
                Note::CompactionCompleted { .. } => (self.compacting_since, self.compacted_at) = (None, now),
                Note::CompactionFailed { .. } => self.compacting_since = None,
                Note::AlarmRaised { member, .. } => {
                    self.alarms.insert(member.0);
                    self.alarm_raised_at = now;
                }
                Note::AlarmCleared { member, .. } => self.alarms.retain(|id| *id != member.0),
                _ => {}
            }
        }
        ensure!(
            self.compacting_since.is_none_or(|since| now - since < config.request_timeout()),
            "an automatic compaction never ends"
        );
        if let Some(update) = turn.out.published {
            let alarms = BTreeSet::from_iter(update.view.alarms.iter().map(|alarm| alarm.member_id));
            ensure!(update.is_from_snapshot || self.alarms == alarms, "a change of the alarms is not logged");
            self.alarms = alarms;
        }
        let clears_alarm = turn
            .requests
            .iter()
            .flat_map(|request| &request.alarm)
            .any(|alarm| alarm.action == AlarmAction::Deactivate as i32);
        // With peers, the request may be a forwarded one.
        ensure!(
            !clears_alarm
                || machine.state.update.view.members.len() > 1
                || now - self.alarm_raised_at >= config.election_timeout,
            "an alarm is cleared immediately"
        );
        let is_overdue = turn
            .calm_since
            .is_some_and(|calm| now - calm > config.request_timeout() + config.election_timeout.times(2));
        ensure!(
            !is_overdue || machine.state.update.raft_status.is_published,
            "the member does not begin to serve"
        );
        self.check_leases(turn, machine)
    }
}

impl Housekeeping {
    fn check_leases(&mut self, turn: &Turn<'_>, machine: &Machine) -> Checked {
        let (now, config, update) = (turn.now, machine.replica.config(), &machine.state.update);
        if !machine.state.leads() || update.log_position.term != update.raft_status.term {
            self.leases = None;
            return Ok(());
        }
        let (table, is_new_leader) = (&update.view.leases, self.leases.is_none());
        let (leases, after) = (self.leases.get_or_insert_default(), |ttl: i64| now + Span::secs(ttl as u64));
        let renewed = |ttl| (after(ttl), Some(now + config.lease_checkpoint_interval));
        if turn.out.published.is_some() {
            leases.retain(|id, _| table.exists(*id));
            for (id, lease) in table.iter() {
                leases.entry(*id).or_insert(if is_new_leader {
                    (after(lease.ttl_left()) + config.election_timeout, None)
                } else {
                    renewed(lease.ttl)
                });
            }
        }
        for note in &turn.out.notes {
            let (lease, retry) = match note {
                Note::LeaseExpired { lease } => {
                    let mut revocations = turn.requests.iter().flat_map(|request| &request.lease_revoke);
                    ensure!(
                        revocations.any(|revocation| revocation.id == *lease),
                        "the revocation of lease {lease} is lost"
                    );
                    (lease, config.request_timeout())
                }
                Note::LeaseNotRevoked { lease, .. } => (lease, config.limits.leases.revoke_retry),
                _ => continue,
            };
            leases.entry(*lease).and_modify(|timers| *timers = (now + retry, None));
        }
        for (_, outcome) in &turn.out.replies {
            if let Ok(Reply::KeepAlive(renewal)) = outcome
                && renewal.ttl > 0
            {
                leases.insert(renewal.id, renewed(renewal.ttl));
                // The next leader would count down from a checkpoint that outlives the renewal.
                let unapplied =
                    machine.replica.entries().filter(|entry| entry.index > update.raft_status.applied);
                let checkpoints = unapplied
                    .filter_map(|entry| request_of(entry)?.lease_checkpoint)
                    .flat_map(|request| request.checkpoints);
                let last = checkpoints
                    .filter(|lease| lease.id == renewal.id)
                    .map(|lease| lease.remaining_ttl)
                    .next_back();
                same(
                    "the checkpointed TTL of a renewed lease",
                    last.or(table.get(renewal.id).map(|lease| lease.remaining_ttl)),
                    Some(0),
                )?;
            }
        }
        for (id, (revoke_at, checkpoint_at)) in leases {
            ensure!(now < *revoke_at, "lease {id} is not revoked");
            if checkpoint_at.take_if(|at| *at <= now).is_some() && !machine.may_drop(turn, 100) {
                let mut checkpoints = turn
                    .requests
                    .iter()
                    .flat_map(|request| &request.lease_checkpoint)
                    .flat_map(|request| &request.checkpoints);
                ensure!(checkpoints.any(|lease| lease.id == *id), "lease {id} is not checkpointed");
            }
        }
        Ok(())
    }
}
