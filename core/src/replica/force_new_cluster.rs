//! `--force-new-cluster`: creates a one-member cluster from the existing data when the other members are lost.
//!
//! The whole log is treated as committed, and membership changes are appended that remove all other members. etcd
//! instead drops the entries not known to be committed. That can lose acknowledged writes, because a member often
//! learns of a commit only with the next write.
use crate::{
    Config, Member,
    checkpoint::LogPosition,
    state::{
        Members,
        member_json::{self, MemberContext},
    },
};
use alloc::vec::Vec;
use detcd_proto::{
    Message,
    raftpb::{ConfChange, ConfChangeType, Entry, EntryType, HardState},
};

/// Appends membership changes that remove all other members, commits the whole log, and returns the number of appended
/// entries. `members` is the membership at `log_position`.
pub fn make_sole_member(
    config: &Config,
    log_position: &LogPosition,
    mut members: Members,
    state: &mut HardState,
    entries: &mut Vec<Entry>,
) -> usize {
    let after_checkpoint = entries.iter().filter(|entry| entry.index > log_position.index);
    for entry in after_checkpoint.filter(|entry| entry.r#type == EntryType::EntryConfChange as i32) {
        // Not simulated: a membership change in the WAL that cannot be decoded.
        if let Ok(change) = ConfChange::decode(entry.data.clone().unwrap_or_default()) {
            // Ignore errors: a change that is rejected here was also rejected at apply time.
            members.apply_conf_change(entry.index, &change).ok();
        }
    }
    let changes = changes(config, &members);
    // The commit index is no guide: it lies beyond the log if a leader's snapshot was lost.
    let last = entries.last().map_or(log_position.index, |entry| entry.index);
    // A torn write can keep entries of a new term and lose the hard state after them.
    let last_term = entries.last().map_or(0, |entry| entry.term);
    if last_term > state.term {
        (state.term, state.vote) = (last_term, 0);
    }
    for (index, change) in (last + 1..).zip(&changes) {
        entries.push(Entry {
            r#type: EntryType::EntryConfChange.into(),
            term: state.term,
            index,
            data: Some(change.encode_to_vec().into()),
        });
    }
    state.commit = last + changes.len() as u64;
    changes.len()
}

/// Builds changes that make this member a voter before removing its peers, so that the cluster always has a voter.
fn changes(config: &Config, members: &Members) -> Vec<ConfChange> {
    let me = &config.me;
    let add_voter_change = |member: Member, is_promote| {
        let context = member_json::encode(&MemberContext { member, is_promote });
        ConfChange {
            id: 0,
            r#type: ConfChangeType::ConfChangeAddNode.into(),
            node_id: me.id.0,
            context: Some(context.into()),
        }
    };
    let mut changes = Vec::new();
    match members.get(me.id) {
        None => changes.push(add_voter_change(Member { client_urls: Vec::new(), ..me.clone() }, false)),
        Some(member) if member.is_learner => changes.push(add_voter_change(
            Member { peer_urls: Vec::new(), is_learner: false, ..Member::unnamed(me.id) },
            true,
        )),
        Some(_) => {}
    }
    let others = members.iter().filter(|member| member.id != me.id);
    changes.extend(others.map(|member| ConfChange {
        id: 0,
        r#type: ConfChangeType::ConfChangeRemoveNode.into(),
        node_id: member.id.0,
        context: None,
    }));
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterId, MemberId};

    #[test]
    fn forced_entries_keep_a_term_that_the_hard_state_has_lost() {
        let config = Config::new(Member::unnamed(MemberId(1)), ClusterId(1), Vec::new());
        let mut state = HardState { term: 2, vote: 3, commit: 0 };
        let mut entries = Vec::from([Entry { index: 1, term: 5, ..Entry::default() }]);
        make_sole_member(
            &config,
            &LogPosition::default(),
            crate::state::State::new(&config).members,
            &mut state,
            &mut entries,
        );
        assert_eq!(Vec::from_iter(entries.iter().map(|entry| entry.term)), [5, 5]);
        assert_eq!(state, HardState { term: 5, vote: 0, commit: 2 });
    }
}
