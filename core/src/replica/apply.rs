//! Applies committed entries to the state machine and replies to the local clients that proposed them.
use super::{Replica, boot::copy_payload, proposals::Waiter, reads::ReadWaiter};
use crate::{
    Effect, Effects, MemberId, Moment, Note, Outcome, Reply, seeded,
    state::{AlarmChange, ApplyBudget, ApplyEvent, ApplyResult},
    store::tree::PREFETCH_BATCH,
    wal::LearnerLimit,
};
use alloc::{boxed::Box, format};
use detcd_proto::{
    Message as _,
    etcdserverpb::{
        AlarmMember, AlarmRequest, AlarmType, InternalRaftRequest, ResponseHeader, alarm_request::AlarmAction,
    },
    raftpb::{ConfChangeType, Entry},
};

// Not in `Limits`: an estimate, which is compared with a limit.
/// Bytes of entries to fetch from Raft per record left in the apply budget, so that few entries need to be put back.
const FETCH_BYTES_PER_BUDGET_RECORD: usize = 128;

impl Replica {
    /// Applies committed entries within the budget of one turn. Returns whether the record budget ran out.
    pub(super) fn apply_committed(&mut self, now: Moment, effects: &mut Effects) -> bool {
        // Under a memory limit, WAL replay must pause to compact and spill values, as the previous process did.
        let is_unbounded = seeded!(
            self.is_replaying && self.config.memory.is_none(),
            self.config.bugs,
            EntryAppliedInOneTurn = true
        );
        let mut budget = ApplyBudget::new(if is_unbounded {
            usize::MAX
        } else {
            self.config.limits.store.apply_slice_records
        });
        let mut bytes_left = self.config.max_apply_bytes;
        if let Some(entry) = self.paused_entry.take() {
            self.apply_slice(now, entry, &mut budget, effects);
        }
        while !self.is_halted && self.paused_entry.is_none() && budget.visits_left() > 0 && bytes_left > 0 {
            let entries = self.raft.take_committed(
                bytes_left.min(budget.visits_left().saturating_mul(FETCH_BYTES_PER_BUDGET_RECORD)),
            );
            if entries.is_empty() {
                break;
            }
            let mut entries = entries.into_iter();
            for nth in 0.. {
                if nth % PREFETCH_BATCH == 0 && entries.len() > 1 {
                    self.state.prefetch_keys(entries.as_slice());
                }
                let Some(mut entry) = entries.next() else { break };
                if self.is_replaying {
                    copy_payload(&mut entry);
                }
                bytes_left = bytes_left.saturating_sub(entry.data.as_ref().map_or(0, |data| data.len()));
                let index = entry.index;
                self.apply_slice(now, entry, &mut budget, effects);
                if self.is_halted {
                    break;
                }
                if (budget.visits_left() == 0 || self.paused_entry.is_some()) && entries.len() > 0 {
                    self.raft.put_back_after(index);
                    break;
                }
            }
        }
        let is_budget_spent = budget.visits_left() == 0 || self.paused_entry.is_some();
        self.has_apply_backlog = !self.is_halted && (is_budget_spent || bytes_left == 0);
        is_budget_spent
    }

    /// Starts or resumes applying `entry`. If the budget runs out first, stores it in `paused_entry`.
    fn apply_slice(&mut self, now: Moment, entry: Entry, budget: &mut ApplyBudget, effects: &mut Effects) {
        let is_next =
            seeded!(entry.index == self.applied + 1, self.config.bugs, PaginationLosesCommits = true);
        assert!(is_next, "entries are applied in order and each once");
        assert!(entry.term >= self.applied_term, "terms do not go back");
        let altered = seeded!(None, self.config.bugs, PutsAnotherValue = self.seeded_corrupt_put(&entry));
        let is_awaited = |id| self.proposals.has_waiter(id);
        let applied = self.state.apply_with_budget(
            altered.as_ref().unwrap_or(&entry),
            &mut self.changes,
            budget,
            &is_awaited,
        );
        let Some(applied) = applied else {
            self.paused_entry = Some(entry);
            return;
        };
        budget.spend(1);
        self.on_entry_applied(now, &entry, applied, effects);
        if let Some(feed) = self.entry_feed.as_mut().filter(|_| !self.is_halted) {
            feed.push(entry);
        }
    }

