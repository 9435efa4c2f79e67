//! Checksums of effects. A replay compares them with the recorded checksums to detect divergence.
use super::{
    Saved, Writer,
    redact::{DELETE_RESPONSE, NO_REDACTION, PUT_RESPONSE, TXN_RESPONSE},
};
use crate::{Effect, Outcome, Reply, StateUpdate, auth::TokenChange, crc32c, wal};

/// Returns an effect's kind number and the CRC-32C of its contents. Notes yield `None`: nothing depends on them, and a
/// new version may reword them. `to` is scratch space, empty before and after the call.
pub fn effect_checksum(effect: &Effect, to: &mut Writer<'_>) -> Option<(u8, u32)> {
    let kind = match effect {
        Effect::Note(_) => return None,
        Effect::Persist { segment, upto, bytes } => {
            segment.save(to);
            upto.save(to);
            // WAL bytes contain client values and their checksums, so they differ once values are redacted.
            if to.has_real_values() {
                wal::checksum_without_padding(bytes).save(to);
            }
            0
        }
        Effect::WriteCheckpoint { view: _, log_position } => {
            log_position.save(to);
            1
        }
        Effect::Forget { checkpoints_below, log_upto } => {
            checkpoints_below.save(to);
            log_upto.save(to);
            2
        }
        Effect::SendCheckpoint { to: peer, message, view: _ } => {
            peer.save(to);
            message.save(to);
            3
        }
        Effect::StageCheckpoint { draft, snapshot } => {
            draft.save(to);
            snapshot.save(to);
            4
        }
        Effect::DropCheckpoint { draft } => {
            draft.save(to);
            5
        }
        Effect::Send { to: peer, message } => {
            peer.save(to);
            message.save(to);
            6
        }
        Effect::Tokens(change) => {
            save_tokens(change, to);
            7
        }
        Effect::Publish(update) => {
            save_update(update, to);
            8
        }
        Effect::Reply { ticket, outcome } => {
            ticket.save(to);
            save_outcome(outcome, to);
            9
        }
        Effect::Peers { peers, removed } => {
            peers.save(to);
            removed.save(to);
            10
        }
        Effect::Expelled => 11,
        Effect::Halt { why } => {
            why.save(to);
            12
        }
        Effect::Released => 13,
        Effect::Spill { revision } => {
            revision.save(to);
            14
        }
        Effect::ReadWal(read) => {
            read.save(to);
            15
        }
    };
    let checksum = crc32c::checksum(&to.bytes);
    to.bytes.clear();
    Some((kind, checksum))
}

/// A human-readable name for a kind number from [`effect_checksum`].
pub fn effect_name(kind: u8) -> &'static str {
    const EFFECT_NAMES: [&str; 16] = [
        "a write to the log",
        "a checkpoint",
        "a removal of old files",
        "a snapshot for a peer",
        "the installation of a snapshot",
        "the removal of a snapshot",
        "a message",
        "a change of tokens",
        "a state for readers",
        "an answer",
        "a change of peers",
        "the end of a removed member",
        "the end of the member",
        "the release of a removed member",
        "a spill file",
        "a read of the log",
    ];
    EFFECT_NAMES.get(usize::from(kind)).copied().unwrap_or("an effect of a later version")
}

fn save_update(update: &StateUpdate, to: &mut Writer<'_>) {
    update.raft_status.save(to);
    update.log_position.index.save(to);
    update.view.keyspace.revision().save(to);
    update.changes.len().save(to);
    update.is_from_snapshot.save(to);
}

fn save_tokens(change: &TokenChange, to: &mut Writer<'_>) {
    match change {
        // A redacted token differs from the real token, so it is left out of the checksum.
        TokenChange::Assigned { token, user } => {
            if to.has_real_values() {
                token.save(to);
            }
            user.save(to);
        }
        TokenChange::Dropped { user } => user.save(to),
        TokenChange::AllDropped => {}
    }
}

fn save_outcome(outcome: &Outcome, to: &mut Writer<'_>) {
    match outcome {
        Ok(reply) => save_reply(reply, to),
        Err(error) => to.bytes(error.message().as_bytes()),
    }
}

fn save_reply(reply: &Reply, to: &mut Writer<'_>) {
    match reply {
        // Evaluating the deferred reads here would put their cost back on the consensus thread.
        Reply::Deferred(deferred) => {
            save_reply(&deferred.reply, to);
            deferred.reads.len().save(to);
        }
        Reply::Put(response) => to.write_message(response, &PUT_RESPONSE),
        Reply::DeleteRange(response) => to.write_message(response, &DELETE_RESPONSE),
        Reply::Txn(response) => to.write_message(response, &TXN_RESPONSE),
        Reply::Compaction(response) => to.write_message(response, &NO_REDACTION),
        Reply::LeaseGrant(response) => to.write_message(response, &NO_REDACTION),
        Reply::LeaseRevoke(response) => to.write_message(response, &NO_REDACTION),
        Reply::Alarm(response) => to.write_message(response, &NO_REDACTION),
        Reply::KeepAlive(response) => to.write_message(response, &NO_REDACTION),
        Reply::TimeToLive(response) => to.write_message(response, &NO_REDACTION),
        Reply::Members(members) => members.save(to),
        Reply::AuthEnable(response) => to.write_message(response, &NO_REDACTION),
        Reply::AuthDisable(response) => to.write_message(response, &NO_REDACTION),
        Reply::AuthStatus(response) => to.write_message(response, &NO_REDACTION),
        // Not checksummed: the response holds only the token, which may be redacted.
        Reply::Authenticate(_) => {}
        Reply::UserAdd(response) => to.write_message(response, &NO_REDACTION),
        Reply::UserGet(response) => to.write_message(response, &NO_REDACTION),
        Reply::UserList(response) => to.write_message(response, &NO_REDACTION),
        Reply::UserDelete(response) => to.write_message(response, &NO_REDACTION),
        Reply::UserChangePassword(response) => to.write_message(response, &NO_REDACTION),
        Reply::UserGrantRole(response) => to.write_message(response, &NO_REDACTION),
        Reply::UserRevokeRole(response) => to.write_message(response, &NO_REDACTION),
        Reply::RoleAdd(response) => to.write_message(response, &NO_REDACTION),
        Reply::RoleGet(response) => to.write_message(response, &NO_REDACTION),
        Reply::RoleList(response) => to.write_message(response, &NO_REDACTION),
        Reply::RoleDelete(response) => to.write_message(response, &NO_REDACTION),
        Reply::RoleGrantPermission(response) => to.write_message(response, &NO_REDACTION),
        Reply::RoleRevokePermission(response) => to.write_message(response, &NO_REDACTION),
        Reply::Leases(leases) => leases.ids_by_expiry().save(to),
        Reply::ReadPoint => to.write_byte(1),
        Reply::Done => to.write_byte(2),
    }
}
