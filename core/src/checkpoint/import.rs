//! Imports an etcd member's data directory: its backend file, its WAL and its latest `.snap` file.
//!
//! The backend reflects the entries up to its consistent index; the WAL has the later entries. Up to etcd 3.5, members
//! published their names and URLs only to the v2 store. The import applies every committed entry, so the new WAL starts
//! after the commit index.
use super::{LoadedState, LogPosition, MemberFiles, replay::apply_entry, snap};
use crate::{
    ClusterId, Config, Member, MemberId, Span, View,
    raft::membership::{Membership, to_conf_change_v2},
    state::{State, v2_published},
    wal,
};
use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};
use detcd_proto::{
    Message,
    etcdserverpb::{InternalRaftRequest, Metadata, Request},
    membershippb::Attributes,
    raftpb::{self, ConfChange, ConfChangeV2, Entry, EntryType, HardState},
    walpb,
};

/// Builds a member's initial files from etcd's, or returns why they cannot be imported.
pub fn import_etcd_member(
    loaded: LoadedState,
    wal: &wal::ReplayedWal,
    snapshot: Option<&raftpb::Snapshot>,
) -> Result<MemberFiles, String> {
    let metadata = wal.metadata;
    let consistent_index = loaded.log_position.index;
    let commit = wal.hard_state.commit.max(consistent_index);
    let first = wal.entries.first().map_or(consistent_index + 1, |entry| entry.index);
    if first > consistent_index + 1 {
        return Err(format!(
            "the log begins at entry {first}, and the backend holds entries up to {consistent_index}"
        ));
    }
    if wal.last_index() < commit && commit > consistent_index {
        return Err(format!("the log ends at entry {}, and entry {commit} is committed", wal.last_index()));
    }
    if consistent_index == 0 && loaded.view.keyspace.revision() > 1 {
        return Err("the backend holds keys and does not say which log entries made them".to_string());
    }
    let (mut state, mut log_position) = complete_etcd_state(loaded, wal, snapshot)?;
    let rest = wal.entries.iter().filter(|entry| entry.index > consistent_index && entry.index <= commit);
    apply_entries(&mut state, &mut log_position, rest)?;
    // A member that has not applied any entry has yet to learn its membership from its peers.
    if log_position.index > 0
        && !Membership::from_conf_state(&log_position.conf_state).contains(MemberId(metadata.node_id))
    {
        return Err(format!("member {:x} is not in its own cluster", metadata.node_id));
    }

    let view = state.view();
    let LogPosition { index, term, .. } = log_position;
    let mut writer = wal::Writer::create(&metadata, u64::MAX);
    let hard_state = HardState { term: wal.hard_state.term.max(term), commit: index, ..wal.hard_state };
    writer.save(&[], Some(&hard_state));
    if index > 0 {
        writer.mark_checkpoint(&walpb::Snapshot {
            index,
            term,
            conf_state: Some(log_position.conf_state.clone()),
        });
    }
    let rest: Vec<Entry> = wal.entries.iter().filter(|entry| entry.index > index).cloned().collect();
    writer.save(&rest, Some(&hard_state));
    // Not simulated: a writer with nothing to write; a new WAL has at least its segment header.
    let segment = writer.take_write().ok_or("nothing was written")?;
    let snap = (snap::file_name(term, index), snap::encode(&snap::message(&view, &log_position)));
    Ok(MemberFiles { view, log_position, segment, snap })
}

/// Adds to the state in etcd's backend the parts that older versions keep only in the WAL or the `.snap` file.
pub fn complete_etcd_state(
    loaded: LoadedState,
    wal: &wal::ReplayedWal,
    snapshot: Option<&raftpb::Snapshot>,
) -> Result<(State, LogPosition), String> {
    let consistent_index = loaded.log_position.index;
    let is_applied = |entry: &&Entry| entry.index <= consistent_index;
    let log_position = backend_log_position(&loaded, wal, snapshot)?;

    // Not simulated: a `.snap` file without data.
    let document = snapshot.and_then(|snapshot| snap::decode_v2_store(snapshot.data.as_deref()?));
    let mut state = State::from_view(&permissive_config(&wal.metadata), loaded.view);
    for Member { id, name, client_urls, .. } in document.into_iter().flat_map(|document| document.members) {
        if state.members.get(id).is_some_and(|member| member.client_urls.is_empty()) {
            state.members.set_attributes(id, Attributes { name, client_urls });
        }
    }
    for entry in wal.entries.iter().filter(is_applied) {
        let request = entry.data.clone().and_then(|data| Request::decode(data).ok());
        if let Some(publish_request) = request.as_ref().and_then(v2_published)
            && entry.r#type == EntryType::EntryNormal as i32
        {
            state.members.set_attributes(
                MemberId(publish_request.member_id),
                publish_request.member_attributes.unwrap_or_default(),
            );
        }
    }

    Ok((state, log_position))
}

