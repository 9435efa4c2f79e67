//! The first entries of a new cluster's log.
use super::member_json::{self, MemberContext};
use crate::Member;
use alloc::vec::Vec;
use detcd_proto::{Message, raftpb};

/// Builds one `ConfChangeAddNode` entry per member, so that the log defines the membership from its first entries.
pub fn bootstrap_entries(members: &[Member]) -> Vec<raftpb::Entry> {
    let mut members: Vec<&Member> = members.iter().collect();
    members.sort_by_key(|member| member.id);
    let entry = |(position, member): (usize, &Member)| {
        let member_context =
            MemberContext { member: Member { client_urls: Vec::new(), ..member.clone() }, is_promote: false };
        let change = raftpb::ConfChange {
            id: 0,
            r#type: raftpb::ConfChangeType::ConfChangeAddNode.into(),
            node_id: member.id.0,
            context: Some(member_json::encode(&member_context).into()),
        };
        raftpb::Entry {
            r#type: raftpb::EntryType::EntryConfChange.into(),
            term: 1,
            index: position as u64 + 1,
            data: Some(change.encode_to_vec().into()),
        }
    };
    members.into_iter().enumerate().map(entry).collect()
}
