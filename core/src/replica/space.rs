//! Quota warnings, and clearing a NOSPACE alarm once there is free space again (`--auto-disarm-nospace`).
//!
//! `crate::state` enforces the quota: an entry that exceeds it raises the alarm, which blocks writes. Members can
//! differ in their quota and, because each compacts at its own pace, in their usage. The member named in an alarm
//! therefore proposes to clear it, and all members apply that at the same log index. The leader proposes on behalf of a
//! member that is down.
use super::{Replica, proposals::Waiter};
use crate::{MemberId, Moment, Note, SeededBug, quota};
use alloc::{boxed::Box, vec::Vec};
use detcd_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, InternalRaftRequest, alarm_request::AlarmAction,
};

/// Used space that causes a warning, in percent of the quota.
const WARNINGS: [i64; 3] = [80, 90, 95];
/// Hysteresis: a quota warning is re-armed once usage falls this many percentage points below its threshold.
const FORGIVEN: i64 = 5;
/// How long space must stay available before NOSPACE is cleared, in election timeouts. The delay lets operators see the
/// alarm, and keeps a flapping alarm from filling the log.
const CALM_TIMEOUTS: u64 = 5;

#[derive(Clone, Debug)]
pub struct Space {
    /// The number of quota warning thresholds that are currently crossed.
    warned: usize,
    /// The start of the delay before NOSPACE is cleared. Reset when space is short, an alarm is raised or cleared, or
    /// this member starts or becomes the leader.
    tight: Moment,
    /// Whether this member was the leader at the last quota check.
    led: bool,
    /// The used bytes at the last quota check, and the cached result of `quota::has_room` for them.
    measured: Option<(u64, bool)>,
}

impl Space {
    pub fn new(now: Moment) -> Space {
        Space { warned: 0, tight: now, led: false, measured: None }
    }
}

impl Replica {
    pub(super) fn check_space(&mut self, now: Moment) {
        let used = self.state.store.keyspace().bytes_total();
        let has_room = match self.space.measured {
            Some((measured, has_room)) if measured == used => has_room,
            _ => {
                let has_room = quota::has_room(used, self.config.quota_backend_bytes);
                self.space.measured = Some((used, has_room));
                self.warn_of_space(used);
                has_room
            }
        };
        let leads = self.raft.is_leader();
        // A new leader restarts the delay: it has not heard from its peers yet, and must not assume they are down.
        if !has_room || !self.has_room_to_grow() || leads && !self.space.led {
            self.space.tight = now;
        }
        self.space.led = leads;
        if self.alarm_clear_due().is_some_and(|due| due <= now) {
            self.clear_alarms(now);
        }
    }

    /// Warns once when usage crosses a threshold in `WARNING_PERCENTS`.
    fn warn_of_space(&mut self, used: u64) {
        let quota = self.config.quota_backend_bytes;
        let percent = quota::percent(used, quota);
        let warned = &mut self.space.warned;
        while let Some(next) = WARNINGS.get(*warned).filter(|next| percent >= **next) {
            *warned += 1;
            if WARNINGS.get(*warned).is_none_or(|next| percent < *next) {
                let (used, quota) = (quota::image_bytes(used), quota::effective(quota));
                self.notes.push(Note::SpaceLow { used, quota, percent: *next });
            }
        }
        while warned
            .checked_sub(1)
            .and_then(|last| WARNINGS.get(last))
            .is_some_and(|last| percent < last - FORGIVEN)
        {
            *warned -= 1;
        }
    }

    /// When this member may clear an alarm, if there is one for it to clear.
    pub(super) fn alarm_clear_due(&self) -> Option<Moment> {
        let used = self.state.store.keyspace().bytes_total();
        let may = self.config.auto_disarm
            && self.state.alarms.any(AlarmType::Nospace)
            && quota::has_room(used, self.config.quota_backend_bytes)
            && self.has_room_to_grow()
            && self.own_alarms().next().is_some();
        may.then(|| self.space.tight + self.config.election_timeout.times(CALM_TIMEOUTS))
    }

    /// The NOSPACE alarms that this member may clear: its own and, as the leader, the alarms of inactive peers.
    fn own_alarms(&self) -> impl Iterator<Item = AlarmMember> {
        let leads = self.raft.is_leader() && !self.config.bugs.has(SeededBug::AlarmOfTheDead);
        let nospace = i32::from(AlarmType::Nospace);
        self.state.alarms.iter().filter(move |alarm| alarm.alarm == nospace).copied().filter(move |alarm| {
            let member = MemberId(alarm.member_id);
            member == self.config.me.id || leads && !self.raft.hears(member)
        })
    }

    fn clear_alarms(&mut self, now: Moment) {
        // Restart the delay, so that a failed proposal is retried later.
        self.space.tight = now;
        let alarms: Vec<AlarmMember> = self.own_alarms().collect();
        for AlarmMember { member_id, alarm } in alarms {
            let alarm = AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
            if self.config.bugs.has(SeededBug::AlarmClearedAlone) {
                self.state.alarms.apply(&alarm);
                continue;
            }
            let request = Box::new(InternalRaftRequest { alarm: Some(alarm), ..Default::default() });
            self.propose(now, Waiter::Alarm, request).ok();
        }
    }

    pub(super) fn alarm_raised(&mut self, now: Moment) {
        self.space.tight = now;
    }
}

crate::saved::saved!(struct Space { warned, tight, led, measured });
