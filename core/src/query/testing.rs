//! State fixtures for the query tests.
use crate::{
    ClusterId, Config, Member, MemberId,
    state::State,
    store::{BlockPacker, Keyspace, Store},
};
use alloc::vec::Vec;

/// The state of a new cluster with one member.
pub fn empty_state() -> State {
    let me = Member {
        id: MemberId(1),
        name: "m".into(),
        peer_urls: Vec::new(),
        client_urls: Vec::new(),
        is_learner: false,
    };
    State::new(&Config::new(me, ClusterId(1), Vec::new()))
}

/// A copy of `keyspace` whose values are all backed by an in-memory checkpoint file.
pub fn with_cold_values(keyspace: &Keyspace) -> Keyspace {
    let (mut packer, mut file) = (BlockPacker::new(true), Vec::new());
    for record in keyspace.changes(0) {
        let at = file.len();
        record.write_backend_value(&mut file);
        packer.add(&record, &file[at..], at as u64);
    }
    let mut store = Store::from_keyspace(keyspace.clone(), crate::SeededBugs::NONE);
    store.relocate(&mut packer.finish(bytes::Bytes::from(file).into()), usize::MAX, false);
    store.keyspace().clone()
}
