//! Protobuf messages are saved in etcd's wire encoding.
use super::{
    Damaged, Reader, Saved, Writer,
    hidden::{ENTRY, MESSAGE, NOTHING, REQUEST},
};
use crate::wal::LearnerLimit;
use detcd_proto::{
    authpb,
    etcdserverpb::{AlarmMember, CompactionResponse, InternalRaftRequest},
    raftpb::{self, ConfState, HardState, SnapshotMetadata},
    walpb,
};

macro_rules! messages {
    ($($message:ty: $schema:ident;)*) => {$(
        impl Saved for $message {
            fn save(&self, to: &mut Writer<'_>) {
                to.message(self, &$schema);
            }
            fn load(from: &mut Reader<'_>) -> Result<Self, Damaged> {
                from.message()
            }
        }
    )*};
}

messages! {
    raftpb::Entry: ENTRY;
    raftpb::Message: MESSAGE;
    InternalRaftRequest: REQUEST;
    authpb::User: NOTHING;
    authpb::Role: NOTHING;
    AlarmMember: NOTHING;
    CompactionResponse: NOTHING;
    ConfState: NOTHING;
    HardState: NOTHING;
    SnapshotMetadata: NOTHING;
    LearnerLimit: NOTHING;
    walpb::Snapshot: NOTHING;
}
