//! Encodes log entries.
use detcd_core::{
    Member,
    state::member_json::{self, MemberContext},
};
use detcd_proto::{
    Message,
    raftpb::{ConfChange, ConfChangeType, Entry, EntryType},
};

pub const TERM: u64 = 2;

pub fn of_request(index: u64, request: &impl Message) -> Entry {
    Entry { index, term: TERM, data: Some(request.encode_to_vec().into()), ..Entry::default() }
}

pub fn of_change(index: u64, kind: ConfChangeType, member: Member, is_promote: bool) -> Entry {
    let (node_id, context) = (member.id.0, member_json::encode(&MemberContext { member, is_promote }));
    let change = ConfChange { id: index, r#type: kind.into(), node_id, context: Some(context.into()) };
    Entry { r#type: EntryType::EntryConfChange.into(), ..of_request(index, &change) }
}
