//! Raft alone, in any configuration of etcd's Raft library: it acts if and only if a model says that it has a quorum.
mod group;
mod invalid;
mod model;

use detcd_core::{ClientError, MemberId, Note, SeededBugs, Span, raft::RoleKind};
use detcd_proto::{
    Message as _,
    raftpb::{ConfChangeV2, EntryType, Message, MessageType, SnapshotMetadata},
};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Checked, Context, Property, same};
use group::{BASE, ELECTION, Group, HEARTBEAT};
use model::{IDS, Ids, Model, draw_change, draw_ids};

pub const PROPERTY: Property = Property {
    name: "quorums",
    rule: "elections, commits and reads need exactly a quorum, also of a joint configuration; an invalid message changes nothing",
    share: 3,
    expected: &[],
    play,
};

fn play(context: &mut Context) -> Checked {
    let (rng, bugs) = (&mut context.rng, context.bugs);
    apply_changes(bugs, rng)?;
    for _ in 0..3 {
        let leader = 1 + rng.below(*IDS.end());
        let model = Model::draw(leader, rng);
        lead(model.clone(), leader, bugs, rng)
            .map_err(|why| format!("{why} (member {leader} of {model:?})"))?;
    }
    Ok(())
}

/// A committed change that is not allowed is logged, and leaves the configuration as it is.
fn apply_changes(bugs: SeededBugs, rng: &mut Rng) -> Checked {
    let mut group = Group::new(Model::default(), &Ids::new(), true, bugs);
    for _ in 0..40 {
        let (change, now) = (draw_change(rng), group.now);
        let next = group.model.after(&change);
        let is_allowed = next.is_some();
        group.model = next.unwrap_or(group.model);
        same("the configuration", group.raft(1).apply_conf_change(now, &change), group.model.conf_state())
            .map_err(|why| format!("{why}, after {change:?}"))?;
        let is_logged =
            group.raft(1).take_notes().iter().any(|note| matches!(note, Note::MessageRefused { .. }));
        same("a change is logged as refused", is_logged, !is_allowed)?;
    }
    same("the base of the log", group.raft(1).base(), BASE)
}

fn lead(model: Model, leader: u64, bugs: SeededBugs, rng: &mut Rng) -> Checked {
    // The other members are silent, or reject the candidate for its shorter log.
    let (all, supporters, others_reject, pre_vote) =
        (Ids::from_iter(IDS), draw_ids(leader, rng), rng.coin(), rng.coin());
    let group = &mut Group::new(model, &(&all - &supporters), pre_vote, bugs);
    group.run(leader, ELECTION.times(2), if others_reject { &all } else { &supporters })?;
    let expected = match group.model.is_quorum(&supporters) {
        true => RoleKind::Leader,
        false if others_reject => RoleKind::Follower,
        false if pre_vote => RoleKind::PreCandidate,
        false => RoleKind::Candidate,
    };
    same(format!("the role with the votes of {supporters:?}"), group.raft(leader).status().role, expected)?;
    if expected != RoleKind::Leader {
        return interrupt_campaign(group, leader, rng);
    }
    group.run(leader, HEARTBEAT, &all)?;
    let peers = Vec::from_iter(group.raft(leader).status().peers.iter().map(|peer| peer.id.0));
    same("the peers", peers, group.model.members().into_iter().filter(|id| *id != leader).collect())?;
    let current = draw_ids(leader, rng);
    commit_and_read(group, leader, &current)?;
    if group.model.is_quorum(&current) {
        choose_successor(group, leader, &current, rng)?;
    }
    group.run(leader, HEARTBEAT, &all)?;
    let peer = *rng.pick(&Vec::from_iter(group.model.members()));
    if peer != leader {
        invalid::check(group, leader, peer, rng)?;
    }
    let leader = transfer(group, leader, peer, rng)?;
    for _ in 0..3 {
        if group.model.voters().contains(&leader) {
            change_members(group, leader, rng)?;
        }
    }
    // The first quorum check still counts earlier responses.
    let connected = draw_ids(leader, rng);
    let stays = group.model.voters().contains(&leader) && group.model.is_quorum(&connected);
    (0..2).try_for_each(|_| group.run(leader, ELECTION, &connected))?;
    same(format!("the leader stays with {connected:?}"), group.raft(leader).is_leader(), stays)
}

/// A campaign ends with a snapshot, and with a change that takes the candidate's vote.
fn interrupt_campaign(group: &mut Group, candidate: u64, rng: &mut Rng) -> Checked {
    let (now, model, change) = (group.now, group.model.clone(), draw_change(rng));
    let raft = group.raft(candidate);
    let before = raft.role();
    let goes_on = if rng.permille(200) {
        let snapshot = SnapshotMetadata { index: BASE.0 + 1, term: BASE.1, conf_state: model.conf_state() };
        ensure!(raft.restore(now, &snapshot), "a candidate rejects a newer snapshot");
        false
    } else {
        raft.apply_conf_change(now, &change);
        model.after(&change).unwrap_or(model).voters().contains(&candidate)
    };
    same("the role after an interruption", raft.role(), if goes_on { before } else { RoleKind::Follower })
}

