//! The recordings of one or several members, played together in the order of their times.
use super::{
    Broken, Events, Folder, Replay, Stop,
    play::See,
    rules::{InTerm, Rules},
};
use detcd_core::MemberId;
use detcd_driver::recorder::{Played, Player, Turn};
use std::{collections::BTreeMap, fmt};

/// Terms shown.
const TERMS: usize = 20;

pub struct Incident<'a> {
    pub replays: Vec<Replay<'a>>,
    rules: Rules,
}

/// Shows each turn to the page and to the rules.
struct Both<'e> {
    events: &'e mut Events,
    rules: &'e mut Rules,
}

impl See for Both<'_> {
    fn begins(&mut self, player: &Player, continues: bool) {
        self.events.begins(player, continues);
        self.rules.begins(player, continues);
    }
    fn takes(&mut self, at: u64, player: &Player, turn: &Turn) {
        self.events.takes(at, player, turn);
        self.rules.takes(player, turn);
    }
    fn decided(&mut self, at: u64, player: &Player, played: &Played) {
        self.events.decided(at, player, played);
        self.rules.decided(at, player, played);
    }
}

impl<'a> Incident<'a> {
    /// Plays until all recordings end, or up to the first broken rule. Errors: a file cannot be read.
    pub fn play(folders: &'a [Folder], stop: Stop, events: &mut Events) -> Result<Incident<'a>, String> {
        let hides_values = folders.iter().flat_map(|folder| &folder.files).any(|(_, head)| head.hides_values);
        let mut rules = Rules::new(hides_values);
        let mut replays: Vec<Replay<'_>> = folders.iter().map(|folder| Replay::new(folder, stop)).collect();
        while rules.broken.is_none() {
            let mut see = Both { events: &mut *events, rules: &mut rules };
            let mut next: Option<(u64, usize)> = None;
            for (place, replay) in replays.iter_mut().enumerate() {
                let at = replay.next_turn(&mut see)?;
                next = at.map(|at| (at, place)).into_iter().chain(next).min();
            }
            let Some((_, place)) = next else { break };
            let Some(replay) = replays.get_mut(place) else { break };
            replay.play_turn(&mut see)?;
        }
        Ok(Incident { replays, rules })
    }

    /// The first broken rule.
    pub fn violation(&self) -> Option<&Broken> {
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