impl LoadedState {
    /// The empty state that precedes the first log entry.
    pub fn empty(metadata: &Metadata) -> LoadedState {
        let state = State::new(&permissive_config(metadata));
        LoadedState { view: state.view(), log_position: LogPosition::default(), storage_version: None }
    }
}

/// Applies `entries` to `state` and advances `log_position`. Skips writes to the v2 store.
pub fn apply_entries<'a>(
    state: &mut State,
    log_position: &mut LogPosition,
    entries: impl Iterator<Item = &'a Entry>,
) -> Result<(), String> {
    let mut changes = Vec::new();
    log_position.conf_state = Membership::from_conf_state(&log_position.conf_state).conf_state();
    for entry in entries {
        if is_v2_write(entry) {
            (log_position.index, log_position.term) = (entry.index, entry.term);
        } else {
            apply_entry(state, log_position, entry, &mut changes)?;
            changes.clear();
        }
    }
    Ok(())
}

/// Whether an entry changes a key of the v2 store, which etcd dropped in 3.6.
pub fn is_v2_write(entry: &Entry) -> bool {
    let data = entry.data.clone().unwrap_or_default();
    entry.r#type == EntryType::EntryNormal as i32
        && InternalRaftRequest::decode(data.clone()).is_err()
        && Request::decode(data).is_ok_and(|request| request.path.starts_with("/1/"))
}

/// The backend's log position. Fields that older backends lack come from the WAL or the `.snap` file.
fn backend_log_position(
    loaded: &LoadedState,
    wal: &wal::ReplayedWal,
    snapshot: Option<&raftpb::Snapshot>,
) -> Result<LogPosition, String> {
    let mut log_position = loaded.log_position.clone();
    if log_position.index == 0 {
        return Ok(LogPosition::default());
    }
    let metadata =
        snapshot.map(|snapshot| &snapshot.metadata).filter(|metadata| metadata.index <= log_position.index);
    if log_position.term == 0 {
        let entry = wal.entries.iter().find(|entry| entry.index == log_position.index);
        let matching_metadata = metadata.filter(|metadata| metadata.index == log_position.index);
        log_position.term = entry
            .map(|entry| entry.term)
            .or(matching_metadata.map(|metadata| metadata.term))
            .ok_or("missing term information")?;
    }
    let (initial_membership, from) = metadata.map_or((Membership::default(), 0), |metadata| {
        (Membership::from_conf_state(&metadata.conf_state), metadata.index)
    });
    // Prefer the membership in the WAL: a restored backend still lists the members of its source cluster.
    let has_membership_history = wal.entries.first().map_or(from > 0, |first| first.index <= from + 1);
    if has_membership_history {
        let mut membership = initial_membership;
        // The WAL also has additions that etcd rejected at apply time, for a duplicate peer URL or too many learners.
        // Their IDs never reach the backend. A backend without this member is a source cluster's, and proves nothing.
        let View { members, removed, .. } = &loaded.view;
        let is_known = |id| members.iter().any(|member| member.id.0 == id) || removed.contains(&MemberId(id));
        let was_rejected = |id| is_known(wal.metadata.node_id) && !is_known(id);
        for entry in
            wal.entries.iter().filter(|entry| entry.index > from && entry.index <= log_position.index)
        {
            let data = entry.data.clone().unwrap_or_default();
            let change = match EntryType::try_from(entry.r#type) {
                Ok(EntryType::EntryConfChange) => {
                    ConfChange::decode(data).ok().map(|change| to_conf_change_v2(&change))
                }
                // Not simulated: an applied `ConfChangeV2` entry, and a conf change that does not decode.
                Ok(EntryType::EntryConfChangeV2) => ConfChangeV2::decode(data).ok(),
                Ok(EntryType::EntryNormal) | Err(_) => continue,
            };
            let change = change.ok_or_else(|| format!("entry {} of the log cannot be read", entry.index))?;
            // A conf change that was rejected when it was first applied is ignored here too.
            if !change.changes.iter().any(|single| was_rejected(single.node_id)) {
                membership = membership.with_change(&change).unwrap_or(membership);
            }
        }
        log_position.conf_state = membership.conf_state();
    } else if log_position.conf_state.voters.is_empty() {
        return Err("neither backend, log nor snapshot say who the members were".to_string());
    }
    Ok(log_position)
}

/// A config without limits, so that every entry that once applied successfully does so again on replay.
pub fn permissive_config(owner: &Metadata) -> Config {
    let me = Member {
        id: MemberId(owner.node_id),
        name: String::new(),
        peer_urls: Vec::new(),
        client_urls: Vec::new(),
        is_learner: false,
    };
    Config {
        quota_backend_bytes: -1,
        // etcd's WAL does not record the learner limit that was in effect.
        max_learners: usize::MAX,
        // Disables the minimum lease TTL, so leases keep their requested TTL. A member enforces its own minimum at
        // startup.
        election_timeout: Span::ZERO,
        ..Config::new(me, ClusterId(owner.cluster_id), Vec::new())
    }
}
