//! A leader probes a follower until the follower accepts its first append of the term. Two rules hold until then.
//!
//! - Each rejection lets the leader skip a whole term of its log (Raft paper §5.3). So the follower rejects at most one
//!   probed index per term. A resent or duplicated probe has the same index, and counts once.
//! - Only one probe is in flight at a time. The leader sends the next only after a response.
//!
//! Later rejections are caused by lost messages, and the leader's in-flight window bounds them.
use super::CHECKER;
use detcd_proto::raftpb::{Message, MessageType};
use detcd_runtime_sim::{Slot, World, observer};
use std::collections::{BTreeMap, BTreeSet};

/// A search over this many entries is counted as long.
const LONG_ENTRIES: u64 = 25;

/// The searches by term, leader and follower. None: the search has ended, or is not judged.
#[derive(Default)]
pub struct ProbePace(BTreeMap<(u64, u64, u64), Option<Search>>);

/// A leader's search for the last entry that a follower has in common with it.
#[derive(Default)]
struct Search {
    /// The term of the leader's entry at each index that it has probed.
    probed: BTreeMap<u64, u64>,
    rejected: BTreeSet<u64>,
    /// The probes sent, and the responses that have reached the leader.
    probes: u64,
    responses: u64,
}

impl Search {
    fn probe(&mut self, index: u64, log_term: u64) -> Option<String> {
        self.probed.insert(index, log_term);
        self.probes += 1;
        let (probes, responses) = (self.probes, self.responses);
        (probes > responses + 1).then(|| format!("it has sent {probes} probes for {responses} responses"))
    }

    fn reject(&mut self, index: u64) -> Option<String> {
        self.rejected.insert(index);
        let terms: BTreeSet<_> = self.rejected.iter().map(|index| self.probed.get(index)).collect();
        // A snapshot of an earlier leader may replace the follower's log meanwhile, once.
        (self.rejected.len() > terms.len() + 1).then(|| {
            let (indexes, terms) = (&self.rejected, terms.len());
            format!(
                "its probes at the indexes {indexes:?} were rejected, and they lie in {terms} of its terms"
            )
        })
    }

    fn count(&self, world: &mut World) {
        let (Some(first), Some((last, _))) = (self.rejected.last(), self.probed.first_key_value()) else {
            return;
        };
        world.count("judged: searches for a matching entry");
        if first.saturating_sub(*last) >= LONG_ENTRIES {
            world.count("judged: searches for a matching entry far back");
        }
    }
}

impl ProbePace {
    fn of_leader(&mut self, message: &Message) -> &mut Option<Search> {
        self.0.entry((message.term, message.from, message.to)).or_insert_with(|| Some(Search::default()))
    }

    fn of_follower(&mut self, message: &Message) -> &mut Option<Search> {
        self.0.entry((message.term, message.to, message.from)).or_insert_with(|| Some(Search::default()))
    }

    fn sending(&mut self, from: Slot, to: Slot, message: &Message, world: &mut World) -> Option<()> {
        let (leader, follower, text) = match MessageType::try_from(message.r#type).ok()? {
            MessageType::MsgApp => {
                (from, to, self.of_leader(message).as_mut()?.probe(message.index, message.log_term)?)
            }
            // Stop checking: the leader probes after the snapshot's index, and backs up again if it is not installed
            // yet.
            MessageType::MsgSnap => return self.of_leader(message).take().map(drop),
            MessageType::MsgAppResp if message.reject => {
                (to, from, self.of_follower(message).as_mut()?.reject(message.index)?)
            }
            MessageType::MsgAppResp => return self.of_follower(message).take().map(|it| it.count(world)),
            _ => return None,
        };
        let (leader, follower) = (leader + 1, follower + 1);
        world.report_violation(
            CHECKER,
            format!("m{leader} is slow to find where m{follower}'s log matches: {text}"),
        );
        None
    }

    fn delivering(&mut self, message: &Message) {
        let is_response = [MessageType::MsgAppResp as i32, MessageType::MsgHeartbeatResp as i32];
        if is_response.contains(&message.r#type)
            && let Some(search) = self.of_follower(message)
        {
            search.responses += 1;
        }
    }

    /// Stops checking a restarted follower: its log may be shorter than its earlier rejection hints implied.
    fn booting(&mut self, id: u64) {
        for (_, search) in self.0.iter_mut().filter(|((.., follower), _)| *follower == id) {
            search.take_if(|search| !search.rejected.is_empty());
        }
    }
}

observer! {
    impl Observer for ProbePace (&mut self, world) {
        Sending { from, to, message } => { self.sending(from, to, message, world); }
        Delivering { message, .. } => { self.delivering(message) }
        Booting { member } => { self.booting(world.id_of(member).0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first finding of a search whose probes, by index and term, are all rejected.
    fn rejected(probes: &[(u64, u64)]) -> Option<String> {
        let mut search = Search::default();
        probes.iter().find_map(|&(index, term)| {
            let found = search.probe(index, term).or_else(|| search.reject(index));
            search.responses += 1;
            found
        })
    }

    #[test]
    fn each_rejection_must_skip_a_term() {
        assert_eq!(rejected(&[(90, 7), (90, 7), (90, 7), (60, 5), (30, 4), (10, 2)]), None);
        assert!(rejected(&[(90, 7), (89, 7), (88, 7)]).is_some_and(|text| text.contains("{88, 89, 90}")));
    }

    #[test]
    fn a_probe_waits_for_a_response() {
        let mut search = Search::default();
        assert_eq!(search.probe(9, 1), None);
        assert!(search.probe(9, 1).is_some());
    }
}
