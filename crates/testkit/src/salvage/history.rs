//! Generates the WAL of a member whose cluster follows Raft: with overwritten tails, figure 8 of the Raft paper, installed
//! snapshots and restarts.
use bytes::Bytes;
use detcd_core::{
    Rng,
    wal::{SegmentName, Writer},
};
use detcd_proto::{
    Message as _,
    etcdserverpb::{InternalRaftRequest, Metadata, PutRequest, RequestHeader},
    raftpb::{ConfChange, ConfChangeSingle, ConfChangeV2, ConfState, Entry, EntryType, HardState},
    walpb,
};

pub type Segments = Vec<(SegmentName, Vec<u8>)>;

/// `members` begins with the owner.
pub fn generate(rng: &mut Rng, cluster_id: u64, members: &[u64], steps: u64, segment_bytes: u64) -> Segments {
    let mut member = Member::new(rng, cluster_id, members, segment_bytes);
    member.found(Founding::Plain);
    member.elect();
    for _ in 0..steps {
        match member.rng.below(40) {
            0..3 => member.elect(),
            3 => member.mark(member.state.commit),
            4 if members.len() > 1 => member.install(),
            5 => member.restart_proposer(),
            _ => member.append(),
        }
    }
    member.segments
}

#[derive(Clone, Copy, PartialEq)]
pub enum Founding {
    Plain,
    /// By `snapshot restore`.
    Restored,
    /// The other members are added by `ConfChangeV2`.
    Joint,
}

/// A short WAL in which many writes change the leader.
pub fn generate_turbulent(rng: &mut Rng, members: &[u64], founding: Founding) -> Segments {
    let segment_bytes = if rng.below(2) == 0 { u64::MAX } else { 300 << rng.below(3) };
    let mut member = Member::new(rng, 9, members, segment_bytes);
    member.found(founding);
    member.elect();
    for _ in 0..14 {
        match member.rng.below(16) {
            0..6 => member.elect(),
            6 => member.mark(member.state.commit),
            7 if members.len() > 1 => member.install(),
            8 => member.restart_proposer(),
            _ => member.append(),
        }
    }
    // More than a block of hard states, as from a member that campaigns in vain.
    for _ in 0..if member.rng.below(24) == 0 { 150 } else { 0 } {
        member.state.term += 1;
        member.write(&[], true);
    }
    member.segments
}

fn first_id(rng: &mut Rng, member: u64) -> u64 {
    member << 48 | rng.u64() >> 17
}

struct Member<'a> {
    rng: &'a mut Rng,
    members: &'a [u64],
    next_ids: Vec<u64>,
    writer: Writer,
    segments: Segments,
    state: HardState,
    /// The term at each index from 0.
    terms: Vec<u64>,
    /// The uncommitted entries, and those that the last leader has replaced.
    tail: Vec<Entry>,
    replaced: Vec<Entry>,
}