    /// For `SeededBug::PutsAnotherValue`: occasionally returns a put with a corrupted value, on one member only.
    fn seeded_corrupt_put(&self, entry: &Entry) -> Option<Entry> {
        if !entry.index.is_multiple_of(16) {
            return None;
        }
        let is_faulty_member =
            self.state.members.to_arc().last().is_some_and(|last| last.id == self.config.me.id);
        let mut request = InternalRaftRequest::decode(entry.data.clone()?).ok()?;
        let put = request.put.as_mut().filter(|_| is_faulty_member)?;
        put.value = [&put.value[..], b"?"].concat().into();
        Some(Entry { data: Some(request.encode_to_vec().into()), ..entry.clone() })
    }

    fn on_entry_applied(&mut self, now: Moment, entry: &Entry, applied: ApplyResult, effects: &mut Effects) {
        let ApplyResult { request_id, outcome, event } = applied;
        if let ApplyEvent::Unsupported(reason) = event {
            self.is_halted = true;
            let reason = format!("entry {} of the log cannot be carried out: {reason}", entry.index);
            return effects.push(Effect::Halt { why: reason });
        }
        assert!(entry.index <= self.raft.commit(), "applied before it was committed");
        self.applied = entry.index;
        if core::mem::replace(&mut self.applied_term, entry.term) < entry.term {
            self.proposals.requeue_lost(entry.term);
        }
        self.is_dirty = true;
        if let Some(ticket) = self.reconfig.changes.resolve(request_id) {
            self.handle_event(now, request_id, event, effects);
            return self.reply(ticket, outcome);
        }
        let waiter = self.proposals.resolve(request_id);
        let compaction_revision = match event {
            ApplyEvent::Compacted { bound, physical: true } => Some(bound),
            _ => None,
        };
        if matches!(waiter, Some(Waiter::LeaseExpiry { .. })) && outcome.is_ok() {
            self.state.tally_mut().leases_expired += 1;
        }
        self.handle_event(now, request_id, event, effects);
        match (waiter, compaction_revision) {
            (Some(Waiter::Client(ticket)), None) => {
                let outcome = self.with_header(outcome);
                self.reply(ticket, outcome);
            }
            (Some(Waiter::Client(ticket)), Some(bound)) => {
                let outcome = self.with_header(outcome);
                self.compaction_waiters.push((bound, ticket, outcome));
            }
            (Some(Waiter::Publish), _) => self.on_attributes_published(),
            (Some(Waiter::Compaction), _) => self.auto_compaction_ended(now, outcome),
            // Leadership may have changed meanwhile, so confirm it again before renewing the lease.
            (Some(Waiter::LeaseRenewal { ticket, lease }), _) => {
                self.read_as_leader(now, ReadWaiter::KeepAlive { ticket, lease });
            }
            (Some(Waiter::LeaseExpiry { lease }), _) => {
                if let Err(error) = outcome {
                    self.on_revocation_failed(now, lease, error);
                }
            }
            (Some(Waiter::Alarm | Waiter::LeaseCheckpoint) | None, _) => {}
        }
    }

