//! Serialization of a turn's inputs.
use super::{Reader, Saved, SavedStateError, Writer, saved};
use crate::{
    AdminRequest, Input, MemberChange, Pace, Pressure, SnapshotSendResult,
    view::{RestoredState, View},
};

saved!(enum SnapshotSendResult {
    0 Complete {}
    1 Failed {}
    2 Unreadable {}
});
saved!(enum AdminRequest {
    0 TransferLeadership { to: to }
    1 ChangeMembers { 0: change }
});
saved!(enum MemberChange {
    0 Add { id: id, peer_urls: peer_urls, is_learner: is_learner }
    1 Remove { 0: id }
    2 Update { id: id, peer_urls: peer_urls }
    3 Promote { 0: id }
});
saved!(struct Pace { compaction_visits, relocation_visits, publishes_relocation, checkpoint, spill });
saved!(struct Pressure {
    lacks_room, lacks_checkpoint_room, log_bytes, raises_alarm, transfers_leadership, checkpoint, drops_older, cuts_segment
} since 8 { spares_wal_for_peers, streams_snapshot });
saved!(struct View { keyspace, leases, auth, members, removed, alarms, cluster_version, downgrade });
saved!(struct RestoredState { view, log_position, bytes });

fn save_cold_records(cold: Option<usize>, to: &mut Writer<'_>) {
    cold.is_some().save(to);
    cold.unwrap_or(0).save(to);
}

fn load_cold_records(from: &mut Reader<'_>) -> Result<Option<usize>, SavedStateError> {
    let (is_mapped, len) = (bool::load(from)?, usize::load(from)?);
    Ok(is_mapped.then_some(len))
}

/// The contents of a staged checkpoint are recorded separately, see [`Reader::staged_checkpoint`].
impl Saved for Input {
    fn save(&self, to: &mut Writer<'_>) {
        let mut kind = |kind| to.write_byte(kind);
        match self {
            Input::Propose { ticket, request } => {
                kind(0);
                ticket.save(to);
                request.save(to);
            }
            Input::ReadPoint { ticket } => {
                kind(1);
                ticket.save(to);
            }
            Input::KeepAlive { ticket, lease } => {
                kind(2);
                ticket.save(to);
                lease.save(to);
            }
            Input::TimeToLive { ticket, lease, keys } => {
                kind(3);
                ticket.save(to);
                lease.save(to);
                keys.save(to);
            }
            Input::Leases { ticket } => {
                kind(4);
                ticket.save(to);
            }
            Input::Admin { ticket, order } => {
                kind(5);
                ticket.save(to);
                order.save(to);
            }
            Input::Receive { from, message } => {
                kind(6);
                from.save(to);
                message.save(to);
            }
            Input::Linked { peer } => {
                kind(7);
                peer.save(to);
            }
            Input::Lost { peer } => {
                kind(8);
                peer.save(to);
            }
            Input::Expelled { by } => {
                kind(9);
                by.save(to);
            }
            Input::Persisted { upto } => {
                kind(10);
                upto.save(to);
            }
            Input::DiskFull => kind(11),
            Input::CheckpointDone { index, bytes, cold } => {
                kind(12);
                index.save(to);
                bytes.save(to);
                save_cold_records(*cold, to);
            }
            Input::CheckpointFailed { index } => {
                kind(13);
                index.save(to);
            }
            Input::CheckpointSent { to: peer, index, shipment } => {
                kind(14);
                peer.save(to);
                index.save(to);
                shipment.save(to);
            }
            Input::CheckpointArrived { from, message, draft } => {
                kind(15);
                from.save(to);
                message.save(to);
                draft.save(to);
            }
            Input::CheckpointStaged { draft, restored } => {
                kind(16);
                draft.save(to);
                restored.is_some().save(to);
            }
            // Not simulated: saving `Gone`, `Withdraw` or `Spilled`; only old recordings have `Spilled`.
            Input::Spilled { cold } => {
                kind(17);
                save_cold_records(*cold, to);
            }
            Input::MemoryTight { is_tight } => {
                kind(18);
                is_tight.save(to);
            }
            Input::Pressure(pressure) => {
                kind(20);
                pressure.save(to);
            }
            Input::CheckpointTooLarge { draft, revision } => {
                kind(21);
                draft.save(to);
                revision.save(to);
            }
            Input::WalRead { entries } => {
                kind(22);
                entries.save(to);
            }
            Input::Gone { peer } => {
                kind(23);
                peer.save(to);
            }
            Input::Withdraw { tickets } => {
                kind(24);
                tickets.save(to);
            }
            Input::Pace(pace) => {
                kind(19);
                pace.save(to);
            }
        }
    }

    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        Ok(match from.read_byte()? {
            0 => Input::Propose { ticket: Saved::load(from)?, request: Saved::load(from)? },
            1 => Input::ReadPoint { ticket: Saved::load(from)? },
            2 => Input::KeepAlive { ticket: Saved::load(from)?, lease: Saved::load(from)? },
            3 => Input::TimeToLive {
                ticket: Saved::load(from)?,
                lease: Saved::load(from)?,
                keys: Saved::load(from)?,
            },
            4 => Input::Leases { ticket: Saved::load(from)? },
            5 => Input::Admin { ticket: Saved::load(from)?, order: Saved::load(from)? },
            6 => Input::Receive { from: Saved::load(from)?, message: Saved::load(from)? },
            7 => Input::Linked { peer: Saved::load(from)? },
            8 => Input::Lost { peer: Saved::load(from)? },
            9 => Input::Expelled { by: Saved::load(from)? },
            10 => Input::Persisted { upto: Saved::load(from)? },
            11 => Input::DiskFull,
            12 => Input::CheckpointDone {
                index: Saved::load(from)?,
                bytes: Saved::load(from)?,
                cold: load_cold_records(from)?,
            },
            13 => Input::CheckpointFailed { index: Saved::load(from)? },
            14 => Input::CheckpointSent {
                to: Saved::load(from)?,
                index: Saved::load(from)?,
                shipment: Saved::load(from)?,
            },
            15 => Input::CheckpointArrived {
                from: Saved::load(from)?,
                message: Saved::load(from)?,
                draft: Saved::load(from)?,
            },
            16 => Input::CheckpointStaged {
                draft: Saved::load(from)?,
                restored: match bool::load(from)? {
                    true => Some(from.staged_checkpoint.take().ok_or(SavedStateError)?),
                    false => None,
                },
            },
            // Not simulated: loading a `Withdraw`, or a malformed `Spilled` or `Gone`.
            17 => Input::Spilled { cold: load_cold_records(from)? },
            18 => Input::MemoryTight { is_tight: Saved::load(from)? },
            19 => Input::Pace(Saved::load(from)?),
            20 => Input::Pressure(Saved::load(from)?),
            21 => Input::CheckpointTooLarge { draft: Saved::load(from)?, revision: Saved::load(from)? },
            22 => Input::WalRead { entries: Saved::load(from)? },
            23 => Input::Gone { peer: Saved::load(from)? },
            24 => Input::Withdraw { tickets: Saved::load(from)? },
            _ => return Err(SavedStateError),
        })
    }
}
