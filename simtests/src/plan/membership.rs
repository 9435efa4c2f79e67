//! The membership changes of a plan.
use detcd_runtime_sim::Rng;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A kind of change. The members are picked when its time has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipChange {
    /// A free machine joins.
    Add {
        learner: bool,
    },
    Promote,
    /// A machine joins as a learner and is started only after its promotion, which must be rejected.
    PromoteUnstarted,
    Remove {
        leader: bool,
    },
    /// A member is removed while it is down.
    RemoveDead,
    /// A member gets another peer URL.
    Update,
    Replace {
        leader: bool,
    },
    /// A member is removed, and its machine joins again with an empty disk.
    Rejoin,
    /// A member is added with a peer URL that exists, which must be rejected.
    AddTaken,
    /// A removed member is started again with its old disk.
    Zombie,
    /// More learners than allowed are added concurrently, and promoted concurrently.
    TooManyLearners,
    /// One machine is added several times concurrently.
    SameUrls,
    /// Every voter is removed concurrently.
    RemoveAll,
    /// All machines but one are lost, and a new cluster is forced from that one.
    LoseOthers,
    /// A live voter is removed while too many others are down or cut off, or it is the last one.
    RemoveWhileDown,
    /// A member is added while too many voters are down or cut off.
    AddWhileDown,
    /// A voter is added, and another one before it has started.
    AddBeforeStart,
    /// A learner is promoted that was down while the log grew.
    PromoteLagging,
    /// Changes of unknown or removed members, the promotion of a voter, a taken URL, a learner too many.
    Impossible,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedChange {
    pub at_ns: u64,
    #[serde(rename = "reform")]
    pub membership_change: MembershipChange,
    /// A random number that picks among the possible members and machines.
    #[serde(rename = "lot")]
    pub choice: u64,
}

impl fmt::Display for PlannedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let leader = |leader: bool| if leader { "the leader" } else { "a member" };
        write!(f, "at {} ms: ", self.at_ns / 1_000_000)?;
        match self.membership_change {
            MembershipChange::Add { learner } => {
                write!(f, "add a {}", if learner { "learner" } else { "voter" })
            }
            MembershipChange::Promote => f.write_str("promote a learner"),
            MembershipChange::PromoteUnstarted => {
                f.write_str("try to promote a learner that was never started")
            }
            MembershipChange::Remove { leader: l } => write!(f, "remove {}", leader(l)),
            MembershipChange::RemoveDead => f.write_str("remove a member that is down"),
            MembershipChange::Update => f.write_str("give a member one more URL"),
            MembershipChange::Replace { leader: l } => write!(f, "replace {}", leader(l)),
            MembershipChange::Rejoin => {
                f.write_str("remove a member, and let its machine join with an empty disk")
            }
            MembershipChange::AddTaken => f.write_str("add somebody at an address that is taken"),
            MembershipChange::Zombie => f.write_str("start somebody who was removed"),
            MembershipChange::TooManyLearners => {
                f.write_str("add more learners than there may be, and promote them")
            }
            MembershipChange::SameUrls => f.write_str("add a machine several times at once"),
            MembershipChange::RemoveAll => f.write_str("ask for the removal of all voters at once"),
            MembershipChange::LoseOthers => {
                f.write_str("lose all machines but one, and go on with that one alone")
            }
            MembershipChange::RemoveWhileDown => f.write_str("try to remove a voter that the quorum needs"),
            MembershipChange::AddWhileDown => f.write_str("try to add a member while voters are missing"),
            MembershipChange::AddBeforeStart => f.write_str("add a voter, and another before it has started"),
            MembershipChange::PromoteLagging => f.write_str("try to promote a learner that lags"),
            MembershipChange::Impossible => f.write_str("ask for changes that the member list rules out"),
        }
    }
}

pub fn draw(rng: &mut Rng, storm_ns: u64) -> Vec<PlannedChange> {
    let mut steps: Vec<PlannedChange> = (0..rng.between(2, 10))
        .map(|_| {
            let membership_change = match rng.weighted(&[3, 4, 3, 2, 3, 3, 2, 3, 3, 4, 3, 2, 3]) {
                0 => MembershipChange::Add { learner: false },
                1 => MembershipChange::Add { learner: true },
                2 => MembershipChange::Promote,
                3 => MembershipChange::PromoteUnstarted,
                4 => MembershipChange::Remove { leader: true },
                5 => MembershipChange::Remove { leader: false },
                6 => MembershipChange::RemoveDead,
                7 => MembershipChange::Update,
                8 => MembershipChange::Replace { leader: false },
                9 => MembershipChange::Replace { leader: true },
                10 => MembershipChange::Rejoin,
                11 => MembershipChange::AddTaken,
                _ => MembershipChange::Zombie,
            };
            PlannedChange { at_ns: rng.below(storm_ns), membership_change, choice: rng.u64() }
        })
        .collect();
    steps.sort_by_key(|step| step.at_ns);
    steps
}

/// Draws changes at the limits: too many, too early or all at once, and the loss of all members but one.
pub fn draw_at_the_edges(rng: &mut Rng, storm_ns: u64) -> Vec<PlannedChange> {
    let mut steps = vec![MembershipChange::Add { learner: rng.coin() }];
    for _ in 0..rng.between(1, 7) {
        steps.push(match rng.weighted(&[3, 3, 3, 1, 2, 2, 1, 1, 3, 2, 2, 1, 2]) {
            0 => MembershipChange::Add { learner: false },
            1 => MembershipChange::Add { learner: true },
            2 => MembershipChange::Promote,
            3 => MembershipChange::PromoteUnstarted,
            4 => MembershipChange::Remove { leader: rng.coin() },
            5 => MembershipChange::Replace { leader: rng.coin() },
            6 => MembershipChange::Rejoin,
            7 => MembershipChange::Zombie,
            8 => MembershipChange::TooManyLearners,
            9 => MembershipChange::SameUrls,
            10 => MembershipChange::RemoveAll,
            11 => MembershipChange::RemoveDead,
            _ => MembershipChange::LoseOthers,
        });
    }
    if steps.contains(&MembershipChange::LoseOthers) {
        steps.push(MembershipChange::Add { learner: rng.coin() });
        steps.push(MembershipChange::Add { learner: rng.coin() });
    }
    let mut times: Vec<u64> = steps.iter().map(|_| rng.below(storm_ns)).collect();
    times.sort_unstable();
    let step = |(at_ns, membership_change)| PlannedChange { at_ns, membership_change, choice: rng.u64() };
    times.into_iter().zip(steps).map(step).collect()
}
