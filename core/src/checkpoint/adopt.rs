//! Imports an etcd member's data directory: its backend file, its WAL and its latest `.snap` file.
//!
//! The backend reflects the entries up to its consistent index; the WAL has the later entries. Up to etcd 3.5, members
//! published their names and URLs only to the v2 store. The import applies every committed entry, so the new WAL starts
//! after the commit index.
use super::{Loaded, LogPosition, MemberFiles, replay::apply_entry, snap};
use crate::{
    ClusterId, Config, Member, MemberId, Span,
    raft::membership::{Membership, widened},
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
pub fn adopt(
    loaded: Loaded,
    log: &wal::Replayed,
    snapshot: Option<&raftpb::Snapshot>,
) -> Result<MemberFiles, String> {
    let metadata = log.metadata;
    let held = loaded.log_position.index;
    let commit = log.hard_state.commit.max(held);
    let first = log.entries.first().map_or(held + 1, |entry| entry.index);
    if first > held + 1 {
        return Err(format!("the log begins at entry {first}, and the backend holds entries up to {held}"));
    }
    if log.last_index() < commit && commit > held {
        return Err(format!("the log ends at entry {}, and entry {commit} is committed", log.last_index()));
    }
    if held == 0 && loaded.view.keyspace.revision() > 1 {
        return Err("the backend holds keys and does not say which log entries made them".to_string());
    }
    let known = |entry: &&Entry| entry.index <= held;
    let mut log_position = log_position_of(&loaded, log, snapshot)?;

    let document = snapshot.and_then(|snapshot| snap::read_document(snapshot.data.as_deref()?));
    let mut state = State::from_view(&permissive_config(&metadata), loaded.view);
    for Member { id, name, client_urls, .. } in document.into_iter().flat_map(|document| document.members) {
        if state.members.get(id).is_some_and(|member| member.client_urls.is_empty()) {
            state.members.publish(id, Attributes { name, client_urls });
        }
    }
    for entry in log.entries.iter().filter(known) {
        let request = entry.data.clone().and_then(|data| Request::decode(data).ok());
        if let Some(told) = request.as_ref().and_then(v2_published)
            && entry.r#type == EntryType::EntryNormal as i32
        {
            state.members.publish(MemberId(told.member_id), told.member_attributes.unwrap_or_default());
        }
    }

    let rest = log.entries.iter().filter(|entry| entry.index > held && entry.index <= commit);
    apply_entries(&mut state, &mut log_position, rest)?;
    // A member that has not applied any entry has yet to learn its membership from its peers.
    if log_position.index > 0
        && !Membership::of(&log_position.conf_state).contains(MemberId(metadata.node_id))
    {
        return Err(format!("member {:x} is not in its own cluster", metadata.node_id));
    }

    let view = state.view();
    let LogPosition { index, term, .. } = log_position;
    let mut writer = wal::Writer::create(&metadata, u64::MAX);
    let hard_state = HardState { term: log.hard_state.term.max(term), commit: index, ..log.hard_state };
    writer.save(&[], Some(&hard_state));
    if index > 0 {
        writer.mark(&walpb::Snapshot { index, term, conf_state: Some(log_position.conf_state.clone()) });
    }
    let rest: Vec<Entry> = log.entries.iter().filter(|entry| entry.index > index).cloned().collect();
    writer.save(&rest, Some(&hard_state));
    let segment = writer.take().ok_or("nothing was written")?;
    let snap = (snap::file_name(term, index), snap::encode(&snap::message(&view, &log_position)));
    Ok(MemberFiles { view, log_position, segment, snap })
}

impl Loaded {
    /// The empty state that precedes the first log entry.
    pub fn nothing(metadata: &Metadata) -> Loaded {
        let state = State::new(&permissive_config(metadata));
        Loaded { view: state.view(), log_position: LogPosition::default(), storage_version: None }
    }
}

/// Applies `entries` to `state` and advances `log_position`. Skips writes to the v2 store.
pub fn apply_entries<'a>(
    state: &mut State,
    log_position: &mut LogPosition,
    entries: impl Iterator<Item = &'a Entry>,
) -> Result<(), String> {
    let mut changes = Vec::new();
    log_position.conf_state = Membership::of(&log_position.conf_state).conf_state();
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
fn log_position_of(
    loaded: &Loaded,
    log: &wal::Replayed,
    snapshot: Option<&raftpb::Snapshot>,
) -> Result<LogPosition, String> {
    let mut log_position = loaded.log_position.clone();
    if log_position.index == 0 {
        return Ok(LogPosition::default());
    }
    let metadata =
        snapshot.map(|snapshot| &snapshot.metadata).filter(|metadata| metadata.index <= log_position.index);
    if log_position.term == 0 {
        let entry = log.entries.iter().find(|entry| entry.index == log_position.index);
        let of_snapshot = metadata.filter(|metadata| metadata.index == log_position.index);
        log_position.term = entry
            .map(|entry| entry.term)
            .or(of_snapshot.map(|metadata| metadata.term))
            .ok_or("missing term information")?;
    }
    let (begun, from) = metadata.map_or((Membership::default(), 0), |metadata| {
        (Membership::of(&metadata.conf_state), metadata.index)
    });
    // Prefer the membership in the WAL: a restored backend still lists the members of its source cluster.
    let is_told = log.entries.first().map_or(from > 0, |first| first.index <= from + 1);
    if is_told {
        let mut membership = begun;
        for entry in
            log.entries.iter().filter(|entry| entry.index > from && entry.index <= log_position.index)
        {
            let data = entry.data.clone().unwrap_or_default();
            let change = match EntryType::try_from(entry.r#type) {
                Ok(EntryType::EntryConfChange) => {
                    ConfChange::decode(data).ok().map(|change| widened(&change))
                }
                Ok(EntryType::EntryConfChangeV2) => ConfChangeV2::decode(data).ok(),
                Ok(EntryType::EntryNormal) | Err(_) => continue,
            };
            let change = change.ok_or_else(|| format!("entry {} of the log cannot be read", entry.index))?;
            // A conf change that was rejected when it was first applied is ignored here too.
            membership = membership.changed(&change).unwrap_or(membership);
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
