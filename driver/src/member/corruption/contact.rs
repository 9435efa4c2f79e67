//! Completes the initial check: with each peer that it has missed, as soon as that peer is there.
use super::{blamed, compare_with_peers, peers, propose_alarm, raise_corrupt_alarms};
use crate::{Node, Runtime};
use detcd_core::{
    Member, MemberId, Moment,
    corruption::{CorruptionVerdict, PeerState, find_corrupt},
};
use detcd_proto::etcdserverpb::{AlarmType, alarm_request::AlarmAction};
use std::collections::BTreeSet;

/// `open` has the peers that are not known to agree with this member. Returns when none is left, and the alarms that
/// this check has raised are gone.
pub async fn check<R: Runtime>(node: &Node<R>, mut open: Vec<MemberId>) {
    let (rt, interval) = (&node.inner.rt, node.config().election_timeout);
    let (mut raised, mut met, mut pause, mut due) =
        (BTreeSet::<MemberId>::new(), Vec::new(), interval, Moment(0));
    let mut has_differed = !node.inner.initial_check_done.is_open();
    while !open.is_empty() || !raised.is_empty() {
        rt.sleep_until(rt.now() + interval).await;
        let update = node.latest();
        open.retain(|id| update.view.members.iter().any(|member| member.id == *id));
        raised.retain(|id| {
            update.view.alarms.iter().any(|it| (it.member_id, it.alarm()) == (id.0, AlarmType::Corrupt))
        });
        let is_open = |peer: &MemberId| open.contains(peer) || !raised.is_empty();
        let present = peers(node, &update)
            .into_iter()
            .filter(is_open)
            .map(|peer| (peer, node.inner.incarnations.is_connected(peer)));
        let present = Vec::from_iter(present);
        if present != met {
            (met, pause, due) = (present, interval, Moment(0));
        }
        let has_work = met.iter().any(|(_, is_connected)| *is_connected) || !raised.is_empty();
        if has_work && rt.now() >= due && update.raft_status.leader.is_some() {
            let compared = compare_with_peers(node, &update).await;
            // Each comparison scans the keyspace, and some peers never give a hash.
            (due, pause) = (rt.now() + pause, pause.times(2));
            // Not simulated: a failure to hash this member's keyspace, or to raise an alarm.
            let Ok((states, revisions)) = compared else { continue };
            let verdict = find_corrupt(node.config().me.id, &states);
            let differs = !matches!(verdict, CorruptionVerdict::Equal | CorruptionVerdict::NoMismatchYet);
            // A peer needs no alarm if it exits after its own check, or is isolated for its log.
            if !std::mem::replace(&mut has_differed, differs) && differs {
                due = Moment(0);
                continue;
            }
            // Hashes are compared at the lower of two revisions, so an empty member can agree with any other. Under an
            // alarm, no revision is added.
            let is_level =
                |member: &Member| revisions.get(&member.id) == Some(&update.view.keyspace.revision());
            if verdict == CorruptionVerdict::Equal && update.view.members.iter().all(is_level) {
                for id in &raised {
                    propose_alarm(node, AlarmAction::Deactivate, *id).await;
                }
            }
            let blamed = blamed(verdict);
            raised.extend(&blamed);
            if raise_corrupt_alarms(node, &blamed, &revisions).await {
                open.retain(|id| {
                    states.iter().all(|(peer, state)| peer != id || *state == PeerState::Unknown)
                });
            }
        }
        node.inner.initial_check_done.open();
    }
}
