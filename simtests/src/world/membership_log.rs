//! The members of the cluster as its committed entries name them: a second implementation of the rules for membership
//! changes. The operator picks members from it, and checkers compare the members' own lists with it.
use detcd_core::{MemberId, state::member_json};
use detcd_proto::{
    Message as _,
    raftpb::{ConfChange, ConfChangeType},
};
use detcd_runtime_sim::Slot;
use detcd_testkit::shared::Shared;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

/// One member of a list, without the fields that members publish of themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedMember {
    pub id: MemberId,
    pub peer_urls: Vec<String>,
    pub is_learner: bool,
}

type List = Arc<Vec<ListedMember>>;

/// A membership change that was acknowledged to the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledged {
    Added(MemberId),
    Promoted(MemberId),
    Removed(MemberId),
}

/// A membership change, as a request and an entry both name it. An addition is known by its peer URLs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    Add(Vec<String>),
    Promote(MemberId),
    Remove(MemberId),
    Update(MemberId, Vec<String>),
}

impl Change {
    fn of(change: &ConfChange) -> Option<Change> {
        let id = MemberId(change.node_id);
        let described = member_json::decode(change.context.as_deref().unwrap_or_default());
        Some(match (ConfChangeType::try_from(change.r#type).ok()?, described) {
            (ConfChangeType::ConfChangeRemoveNode, _) => Change::Remove(id),
            (ConfChangeType::ConfChangeUpdateNode, described) => {
                Change::Update(id, described?.member.peer_urls)
            }
            (_, Some(described)) if described.is_promote => Change::Promote(id),
            (_, described) => Change::Add(described?.member.peer_urls),
        })
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Add(urls) => write!(f, "the addition of {}", urls.join(",")),
            Change::Promote(id) => write!(f, "the promotion of {id}"),
            Change::Remove(id) => write!(f, "the removal of {id}"),
            Change::Update(id, urls) => write!(f, "the move of {id} to {}", urls.join(",")),
        }
    }
}

/// How often a change has taken effect.
#[derive(Clone, Copy, Debug, Default)]
pub struct Effects {
    pub all: usize,
    /// The count without entries committed by `--force-new-cluster`, which makes membership changes itself.
    pub unforced: usize,
}

#[derive(Clone, Default)]
pub struct MembershipLog(Shared<Inner>);

#[derive(Default)]
struct Inner {
    /// Maximum number of learners in the cluster.
    learners_max: usize,

    /// A member that goes on alone with `--force-new-cluster`: all entries of its log count as committed.
    alone: Option<Slot>,
    /// The list from each index on, ascending by ID.
    lists: BTreeMap<u64, List>,
    removed: BTreeSet<MemberId>,
    effects: BTreeMap<Change, Effects>,
    /// The last committed entry that was read.
    read: u64,
}

impl MembershipLog {
    pub fn new(learners_max: usize) -> MembershipLog {
        MembershipLog(Shared::new(Inner { learners_max, ..Inner::default() }))
    }

    /// Reads the next committed entry. `change` is its membership change, if it is one.
    pub fn committed(&self, index: u64, change: Option<&[u8]>) {
        self.0.with(|inner| {
            inner.read = index;
            let change = change.and_then(|bytes| ConfChange::decode(bytes).ok());
            if let Some(change) = change.filter(|change| change.node_id != 0) {
                let mut list = inner.newest().to_vec();
                if apply(&mut list, &mut inner.removed, &change, inner.learners_max) {
                    inner.lists.insert(index, Arc::new(list));
                    if let Some(change) = Change::of(&change) {
                        let effects = inner.effects.entry(change).or_default();
                        effects.all += 1;
                        effects.unforced += usize::from(inner.alone.is_none());
                    }
                }
            }
        });
    }

    /// The members after all committed entries that were read.
    pub fn newest(&self) -> List {
        self.0.lock().newest()
    }

    /// The two possible voter sets for the entry at `index`: with all earlier changes, and without the last change,
    /// which the leader may not have applied yet.
    pub fn voters_of(&self, index: u64) -> [Vec<MemberId>; 2] {
        self.0.with(|inner| {
            let mut lists = inner.lists.range(..index).rev().map(|(_, list)| list.clone());
            let now = lists.next().unwrap_or_default();
            let before = lists.next().unwrap_or_else(|| now.clone());
            let voters = |list: &List| {
                list.iter().filter(|member| !member.is_learner).map(|member| member.id).collect()
            };
            [voters(&now), voters(&before)]
        })
    }

    /// The members after the entry at this index; None if it has not been read yet.
    pub fn at(&self, index: u64) -> Option<List> {
        self.0.with(|inner| {
            let list = inner.lists.range(..=index).next_back().map(|(_, list)| list.clone());
            (index <= inner.read).then(|| list.unwrap_or_default())
        })
    }

    /// Whether the entries that were read contain this change.
    pub fn contains(&self, change: Acknowledged) -> bool {
        self.0.with(|inner| {
            let mut members = inner.lists.values().flat_map(|list| list.iter());
            match change {
                Acknowledged::Added(id) => members.any(|member| member.id == id),
                Acknowledged::Promoted(id) => members.any(|member| member.id == id && !member.is_learner),
                Acknowledged::Removed(id) => inner.removed.contains(&id),
            }
        })
    }

    /// How often the entries that were read have made this change.
    pub fn effects(&self, change: &Change) -> Effects {
        self.0.lock().effects.get(change).copied().unwrap_or_default()
    }

    /// Sets the member that is about to start with `--force-new-cluster`, or clears it.
    pub fn set_sole_survivor(&self, slot: Option<Slot>) {
        self.0.with(|inner| inner.alone = slot);
    }

    pub fn alone(&self) -> Option<Slot> {
        self.0.lock().alone
    }
}

impl Inner {
    fn newest(&self) -> List {
        self.lists.values().next_back().cloned().unwrap_or_default()
    }
}

/// Returns false if the change has no effect.
fn apply(
    list: &mut Vec<ListedMember>,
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
    let taken = |list: &[ListedMember], urls: &[String]| {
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
            list.push(ListedMember { id, peer_urls: described.member.peer_urls, is_learner });
            list.sort_by_key(|member| member.id);
        }
        _ => return false,
    }
    true
}