    fn handle_event(&mut self, now: Moment, request: u64, event: ApplyEvent, effects: &mut Effects) {
        match event {
            ApplyEvent::None | ApplyEvent::Compacted { .. } | ApplyEvent::Unsupported(_) => {}
            ApplyEvent::TermStarted => {
                if self.raft.is_leader() && self.applied_term == self.raft.term() {
                    // Handle the leader change first, which discards the lease deadlines of an earlier term.
                    self.detect_leader_change(now);
                    // Promote leases only once per term: a rejected membership change also leaves a no-op entry, which
                    // must not extend them.
                    if self.lease_deadlines.is_none() {
                        self.promote_leases(now);
                    }
                }
                // The new leader has committed an entry of its term, so it can serve ReadIndex requests now.
                self.retry_read_round(now);
            }
            ApplyEvent::MembershipChanged(change) => {
                if change.r#type == i32::from(ConfChangeType::ConfChangeAddLearnerNode) {
                    let max = self.config.max_learners as u64;
                    self.wal_writes.record_learner_limit(LearnerLimit { upto: self.applied, max });
                }
                self.raft.apply_conf_change_v1(now, &change);
                self.announce_member_change(&change, effects);
                effects.push(self.peers_effect());
            }
            ApplyEvent::MemberPublished(id) => {
                // Not simulated: an unknown member; `publish_member` emits this event only for a known member.
                if let Some(member) = self.state.members.get(id) {
                    effects.note(Note::MemberApplied { member: id, name: member.name.clone() });
                }
            }
            ApplyEvent::ClusterVersion(version) => {
                self.checkpoints.storage_version.set_cluster_version(&version);
                effects.note(Note::ClusterVersion { version: version.as_str().into() });
            }
            ApplyEvent::Alarm(AlarmChange::Raised(AlarmMember { member_id, alarm })) => {
                self.on_alarm_raised(now);
                effects.note(Note::AlarmRaised { member: MemberId(member_id), alarm });
            }
            ApplyEvent::Alarm(AlarmChange::Cleared(AlarmMember { member_id, alarm })) => {
                effects.note(Note::AlarmCleared { member: MemberId(member_id), alarm });
            }
            ApplyEvent::LeaseGranted(id) => self.on_lease_granted(now, id),
            ApplyEvent::LeaseRevoked(id) => self.on_lease_revoked(id),
            // Auth tokens do not survive a restart, so ignore token changes during WAL replay.
            ApplyEvent::TokensChanged(_) if self.is_replaying => {}
            ApplyEvent::TokensChanged(change) => effects.push(Effect::Tokens(change)),
            ApplyEvent::LeasesCheckpointed(ids) => self.on_leases_checkpointed(request, &ids),
            ApplyEvent::OverQuota { granted_lease } => {
                if let Some(id) = granted_lease {
                    self.on_lease_granted(now, id);
                }
                self.raise_no_space(now);
            }
        }
    }

    /// Proposes a NOSPACE alarm for this member, unless it is already active. Returns whether a proposal was made.
    pub(super) fn raise_no_space(&mut self, now: Moment) -> bool {
        let alarm = AlarmMember { member_id: self.config.me.id.0, alarm: AlarmType::Nospace.into() };
        if self.state.alarms.has(&alarm) || self.is_replaying {
            return false;
        }
        let AlarmMember { member_id, alarm } = alarm;
        let alarm = Some(AlarmRequest { action: AlarmAction::Activate.into(), member_id, alarm });
        let request = Box::new(InternalRaftRequest { alarm, ..Default::default() });
        // If the proposal fails, the next request that exceeds the quota tries again.
        self.propose(now, Waiter::Alarm, request).is_ok()
    }

    /// Fills in the member-specific fields of the response header.
    fn with_header(&self, outcome: Outcome) -> Outcome {
        outcome.map(|mut reply| {
            if let Some(header) = header_of(&mut reply) {
                *header = self.config.header(header.revision, self.raft.term());
            }
            if self.legacy_pacer.is_some() { reply.complete() } else { reply }
        })
    }
}

fn header_of(reply: &mut Reply) -> Option<&mut ResponseHeader> {
    let header = match reply {
        Reply::Put(response) => &mut response.header,
        Reply::DeleteRange(response) => &mut response.header,
        Reply::Txn(response) => &mut response.header,
        Reply::Deferred(deferred) => return header_of(&mut deferred.reply),
        Reply::Compaction(response) => &mut response.header,
        Reply::LeaseGrant(response) => &mut response.header,
        Reply::LeaseRevoke(response) => &mut response.header,
        Reply::Alarm(response) => &mut response.header,
        // Not simulated: `KeepAlive` and `TimeToLive`; applying an entry yields neither response.
        Reply::KeepAlive(response) => &mut response.header,
        Reply::TimeToLive(response) => &mut response.header,
        Reply::AuthEnable(response) => &mut response.header,
        Reply::AuthDisable(response) => &mut response.header,
        Reply::AuthStatus(response) => &mut response.header,
        Reply::Authenticate(response) => &mut response.header,
        Reply::UserAdd(response) => &mut response.header,
        Reply::UserGet(response) => &mut response.header,
        Reply::UserList(response) => &mut response.header,
        Reply::UserDelete(response) => &mut response.header,
        Reply::UserChangePassword(response) => &mut response.header,
        Reply::UserGrantRole(response) => &mut response.header,
        Reply::UserRevokeRole(response) => &mut response.header,
        Reply::RoleAdd(response) => &mut response.header,
        Reply::RoleGet(response) => &mut response.header,
        Reply::RoleList(response) => &mut response.header,
        Reply::RoleDelete(response) => &mut response.header,
        Reply::RoleGrantPermission(response) => &mut response.header,
        Reply::RoleRevokePermission(response) => &mut response.header,
        Reply::Leases(_) | Reply::Members(_) | Reply::ReadPoint | Reply::Done => return None,
    };
    header.as_mut()
}
