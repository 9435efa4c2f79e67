//! Protobuf messages are saved in etcd's wire encoding.
use super::{
    Reader, Saved, SavedStateError, Writer,
    redact::{ENTRY, MESSAGE, NO_REDACTION, REQUEST},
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
                to.write_message(self, &$schema);
            }
            fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
                from.read_message()
            }
        }
    )*};
}

messages! {
    raftpb::Entry: ENTRY;
    raftpb::Message: MESSAGE;
    InternalRaftRequest: REQUEST;
    authpb::User: NO_REDACTION;
    authpb::Role: NO_REDACTION;
    AlarmMember: NO_REDACTION;
    CompactionResponse: NO_REDACTION;
    ConfState: NO_REDACTION;
    HardState: NO_REDACTION;
    SnapshotMetadata: NO_REDACTION;
    LearnerLimit: NO_REDACTION;
    walpb::Snapshot: NO_REDACTION;
}
