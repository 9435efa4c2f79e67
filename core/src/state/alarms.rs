//! The active alarms.
use alloc::{sync::Arc, vec::Vec};
use detcd_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, alarm_request::AlarmAction,
};

/// The raised alarms, sorted by member, then type; shared with the views.
#[derive(Clone, Debug, Default)]
pub struct Alarms(Arc<Vec<AlarmMember>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlarmChange {
    Raised(AlarmMember),
    Cleared(AlarmMember),
}

impl From<Arc<Vec<AlarmMember>>> for Alarms {
    /// `alarms` must be sorted by member ID, then alarm type.
    fn from(alarms: Arc<Vec<AlarmMember>>) -> Alarms {
        Alarms(alarms)
    }
}

impl Alarms {
    pub fn to_arc(&self) -> Arc<Vec<AlarmMember>> {
        self.0.clone()
    }

    pub fn iter(&self) -> impl Iterator<Item = &AlarmMember> {
        self.0.iter()
    }

    pub fn has_type(&self, kind: AlarmType) -> bool {
        self.0.iter().any(|alarm| alarm.alarm == i32::from(kind))
    }

    pub fn has(&self, alarm: &AlarmMember) -> bool {
        self.position(alarm).is_ok()
    }

    /// Applies an alarm request. The response lists the matching alarms and has no header yet. Returns `None` for an
    /// unknown action.
    pub fn apply(&mut self, request: &AlarmRequest) -> Option<(AlarmResponse, Option<AlarmChange>)> {
        let none = i32::from(AlarmType::None);
        let alarm = AlarmMember { member_id: request.member_id, alarm: request.alarm };
        let (alarms, change) = match AlarmAction::try_from(request.action).ok()? {
            AlarmAction::Get => {
                let is_requested =
                    |alarm: &&AlarmMember| request.alarm == none || alarm.alarm == request.alarm;
                (self.0.iter().filter(is_requested).copied().collect(), None)
            }
            AlarmAction::Activate if request.alarm == none => (Vec::new(), None),
            AlarmAction::Activate => {
                let change = self.position(&alarm).err().map(|position| {
                    Arc::make_mut(&mut self.0).insert(position, alarm);
                    AlarmChange::Raised(alarm)
                });
                (alloc::vec![alarm], change)
            }
            AlarmAction::Deactivate => match self.position(&alarm) {
                Ok(position) => {
                    Arc::make_mut(&mut self.0).remove(position);
                    (alloc::vec![alarm], Some(AlarmChange::Cleared(alarm)))
                }
                Err(_) => (Vec::new(), None),
            },
        };
        Some((AlarmResponse { header: None, alarms }, change))
    }

    fn position(&self, alarm: &AlarmMember) -> Result<usize, usize> {
        self.0.binary_search_by_key(&(alarm.member_id, alarm.alarm), |a| (a.member_id, a.alarm))
    }
}

crate::saved::saved!(tuple Alarms(alarms));

#[cfg(test)]
mod tests {
    use super::*;

    fn apply_request(
        alarms: &mut Alarms,
        action: AlarmAction,
        member_id: u64,
        alarm: AlarmType,
    ) -> (Vec<u64>, bool) {
        let request = AlarmRequest { action: action.into(), member_id, alarm: alarm.into() };
        let (response, change) = alarms.apply(&request).expect("a known action");
        (response.alarms.iter().map(|alarm| alarm.member_id).collect(), change.is_some())
    }

    #[test]
    fn alarms_are_raised_once_listed_by_type_and_cleared_exactly() {
        let mut alarms = Alarms::default();
        let (get, on, off) = (AlarmAction::Get, AlarmAction::Activate, AlarmAction::Deactivate);
        let (none, space, corrupt) = (AlarmType::None, AlarmType::Nospace, AlarmType::Corrupt);
        assert_eq!(apply_request(&mut alarms, on, 2, none), (alloc::vec![], false));
        assert_eq!(apply_request(&mut alarms, on, 2, space), (alloc::vec![2], true));
        assert_eq!(apply_request(&mut alarms, on, 2, space), (alloc::vec![2], false), "raised already");
        assert_eq!(apply_request(&mut alarms, on, 1, corrupt), (alloc::vec![1], true));
        assert_eq!(apply_request(&mut alarms, get, 9, none), (alloc::vec![1, 2], false));
        assert_eq!(apply_request(&mut alarms, get, 9, space), (alloc::vec![2], false));
        assert_eq!(apply_request(&mut alarms, off, 1, space), (alloc::vec![], false), "another member's");
        assert_eq!(apply_request(&mut alarms, off, 2, space), (alloc::vec![2], true));
        assert!(!alarms.has_type(space) && alarms.has_type(corrupt));
        let unknown = AlarmRequest { action: 7, member_id: 1, alarm: 1 };
        assert!(alarms.apply(&unknown).is_none());
    }
}
