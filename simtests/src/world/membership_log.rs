//! Membership: the list of members is a function of the applied index, and the same on every member. The roster is a
//! second implementation of the rules for membership changes, which reads the committed entries.
use detcd_core::{Member, MemberId, state::member_json};
use detcd_proto::{
    Message as _,
    raftpb::{ConfChange, ConfChangeType},
};
use detcd_runtime_sim::Slot;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    sync::{Arc, Mutex, PoisonError},
};

/// One member of a list, without the fields that members publish of themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub id: MemberId,
    pub peer_urls: Vec<String>,
    pub is_learner: bool,
}

impl Listed {
    fn of(member: &Member) -> Listed {
        Listed { id: member.id, peer_urls: member.peer_urls.clone(), is_learner: member.is_learner }
    }

    fn describes(&self, member: &Member) -> bool {
        (self.id, self.is_learner) == (member.id, member.is_learner) && self.peer_urls == member.peer_urls
    }
}

type List = Arc<Vec<Listed>>;

/// A membership change that an operator was told has succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledged {
    Added(MemberId),
    Promoted(MemberId),
    Removed(MemberId),
}

#[derive(Clone, Default)]
pub struct Roster(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    /// The most learners that a cluster accepts.
    learners_max: usize,
    acknowledged: Vec<Acknowledged>,
    /// A member that goes on alone with `--force-new-cluster`: all entries of its log count as committed.
    alone: Option<Slot>,
    /// The list from each index on, ascending by id.
    lists: BTreeMap<u64, List>,
    removed: BTreeSet<MemberId>,
    /// The last committed entry that was read.
    read: u64,
    compared: u64,
}

impl Roster {
    pub fn new(learners_max: usize) -> Roster {
        Roster(Arc::new(Mutex::new(Inner { learners_max, ..Inner::default() })))
    }

    fn with<T>(&self, f: impl FnOnce(&mut Inner) -> T) -> T {
        f(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Reads the next committed entry. `change` is its membership change, if it is one.
    pub fn committed(&self, index: u64, change: Option<&[u8]>) {
        self.with(|inner| {
            inner.read = index;
            let change = change.and_then(|bytes| ConfChange::decode(bytes).ok());
            if let Some(change) = change.filter(|change| change.node_id != 0) {
                let mut list = inner.newest().to_vec();
                if apply(&mut list, &mut inner.removed, &change, inner.learners_max) {
                    inner.lists.insert(index, Arc::new(list));
                }
            }
        });
    }

    /// The members after all committed entries that were read.
    pub fn newest(&self) -> List {
        self.with(|inner| inner.newest())
    }

    /// The voters for the entry at this index: by all changes before it, and without the last of them, which the leader
    /// need not have applied yet.
    pub fn voters_of(&self, index: u64) -> [Vec<MemberId>; 2] {
        self.with(|inner| {
            let mut lists = inner.lists.range(..index).rev().map(|(_, list)| list.clone());
            let now = lists.next().unwrap_or_default();
            let before = lists.next().unwrap_or_else(|| now.clone());
            let voters = |list: &List| {
                list.iter().filter(|member| !member.is_learner).map(|member| member.id).collect()
            };
            [voters(&now), voters(&before)]
        })
    }

    /// Compares a member's list with the log's.
    pub fn look(&self, slot: Slot, applied: u64, members: &[Member]) -> Option<String> {
        self.with(|inner| {
            if applied > inner.read {
                return None;
            }
            let expected = inner.lists.range(..=applied).next_back().map(|(_, list)| list.clone());
            let expected = expected.unwrap_or_default();
            inner.compared += 1;
            if members.len() == expected.len()
                && expected.iter().zip(members).all(|(listed, member)| listed.describes(member))
            {
                return None;
            }
            let shown: Vec<Listed> = members.iter().map(Listed::of).collect();
            Some(format!(
                "m{} lists after {applied} entries{}, and the log says{}",
                slot + 1,
                told(&shown),
                told(&expected)
            ))
        })
    }

    /// An operator was told that a change has succeeded.
    pub fn acknowledge(&self, change: Acknowledged) {
        self.with(|inner| inner.acknowledged.push(change));
    }

    /// Finds an acknowledged change that is not in the log.
    pub fn lacks(&self) -> Option<String> {
        self.with(|inner| {
            let listed = |id: MemberId, is_voter: bool| {
                let mut members = inner.lists.values().flat_map(|list| list.iter());
                members.any(|member| member.id == id && !(is_voter && member.is_learner))
            };
            let is_done = |change: &&Acknowledged| match **change {
                Acknowledged::Added(id) => listed(id, false),
                Acknowledged::Promoted(id) => listed(id, true),
                Acknowledged::Removed(id) => inner.removed.contains(&id),
            };
            let lost = inner.acknowledged.iter().find(|change| !is_done(change))?;
            Some(format!("an operator was told of {lost:?}, and the log does not say so"))
        })
    }

    /// A member is about to go on alone, or no longer is the only one.
    pub fn leave_alone(&self, slot: Option<Slot>) {
        self.with(|inner| inner.alone = slot);
    }

    pub fn alone(&self) -> Option<Slot> {
        self.with(|inner| inner.alone)
    }

    /// The number of compared lists.
    pub fn compared(&self) -> u64 {
        self.with(|inner| inner.compared)
    }
}

impl Inner {
    fn newest(&self) -> List {
        self.lists.values().next_back().cloned().unwrap_or_default()
    }
}

/// Returns false if the change has no effect.
fn apply(
    list: &mut Vec<Listed>,
    removed: &mut BTreeSet<MemberId>,
    change: &ConfChange,
    learners_max: usize,
) -> bool {
    let id = MemberId(change.node_id);
    if removed.contains(&id) {
        return false;
    }
    let described = member_json::decode(change.context.as_deref().unwrap_or_default());
    let place = list.iter().position(|member| member.id == id);
    let taken = |list: &[Listed], urls: &[String]| {
        list.iter().any(|member| member.id != id && member.peer_urls.iter().any(|url| urls.contains(url)))
    };
    let kind = ConfChangeType::try_from(change.r#type);
    match (kind, place, described) {
        (Ok(ConfChangeType::ConfChangeRemoveNode), Some(place), _) => {
            list.remove(place);
            removed.insert(id);
        }
        (Ok(ConfChangeType::ConfChangeUpdateNode), Some(place), Some(described)) => {
            if taken(list, &described.member.peer_urls) {
                return false;
            }
            list[place].peer_urls = described.member.peer_urls;
        }
        (Ok(ConfChangeType::ConfChangeAddNode), Some(place), Some(described)) if described.is_promote => {
            return std::mem::replace(&mut list[place].is_learner, false);
        }
        (
            Ok(ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode),
            None,
            Some(described),
        ) if !described.is_promote => {
            if taken(list, &described.member.peer_urls) {
                return false;
            }
            let is_learner = kind == Ok(ConfChangeType::ConfChangeAddLearnerNode);
            if is_learner && list.iter().filter(|member| member.is_learner).count() >= learners_max {
                return false;
            }
            list.push(Listed { id, peer_urls: described.member.peer_urls, is_learner });
            list.sort_by_key(|member| member.id);
        }
        _ => return false,
    }
    true
}

fn told(list: &[Listed]) -> String {
    let mut text = String::new();
    for Listed { id, peer_urls, is_learner } in list {
        let role = if *is_learner { " (learner)" } else { "" };
        write!(text, " {id}{role} at {}", peer_urls.join(",")).expect("a String takes everything");
    }
    text
}
