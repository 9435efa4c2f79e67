//! The checksum of an effect depends on each of its decisions. Otherwise a replay could diverge unnoticed.
use detcd_core::{
    Effect, MemberId, Reply, StateUpdate,
    auth::TokenChange,
    saved::{Writer, effect_checksum},
};
use std::sync::Arc;

pub fn check<'a>(effects: impl Iterator<Item = &'a Effect>) -> Result<(), String> {
    let mut writer = Writer::default();
    for (number, effect) in effects.enumerate() {
        let is_frequent = matches!(effect, Effect::Send { .. } | Effect::Publish(_) | Effect::Persist { .. });
        if is_frequent && number % 16 != 0 {
            continue;
        }
        let checksum = effect_checksum(effect, &mut writer);
        for other in (0..).map_while(|field| changed(effect, field)) {
            if effect_checksum(&other, &mut writer) == checksum {
                return Err(format!("{effect:?} has the checksum of {other:?}"));
            }
        }
    }
    Ok(())
}

/// The effect with another value in one field. `None` if it has no more fields.
fn changed(effect: &Effect, field: usize) -> Option<Effect> {
    let mut effect = effect.clone();
    match (&mut effect, field) {
        (Effect::Persist { segment, .. }, 0) => segment.seq += 1,
        (Effect::Persist { upto, .. }, 1) => *upto += 1,
        (Effect::Persist { bytes, .. }, 2) if !bytes.is_empty() => bytes.clear(),
        (Effect::ReadWal(read), 0) => read.first += 1,
        (Effect::WriteCheckpoint { log_position, .. }, 0) => log_position.term += 1,
        (Effect::Forget { checkpoints_below, .. }, 0) => *checkpoints_below += 1,
        (Effect::Forget { log_upto, .. }, 1) => *log_upto += 1,
        (Effect::Send { to, .. } | Effect::SendCheckpoint { to, .. }, 0) => to.0 ^= 1,
        (Effect::Send { message, .. } | Effect::SendCheckpoint { message, .. }, 1) => message.term += 1,
        (Effect::StageCheckpoint { draft, .. } | Effect::DropCheckpoint { draft }, 0) => *draft += 1,
        (Effect::StageCheckpoint { snapshot, .. }, 1) => snapshot.index += 1,
        (Effect::Tokens(TokenChange::Assigned { user, .. } | TokenChange::Dropped { user }), 0) => {
            user.push('x')
        }
        (Effect::Tokens(TokenChange::Assigned { token, .. }), 1) => token.push('x'),
        (Effect::Publish(update), _) => change_update(Arc::make_mut(update), field)?,
        (Effect::Reply { ticket, .. }, 0) => ticket.0 += 1,
        // Only this response adds nothing to the checksum.
        (Effect::Reply { outcome, .. }, 1) if !matches!(outcome, Ok(Reply::Authenticate(_))) => {
            *outcome = Ok(Reply::Authenticate(Default::default()));
        }
        (Effect::Reply { outcome: Ok(Reply::Deferred(deferred)), .. }, 2) => deferred.reply = Reply::Done,
        (Effect::Reply { outcome: Ok(Reply::Deferred(deferred)), .. }, 3) => drop(deferred.reads.pop()?),
        (Effect::Peers { removed, .. }, 0) => removed.push(MemberId(1)),
        (Effect::Peers { peers, .. }, 1) => peers.first_mut()?.is_learner ^= true,
        (Effect::Spill { revision }, 0) => *revision += 1,
        (Effect::Halt { why }, 0) => why.push('x'),
        _ => return None,
    }
    Some(effect)
}

fn change_update(update: &mut StateUpdate, field: usize) -> Option<()> {
    match field {
        0 => update.raft_status.commit += 1,
        1 => update.log_position.index += 1,
        2 => update.is_from_snapshot ^= true,
        3 if !update.changes.is_empty() => update.changes.clear(),
        4 => update.view.keyspace = Default::default(),
        _ => return None,
    }
    Some(())
}
