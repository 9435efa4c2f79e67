//! Notes what the members have begun and not finished: reads, entries, the repair of a log. Many rare bugs need a
//! leader change during one of these.
use detcd_proto::raftpb::{Entry, EntryType, Message, MessageType};
use detcd_runtime_sim::Slot;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct InFlight {
    /// Members that have asked their leader for a read index.
    asking: BTreeSet<Slot>,
    /// Members whose log has lost its end.
    lacking: BTreeSet<Slot>,
    /// The kinds of the entries that are not known to be committed, by index.
    uncommitted: BTreeMap<u64, u64>,
}

const ASKING: u64 = 1 << 32;
const LACKING: u64 = 1 << 33;

impl InFlight {
    pub fn sending(&mut self, from: Slot, message: &Message) {
        if message.r#type == MessageType::MsgReadIndex as i32 {
            self.asking.insert(from);
        }
        if message.r#type != MessageType::MsgApp as i32 {
            return;
        }
        let new = message.entries.iter().filter(|entry| entry.index > message.commit);
        self.uncommitted.extend(new.map(|entry| (entry.index, kind(entry))));
        while self.uncommitted.first_key_value().is_some_and(|(&index, _)| index <= message.commit) {
            self.uncommitted.pop_first();
        }
    }

    pub fn delivering(&mut self, to: Slot, message: &Message) {
        if message.r#type == MessageType::MsgReadIndexResp as i32 {
            self.asking.remove(&to);
        }
    }

    pub fn noted(&mut self, member: Slot, line: &str) {
        if line.contains(" the log ends before the commit index") {
            self.lacking.insert(member);
        } else if line.contains(" the log is whole again") {
            self.lacking.remove(&member);
        }
    }

    pub fn booting(&mut self, member: Slot) {
        self.asking.remove(&member);
        self.lacking.remove(&member);
    }

    /// Everything that is in flight, each kind once.
    pub fn kinds(&self) -> Vec<u64> {
        let asking = (!self.asking.is_empty()).then_some(ASKING);
        let lacking = (!self.lacking.is_empty()).then_some(LACKING);
        let entries: BTreeSet<u64> = self.uncommitted.values().copied().collect();
        entries.into_iter().chain(asking).chain(lacking).collect()
    }
}

/// The kind of an entry. A request begins with the key of its field in `InternalRaftRequest`, or with its header if it
/// is about users.
fn kind(entry: &Entry) -> u64 {
    if entry.r#type != EntryType::EntryNormal as i32 {
        return 1;
    }
    let first = entry.data.as_deref().and_then(|data| data.first());
    first.map_or(0, |key| u64::from(key >> 3))
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_proto::{
        Message as _,
        etcdserverpb::{InternalRaftRequest, LeaseCheckpointRequest, RequestHeader},
    };

    #[test]
    fn an_entry_is_in_flight_until_it_is_committed() {
        let request = InternalRaftRequest {
            header: Some(RequestHeader { id: 7, ..RequestHeader::default() }),
            lease_checkpoint: Some(LeaseCheckpointRequest::default()),
            ..InternalRaftRequest::default()
        };
        let data = Some(request.encode_to_vec().into());
        let entry = Entry { index: 5, data, ..Entry::default() };
        let append = |commit, entries| Message {
            r#type: MessageType::MsgApp as i32,
            commit,
            entries,
            ..Message::default()
        };
        let mut in_flight = InFlight::default();
        in_flight.sending(0, &append(4, vec![entry]));
        assert_eq!(in_flight.kinds(), [11]);
        in_flight.sending(0, &append(5, Vec::new()));
        assert!(in_flight.kinds().is_empty());
    }

    #[test]
    fn a_read_is_in_flight_until_the_leader_answers() {
        let message = |kind: MessageType| Message { r#type: kind as i32, ..Message::default() };
        let mut in_flight = InFlight::default();
        in_flight.sending(1, &message(MessageType::MsgReadIndex));
        assert_eq!(in_flight.kinds(), [ASKING]);
        in_flight.delivering(1, &message(MessageType::MsgReadIndexResp));
        assert!(in_flight.kinds().is_empty());
    }
}