impl<'a> Member<'a> {
    fn new(rng: &'a mut Rng, cluster_id: u64, members: &'a [u64], segment_bytes: u64) -> Member<'a> {
        Member {
            writer: Writer::create(&Metadata { node_id: members[0], cluster_id }, segment_bytes),
            next_ids: members.iter().map(|id| first_id(rng, *id)).collect(),
            rng,
            members,
            segments: Vec::new(),
            state: HardState { term: 1, vote: 0, commit: members.len() as u64 },
            terms: vec![0],
            tail: Vec::new(),
            replaced: Vec::new(),
        }
    }

    fn restart_proposer(&mut self) {
        let restarted = self.rng.below(self.members.len() as u64) as usize;
        self.next_ids[restarted] = first_id(self.rng, self.members[restarted]);
    }

    fn found(&mut self, founding: Founding) {
        self.state.vote = if founding == Founding::Restored { self.members[0] } else { 0 };
        let entries = self.members.iter().zip(1..).map(|(&node_id, index)| {
            let context =
                format!(r#"{{"id":{node_id},"peerURLs":["http://m{index}:2380"],"name":"m{index}"}}"#);
            let change = ConfChange { node_id, context: Some(context.into()), ..ConfChange::default() };
            let (kind, data) = if founding == Founding::Joint && index > 1 {
                let changes = vec![ConfChangeSingle { r#type: change.r#type, node_id }];
                (
                    EntryType::EntryConfChangeV2,
                    ConfChangeV2 { changes, ..ConfChangeV2::default() }.encode_to_vec(),
                )
            } else {
                (EntryType::EntryConfChange, change.encode_to_vec())
            };
            Entry { r#type: kind as i32, term: 1, index, data: Some(data.into()) }
        });
        self.write(&entries.collect::<Vec<_>>(), true);
    }

    fn elect(&mut self) {
        let is_alone = self.members.len() == 1;
        // The member has missed the term in between.
        self.state.term += 2;
        self.state.vote = self.members[self.rng.below(self.members.len() as u64) as usize];
        if is_alone || self.rng.below(2) == 0 {
            self.write(&[], true);
        }
        let returning = std::mem::take(&mut self.replaced);
        let (term, last) = (self.state.term, self.terms.len() as u64 - 1);
        let mut entries = match returning.first() {
            Some(first) if first.index > self.state.commit && self.rng.below(2) == 0 => {
                returning[..1 + self.rng.below(returning.len() as u64) as usize].to_vec()
            }
            _ => {
                let dropped = if is_alone { 0 } else { self.rng.below(self.tail.len() as u64 + 1) };
                let term = term - u64::from(!is_alone && self.rng.below(3) == 0);
                vec![Entry { term, index: last + 1 - dropped, ..Entry::default() }]
            }
        };
        if self.rng.below(2) == 0 {
            entries.push(self.put(entries[entries.len() - 1].index + 1));
        }
        self.replaced = self.tail.split_off(self.tail.partition_point(|held| held.index < entries[0].index));
        self.write(&entries, true);
    }

    fn append(&mut self) {
        let next = self.terms.len() as u64;
        let entries: Vec<Entry> = (next..next + self.rng.below(4)).map(|index| self.put(index)).collect();
        let has_state = entries.is_empty() || self.rng.below(2) == 0;
        let commit = self.state.commit + self.rng.below(next - self.state.commit);
        // A leader commits only through an entry of its own term.
        if has_state && self.terms[commit as usize] == self.state.term {
            self.state.commit = commit;
        }
        self.write(&entries, has_state);
    }

    fn put(&mut self, index: u64) -> Entry {
        let proposer = self.rng.below(self.members.len() as u64) as usize;
        self.next_ids[proposer] += 1;
        let id = self.next_ids[proposer];
        let bytes_max = if self.rng.below(16) == 0 { 6000 } else { 200 };
        let mut value = id.to_string().into_bytes();
        value.resize(value.len() + self.rng.below(bytes_max) as usize, b'v');
        let put =
            PutRequest { key: format!("k{}", index % 50).into(), value: value.into(), ..Default::default() };
        let header = RequestHeader { id, ..Default::default() };
        let request = InternalRaftRequest { header: Some(header), put: Some(put), ..Default::default() };
        Entry { r#type: 0, term: self.state.term, index, data: Some(Bytes::from(request.encode_to_vec())) }
    }

    fn install(&mut self) {
        self.state.term += 1;
        let index = self.state.commit + 1 + self.rng.below(self.tail.len() as u64 + 5);
        self.terms.resize(index as usize, 0);
        self.terms.push(self.state.term);
        (self.state.commit, self.tail, self.replaced) = (index, Vec::new(), Vec::new());
        self.mark(index);
    }

    fn mark(&mut self, index: u64) {
        let conf_state = Some(ConfState { voters: self.members.to_vec(), ..Default::default() });
        self.writer.mark_checkpoint(&walpb::Snapshot { index, term: self.terms[index as usize], conf_state });
        self.write(&[], true);
    }

    fn write(&mut self, entries: &[Entry], has_state: bool) {
        for entry in entries {
            self.terms.truncate(entry.index as usize);
            self.terms.push(entry.term);
        }
        self.tail.extend_from_slice(entries);
        self.tail.retain(|entry| entry.index > self.state.commit);
        self.writer.save(entries, has_state.then_some(&self.state));
        let (name, bytes) = self.writer.take_write().expect("something was saved");
        match self.segments.last_mut() {
            Some((open, content)) if *open == name => content.extend_from_slice(&bytes),
            _ => self.segments.push((name, bytes.to_vec())),
        }
    }
}
