//! Quota warnings, and clearing a NOSPACE alarm once there is free space again (`--auto-disarm-nospace`).
//!
//! `crate::state` enforces the quota: an entry that exceeds it raises the alarm, which blocks writes. Members can
//! differ in their quota and, because each compacts at its own pace, in their usage. The member named in an alarm
//! therefore proposes to clear it, and all members apply that at the same log index. The leader proposes on behalf of a
//! member that is down.
use super::{Replica, proposals::Waiter};
use crate::{MemberId, Moment, Note, quota, seeded};
use alloc::{boxed::Box, vec::Vec};
use detcd_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, InternalRaftRequest, alarm_request::AlarmAction,
};

/// Used space that causes a warning, in percent of the quota.
const WARNING_PERCENTS: [i64; 3] = [80, 90, 95];
// Not in `Limits` (2 constants): relative to a setting or a measurement.
/// Hysteresis: a quota warning is re-armed once usage falls this many percentage points below its threshold.
const WARNING_HYSTERESIS_PERCENT: i64 = 5;
/// How long space must stay available before NOSPACE is cleared, in election timeouts. The delay lets operators see the
/// alarm, and keeps a flapping alarm from filling the log.
const ALARM_CLEAR_ELECTION_TIMEOUTS: u64 = 5;

#[derive(Clone, Debug)]
pub struct QuotaMonitor {
    /// The number of quota warning thresholds that are currently crossed.
    thresholds_crossed: usize,
    /// The start of the delay before NOSPACE is cleared. Reset when space is short, an alarm is raised or cleared, or
    /// this member starts or becomes the leader.
    clear_delay_started_at: Moment,
    /// Whether this member was the leader at the last quota check.
    was_leader: bool,
    /// The used bytes at the last quota check, and the cached result of `quota::has_room` for them.
    last_usage: Option<(u64, bool)>,
}

impl QuotaMonitor {
    pub fn new(now: Moment) -> QuotaMonitor {
        QuotaMonitor {
            thresholds_crossed: 0,
            clear_delay_started_at: now,
            was_leader: false,
            last_usage: None,
        }
    }
}

impl Replica {
    pub(super) fn check_space(&mut self, now: Moment) {
        let used = self.state.store.keyspace().bytes_total();
        let has_room = match self.quota_monitor.last_usage {
            Some((last_usage, has_room)) if last_usage == used => has_room,
            _ => {
                let has_room = quota::has_room(used, self.config.quota_backend_bytes);
                self.quota_monitor.last_usage = Some((used, has_room));
                self.warn_if_near_quota(used);
                has_room
            }
        };
        let is_leader = self.raft.is_leader();
        // A new leader restarts the delay: it has not heard from its peers yet, and must not assume they are down.
        if !has_room || !self.has_room_to_grow() || is_leader && !self.quota_monitor.was_leader {
            self.quota_monitor.clear_delay_started_at = now;
        }
        self.quota_monitor.was_leader = is_leader;
        if self.alarm_clear_due().is_some_and(|due| due <= now) {
            self.clear_alarms(now);
        }
    }

    /// Warns once when usage crosses a threshold in `WARNING_PERCENTS`.
    fn warn_if_near_quota(&mut self, used: u64) {
        let quota = self.config.quota_backend_bytes;
        let percent = quota::used_percent(used, quota);
        let thresholds_crossed = &mut self.quota_monitor.thresholds_crossed;
        while let Some(next) = WARNING_PERCENTS.get(*thresholds_crossed).filter(|next| percent >= **next) {
            *thresholds_crossed += 1;
            if WARNING_PERCENTS.get(*thresholds_crossed).is_none_or(|next| percent < *next) {
                let (used, quota) = (quota::image_bytes(used), quota::effective_bytes(quota));
                self.notes.push(Note::SpaceLow { used, quota, percent: *next });
            }
        }
        while thresholds_crossed
            .checked_sub(1)
            .and_then(|last| WARNING_PERCENTS.get(last))
            .is_some_and(|last| percent < last - WARNING_HYSTERESIS_PERCENT)
        {
            *thresholds_crossed -= 1;
        }
    }

    /// When this member may clear an alarm, if there is one for it to clear.
    pub(super) fn alarm_clear_due(&self) -> Option<Moment> {
        let used = self.state.store.keyspace().bytes_total();
        let can_clear = self.config.auto_disarm
            && self.state.alarms.has_type(AlarmType::Nospace)
            && quota::has_room(used, self.config.quota_backend_bytes)
            && self.has_room_to_grow()
            && self.clearable_alarms().next().is_some();
        can_clear.then(|| {
            self.quota_monitor.clear_delay_started_at
                + self.config.election_timeout.times(ALARM_CLEAR_ELECTION_TIMEOUTS)
        })
    }

    /// The NOSPACE alarms that this member may clear: its own and, as the leader, the alarms of inactive peers.
    fn clearable_alarms(&self) -> impl Iterator<Item = AlarmMember> {
        let is_leader = seeded!(self.raft.is_leader(), self.config.bugs, AlarmOfTheDead = false);
        let nospace = i32::from(AlarmType::Nospace);
        self.state.alarms.iter().filter(move |alarm| alarm.alarm == nospace).copied().filter(move |alarm| {
            let member = MemberId(alarm.member_id);
            member == self.config.me.id || is_leader && !self.raft.is_peer_active(member)
        })
    }

    fn clear_alarms(&mut self, now: Moment) {
        // Restart the delay, so that a failed proposal is retried later.
        self.quota_monitor.clear_delay_started_at = now;
        let alarms: Vec<AlarmMember> = self.clearable_alarms().collect();
        for AlarmMember { member_id, alarm } in alarms {
            let alarm = AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
            seeded!(
                (),
                self.config.bugs,
                AlarmClearedAlone = {
                    self.state.alarms.apply(&alarm);
                    continue;
                }
            );
            let request = Box::new(InternalRaftRequest { alarm: Some(alarm), ..Default::default() });
            self.propose(now, Waiter::Alarm, request).ok();
        }
    }

    pub(super) fn on_alarm_raised(&mut self, now: Moment) {
        self.quota_monitor.clear_delay_started_at = now;
    }
}

crate::saved::saved!(struct QuotaMonitor { thresholds_crossed, clear_delay_started_at, was_leader, last_usage });
