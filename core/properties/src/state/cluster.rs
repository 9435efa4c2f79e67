//! Entries about members and versions, and entries that no member can apply.
use super::{entries, same};
use detcd_core::{
    ClientError, Config, Member, MemberId, SeededBugs,
    state::{ApplyEvent, State, bootstrap_entries},
    version::SERVER_VERSION,
};
use detcd_proto::{
    etcdserverpb::InternalRaftRequest,
    membershippb::{
        Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest, DowngradeInfoSetRequest,
    },
    raftpb::{
        ConfChange,
        ConfChangeType::{
            self, ConfChangeAddLearnerNode as AddLearner, ConfChangeAddNode as Add,
            ConfChangeRemoveNode as Remove, ConfChangeUpdateNode as Update,
        },
        Entry,
    },
};
use detcd_runtime_sim::{Rng, founder, peer_url};
use detcd_testkit::{difference::is_equal, property::Stage};
use std::collections::{BTreeMap, BTreeSet};

/// etcd's `ValidateConfigurationChange`.
#[derive(Default)]
struct Roster {
    members: BTreeMap<MemberId, Member>,
    removed: BTreeSet<MemberId>,
    learners_max: usize,
}

impl Roster {
    fn change(&mut self, kind: ConfChangeType, member: Member, is_promote: bool) -> Result<(), ClientError> {
        let id = member.id;
        let is_taken =
            self.members.values().any(|other| other.id != id && other.peer_urls == member.peer_urls);
        let learners = self.members.values().filter(|other| other.is_learner).count();
        match (kind, self.members.get_mut(&id)) {
            (Update | Remove, None) => return Err(ClientError::MemberNotFound),
            (_, None) if is_promote || self.removed.contains(&id) => return Err(ClientError::MemberNotFound),
            (Remove, _) => self.removed.extend(self.members.remove(&id).map(|_| id)),
            (Add, Some(old)) if is_promote && old.is_learner => old.is_learner = false,
            (Add, Some(_)) if is_promote => return Err(ClientError::MemberNotLearner),
            (Add | AddLearner, Some(_)) => return Err(ClientError::MemberExist),
            _ if is_taken => return Err(ClientError::PeerURLExist),
            (Update, Some(old)) => old.peer_urls = member.peer_urls,
            (AddLearner, None) if learners >= self.learners_max => return Err(ClientError::TooManyLearners),
            (Add | AddLearner, None) => self.members.extend([(id, member)]),
        }
        Ok(())
    }
}

pub fn check(rng: &mut Rng, bugs: SeededBugs) -> Result<(), String> {
    let mut roster = Roster { learners_max: rng.index(3), ..Roster::default() };
    let mut state = State::new(&Config { max_learners: roster.learners_max, bugs, ..Stage::config(0, 1) });
    let mut founders = [0, 1, 2].map(founder);
    let first_entries = bootstrap_entries(&founders);
    founders.swap(rng.index(2), 2);
    same("the first entries for reordered founders", bootstrap_entries(&founders), first_entries)?;
    for index in 1..30 {
        let kind = *rng.pick(&[Add, Add, Add, AddLearner, AddLearner, Update, Update, Remove]);
        let member = Member {
            peer_urls: vec![peer_url(rng.index(6))],
            is_learner: kind == AddLearner,
            ..founder(rng.index(5))
        };
        let (id, is_promote) = (member.id, kind == Add && rng.coin());
        let result =
            state.apply(&entries::of_change(index, kind, member.clone(), is_promote), &mut Vec::new());
        let expected = roster.change(kind, member, is_promote);
        let told = if expected.is_ok() { id.0 } else { 0 };
        same(format_args!("{kind:?}"), (result.request_id, result.outcome.map(drop)), (index, expected))?;
        ensure!(
            matches!(&result.event, ApplyEvent::MembershipChanged(change) if change.node_id == told),
            "Raft is told {:?}",
            result.event
        );
        same("the members", Vec::from_iter(state.members.iter()), Vec::from_iter(roster.members.values()))?;
        same("the removed members", &*state.members.removed(), &roster.removed)?;
        if index % 3 == 0 {
            check_announcement(&mut state, &mut roster, rng)?;
            let (entry, before) = (malformed(rng), state.view());
            let event = state.apply(&entry, &mut Vec::new()).event;
            ensure!(
                matches!(event, ApplyEvent::Unsupported(_)) && is_equal(&before, &state.view()),
                "{entry:?} does not stop the member cleanly"
            );
        }
    }
    Ok(())
}

/// A member's attributes, a cluster version or a downgrade.
fn check_announcement(state: &mut State, roster: &mut Roster, rng: &mut Rng) -> Result<(), String> {
    let (mut request, mut versions) =
        (InternalRaftRequest::default(), [state.cluster_version.clone(), state.downgrade.clone()]);
    let ver = String::from(*rng.pick(&["3.5.0", "3.6.9", &SERVER_VERSION.to_string(), "9.0.0", "three"]));
    // `None` stands for an unsupported entry.
    let expected = match rng.below(3) {
        0 => {
            let (id, name, client_urls) = (founder(rng.index(5)).id, ver.clone(), vec![ver]);
            let member_attributes = Some(Attributes { name: name.clone(), client_urls: client_urls.clone() });
            request.cluster_member_attr_set =
                Some(Box::new(ClusterMemberAttrSetRequest { member_id: id.0, member_attributes }));
            let published = roster.members.get_mut(&id).map(|member| {
                (member.name, member.client_urls) = (name, client_urls);
                ApplyEvent::MemberPublished(id)
            });
            published.or(roster.removed.contains(&id).then_some(ApplyEvent::None))
        }
        1 => {
            request.cluster_version_set = Some(Box::new(ClusterVersionSetRequest { ver: ver.clone() }));
            ver.starts_with('3').then(|| ApplyEvent::ClusterVersion(versions[0].insert(ver.into()).clone()))
        }
        _ => {
            versions[1] = rng.coin().then(|| ver.clone().into());
            request.downgrade_info_set =
                Some(Box::new(DowngradeInfoSetRequest { enabled: versions[1].is_some(), ver }));
            Some(ApplyEvent::None)
        }
    };
    let event = state.apply(&entries::of_request(1, &request), &mut Vec::new()).event;
    same(
        "the event of an announcement",
        Some(event).filter(|event| !matches!(event, ApplyEvent::Unsupported(_))),
        expected,
    )?;
    same("the versions", [state.cluster_version.clone(), state.downgrade.clone()], versions)
}

fn malformed(rng: &mut Rng) -> Entry {
    let raw = |kind: u64, data: &'static [u8]| Entry {
        r#type: kind as i32,
        data: Some(data.into()),
        ..Entry::default()
    };
    match rng.below(3) {
        0 => raw(rng.below(4), b"\xff"),
        // Only an ID, and an unknown request.
        1 => raw(0, rng.pick::<&[u8]>(&[b"\x08\x01", b"\xc2\x57\x00"])),
        _ => {
            let context = rng.coin().then(|| r#"{"id":98,"peerURLs":[]}"#.into());
            let change = ConfChange { id: 1, r#type: *rng.pick(&[0, 2, 3, 9]), node_id: 99, context };
            Entry { r#type: 1, ..entries::of_request(1, &change) }
        }
    }
}