/// The successor has all committed entries, whichever peers respond first after a quorum check. The transfer lasts only
/// while its target is a voter.
fn choose_successor(group: &mut Group, leader: u64, current: &Ids, rng: &mut Rng) -> Checked {
    let (now, mut raft, change) = (group.now + ELECTION, group.raft(leader).clone(), draw_change(rng));
    raft.tick(now);
    for from in draw_ids(0, rng) {
        let kind = MessageType::MsgHeartbeatResp.into();
        let response = Message { r#type: kind, from, to: leader, term: raft.term(), ..Message::default() };
        raft.step(now, MemberId(from), Box::new(response));
    }
    let target = raft.transfer_leadership(now, None).ok();
    ensure!(
        target.is_none_or(|target| current.contains(&target.0)),
        "the successor {target:?} lags behind {current:?}"
    );
    raft.apply_conf_change(now, &change);
    let voters = group.model.after(&change).as_ref().unwrap_or(&group.model).voters();
    same(
        "the target after a change",
        raft.status().transferee,
        target.filter(|target| voters.contains(&target.0)),
    )
}

fn commit_and_read(group: &mut Group, leader: u64, connected: &Ids) -> Checked {
    let (has_quorum, commit) = (group.model.is_quorum(connected), group.raft(leader).commit());
    same("a proposal", group.raft(leader).propose(EntryType::EntryNormal, "entry".into()), Ok(()))?;
    group.run(leader, Span::ZERO, connected)?;
    same("a read", group.raft(leader).read_index(7), Ok(()))?;
    group.run(leader, Span::ZERO, connected)?;
    same(
        format!("the commit index and the confirmed read with {connected:?}"),
        (group.raft(leader).commit(), group.raft(leader).take_read_states().pop()),
        (commit + u64::from(has_quorum), has_quorum.then_some((7, commit + 1))),
    )
}

/// Transfers the leadership at the request of `target` or of the leader. Returns the leader afterwards.
fn transfer(group: &mut Group, leader: u64, target: u64, rng: &mut Rng) -> Checked<u64> {
    let (now, voters) = (group.now, group.model.voters());
    let raft = group.raft(leader);
    let successor = if rng.coin() {
        let kind = MessageType::MsgTransferLeader.into();
        let request =
            Message { r#type: kind, from: target, to: leader, term: raft.term(), ..Message::default() };
        (0..2).for_each(|_| raft.step(now, MemberId(target), Box::new(request.clone())));
        voters.contains(&target).then_some(target)
    } else {
        // All voters are equally suited, so the lowest ID wins.
        let best = voters.into_iter().find(|voter| *voter != leader);
        same(
            "the default target",
            raft.transfer_leadership(now, None),
            best.map(MemberId).ok_or(ClientError::BadLeaderTransferee),
        )?;
        best
    }
    .unwrap_or(leader);
    same(
        "a proposal is accepted",
        raft.propose(EntryType::EntryNormal, "entry".into()).is_ok(),
        successor == leader,
    )?;
    group.run(leader, Span::ZERO, &IDS.collect())?;
    same("the leader after a transfer", group.raft(leader).leader(), Some(MemberId(successor)))?;
    Ok(successor)
}

/// Of two concurrent changes, only the first that is allowed takes effect.
fn change_members(group: &mut Group, leader: u64, rng: &mut Rng) -> Checked {
    let changes = [draw_change(rng), draw_change(rng)];
    let proposer = *rng.pick(&Vec::from_iter(group.model.members()));
    for change in &changes {
        same(
            "a proposal",
            group.raft(proposer).propose(EntryType::EntryConfChangeV2, change.encode_to_vec().into()),
            Ok(()),
        )?;
    }
    group.run(proposer, Span::ZERO, &IDS.collect())?;
    group.run(leader, HEARTBEAT, &IDS.collect())?;
    if let Some(next) = changes.iter().find_map(|change| group.model.after(change)) {
        group.model = next.after(&ConfChangeV2::default()).filter(|_| next.auto_leave).unwrap_or(next);
    }
    let expected = group.model.conf_state();
    let check = |id| same("the configuration", &group.raft(id).conf_state(), &expected);
    expected
        .voters
        .iter()
        .chain(&expected.learners)
        .copied()
        .try_for_each(check)
        .map_err(|why| format!("{why}, after {changes:?}"))
}
