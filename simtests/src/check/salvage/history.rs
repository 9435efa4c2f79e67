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
    raftpb::{ConfChange, ConfState, Entry, EntryType, HardState},
    walpb,
};

pub type Segments = Vec<(SegmentName, Vec<u8>)>;

/// `members` begins with the owner.
pub fn generate(rng: &mut Rng, cluster_id: u64, members: &[u64], steps: u64, segment_bytes: u64) -> Segments {
    let mut member = Member {
        writer: Writer::create(&Metadata { node_id: members[0], cluster_id }, segment_bytes),
        next_ids: members.iter().map(|id| first_id(rng, *id)).collect(),
        rng,
        members,
        segments: Vec::new(),
        state: HardState { term: 1, vote: 0, commit: members.len() as u64 },
        terms: vec![0],
        tail: Vec::new(),
        replaced: Vec::new(),
    };
    member.found();
    member.elect();
    for _ in 0..steps {
        match member.rng.below(40) {
            0..3 => member.elect(),
            3 => member.mark(member.state.commit),
            4 if members.len() > 1 => member.install(),
            5 => {
                let restarted = member.rng.below(members.len() as u64) as usize;
                member.next_ids[restarted] = first_id(member.rng, members[restarted]);
            }
            _ => member.append(),
        }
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

impl Member<'_> {
    fn found(&mut self) {
        let entries = self.members.iter().zip(1..).map(|(&node_id, index)| {
            let context =
                format!(r#"{{"id":{node_id},"peerURLs":["http://m{index}:2380"],"name":"m{index}"}}"#);
            let change = ConfChange { node_id, context: Some(context.into()), ..ConfChange::default() };
            let data = Some(change.encode_to_vec().into());
            Entry { r#type: EntryType::EntryConfChange as i32, term: 1, index, data }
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
