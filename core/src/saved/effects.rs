//! Checksums of effects. A replay compares them with the recorded checksums to detect divergence.
use super::{
    Saved, Writer,
    hidden::{DELETE_RESPONSE, NOTHING, PUT_RESPONSE, TXN_RESPONSE},
};
use crate::{Effect, Outcome, Reply, StateUpdate, auth::TokenChange, crc32c, wal};

/// Returns an effect's kind number and the CRC-32C of its contents. Notes yield `None`: nothing depends on them, and a
/// new version may reword them. `to` is scratch space, empty before and after the call.
pub fn sum_of_effect(effect: &Effect, to: &mut Writer<'_>) -> Option<(u8, u32)> {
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
        Effect::SendCheckpoint { to: peer, message } => {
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
        Effect::Spill { keyspace } => {
            keyspace.revision().save(to);
            14
        }
    };
    let sum = crc32c::of(&to.bytes);
    to.bytes.clear();
    Some((kind, sum))
}

/// A human-readable name for a kind number from [`effect_checksum`].
pub fn name_of_effect(kind: u8) -> &'static str {
    const NAMES: [&str; 15] = [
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
    ];
    NAMES.get(usize::from(kind)).copied().unwrap_or("an effect of a later version")
}

fn save_update(update: &StateUpdate, to: &mut Writer<'_>) {
    update.raft_status.save(to);
    update.log_position.index.save(to);
    update.view.keyspace.revision().save(to);
    update.changes.len().save(to);
    update.is_jump.save(to);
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
        Reply::Put(response) => to.message(response, &PUT_RESPONSE),
        Reply::DeleteRange(response) => to.message(response, &DELETE_RESPONSE),
        Reply::Txn(response) => to.message(response, &TXN_RESPONSE),
        Reply::Compaction(response) => to.message(response, &NOTHING),
        Reply::LeaseGrant(response) => to.message(response, &NOTHING),
        Reply::LeaseRevoke(response) => to.message(response, &NOTHING),
        Reply::Alarm(response) => to.message(response, &NOTHING),
        Reply::KeepAlive(response) => to.message(response, &NOTHING),
        Reply::TimeToLive(response) => to.message(response, &NOTHING),
        Reply::Members(members) => members.save(to),
        Reply::AuthEnable(response) => to.message(response, &NOTHING),
        Reply::AuthDisable(response) => to.message(response, &NOTHING),
        Reply::AuthStatus(response) => to.message(response, &NOTHING),
        // Not checksummed: the response holds only the token, which may be redacted.
        Reply::Authenticate(_) => {}
        Reply::UserAdd(response) => to.message(response, &NOTHING),
        Reply::UserGet(response) => to.message(response, &NOTHING),
        Reply::UserList(response) => to.message(response, &NOTHING),
        Reply::UserDelete(response) => to.message(response, &NOTHING),
        Reply::UserChangePassword(response) => to.message(response, &NOTHING),
        Reply::UserGrantRole(response) => to.message(response, &NOTHING),
        Reply::UserRevokeRole(response) => to.message(response, &NOTHING),
        Reply::RoleAdd(response) => to.message(response, &NOTHING),
        Reply::RoleGet(response) => to.message(response, &NOTHING),
        Reply::RoleList(response) => to.message(response, &NOTHING),
        Reply::RoleDelete(response) => to.message(response, &NOTHING),
        Reply::RoleGrantPermission(response) => to.message(response, &NOTHING),
        Reply::RoleRevokePermission(response) => to.message(response, &NOTHING),
        Reply::Leases(leases) => leases.by_expiry().save(to),
        Reply::ReadPoint => to.byte(1),
        Reply::Done => to.byte(2),
    }
}
