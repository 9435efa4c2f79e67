//! The recordings of one or several members, replayed together in time order.
use super::{
    events::Events,
    folder::Folder,
    replay::{Observers, Replay, Stop},
    rules::{InTerm, Rules, Violation},
};
use detcd_core::MemberId;
use std::{collections::BTreeMap, fmt};

/// The number of most recent terms that are printed.
const TERMS: usize = 20;

pub struct Incident<'a> {
    pub replays: Vec<Replay<'a>>,
    rules: Rules,
}

impl<'a> Incident<'a> {
    /// Replays until all recordings end, or up to the first broken rule. Errors: a file cannot be read.
    pub fn replay(folders: &'a [Folder], stop: Stop, events: &mut Events) -> Result<Incident<'a>, String> {
        let hides_values = folders.iter().flat_map(|folder| &folder.files).any(|(_, head)| head.is_redacted);
        let mut rules = Rules::new(hides_values);
        let mut replays: Vec<Replay<'_>> = folders.iter().map(|folder| Replay::new(folder, stop)).collect();
        while rules.broken.is_none() {
            let mut observers = Observers { events: &mut *events, rules: &mut rules };
            let mut next: Option<(u64, usize)> = None;
            for (index, replay) in replays.iter_mut().enumerate() {
                let at = replay.next_turn(&mut observers)?;
                next = at.map(|at| (at, index)).into_iter().chain(next).min();
            }
            let Some((_, index)) = next else { break };
            replays[index].play_turn(&mut observers)?;
        }
        Ok(Incident { replays, rules })
    }

    /// The first broken rule.
    pub fn violation(&self) -> Option<&Violation> {
        self.rules.broken.as_ref()
    }
}

/// The members' logs side by side: each term with its leader, and the entries of each member.
impl fmt::Display for Incident<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = |members: &BTreeMap<MemberId, InTerm>| -> Vec<String> {
            let one =
                |(member, held): (&MemberId, &InTerm)| format!("{member}: {} to {}", held.first, held.last);
            members.iter().map(one).collect()
        };
        let terms: Vec<_> = self.rules.terms().rev().take(TERMS).collect();
        for (term, leader, members) in terms.into_iter().rev() {
            let leader = leader.map_or_else(|| "an unknown leader".to_owned(), |leader| leader.to_string());
            writeln!(f, "term {term:<6} led by {leader:<18} entries of {}", entries(members).join(", "))?;
        }
        Ok(())
    }
}
