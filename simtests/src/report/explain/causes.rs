//! Causes: events that a kind of violation depends on, even if the verdict does not name them. They outweigh faults, so
//! they stay among the steps shown.
use super::{
    calls::impossible,
    clue::{CAUSE, Clue},
    leases,
    named::Named,
    phrases::note,
    reads,
    rules::{self, Topic},
};
use crate::run::recording::{Fault, Recording};
use detcd_runtime_sim::{Event, Recorded, Slot};
use std::collections::BTreeSet;

/// Words in the names of faults that change what is stored.
const DAMAGE: [&str; 4] = ["bit rot", "misdirected", "flip", "changed pages"];

pub struct Causes<'a> {
    named: &'a Named,
    /// The named members, and the leader that a stale read depends on.
    pub members: BTreeSet<Slot>,
    /// From this time on, each change of the leader is a cause.
    leaders_from: Option<u64>,
    /// When a named member lost the part of its log that it lacks.
    lost_log_at: Option<u64>,
    /// Whether the rule is about what a member has stored.
    is_about_data: bool,
    /// Conclusions from several events.
    pub clues: Vec<Clue>,
}

impl<'a> Causes<'a> {
    pub fn of(recording: &Recording, named: &'a Named) -> Causes<'a> {
        let mut causes = Causes {
            named,
            members: named.members.clone(),
            leaders_from: None,
            lost_log_at: None,
            is_about_data: rules::topics(&recording.verdict.checker).contains(&Topic::Start),
            clues: Vec::new(),
        };
        if named.breaks_lease {
            let grants = recording.calls.iter().filter(|call| named.is_granted_by(call));
            causes.leaders_from = Some(grants.map(|grant| grant.call).min().unwrap_or(0));
        }
        if let Some(read) = impossible(recording)
            && let Some(answer) = reads::answer(recording, read)
        {
            causes.members.insert(answer.leader);
            causes.leaders_from = Some(answer.led_from);
            let at = read.ret.unwrap_or(read.call);
            causes.clues.push(Clue { at, weight: CAUSE, text: answer.text });
        }
        if recording.verdict.checker == "lost-tail" {
            causes.lost_log_at = Some(last_loss(recording, &named.members));
            causes.clues.extend(named.members.iter().map(|member| Clue {
                at: recording.verdict.at,
                weight: CAUSE,
                text: format!("m{} has not noted since then that its log is whole again", member + 1),
            }));
        }
        causes
    }

    pub fn has(&self, kept: &Recorded) -> bool {
        let loses_log =
            |member| self.lost_log_at.is_some_and(|at| at <= kept.at) && self.named.members.contains(&member);
        match &kept.event {
            Event::PowerLoss { member, .. } => loses_log(*member),
            Event::Note { member, line } => {
                let note = note(line);
                if note.starts_with("became leader") {
                    self.leaders_from.is_some_and(|from| from <= kept.at)
                } else if let Some((lease, _)) = leases::expired(note) {
                    self.named.breaks_lease && self.named.leases.contains(&lease)
                } else {
                    note.starts_with("the log ") && loses_log(*member)
                }
            }
            _ => false,
        }
    }

    /// Whether the fault made a named member lose its log, or damaged what the blamed member starts from. Only a lying
    /// disk loses what was synced.
    pub fn has_fault(&self, fault: &Fault) -> bool {
        let loses_log = self.lost_log_at.is_some_and(|at| (fault.from..=fault.upto).contains(&at))
            && fault.text.starts_with("lying disk")
            && fault.members.iter().any(|member| self.named.members.contains(member));
        let damages = DAMAGE.iter().any(|word| fault.text.contains(word))
            && self.named.blamed.is_some_and(|member| fault.members.contains(&member));
        loses_log || damages && self.is_about_data
    }
}

/// The time of the data loss that preceded the last report of missing entries by one of `members`; 0 if there was none.
fn last_loss(recording: &Recording, members: &BTreeSet<Slot>) -> u64 {
    let before = recording.events.iter().rev().filter(|kept| kept.at <= recording.verdict.at);
    let misses = |kept: &&Recorded| {
        matches!(&kept.event, Event::Note { member, line }
            if members.contains(member) && note(line).starts_with("the log ends"))
    };
    let loses = |kept: &&Recorded| match kept.event {
        Event::PowerLoss { member, bytes, .. } => bytes > 0 && members.contains(&member),
        _ => false,
    };
    before.skip_while(|kept| !misses(kept)).find(loses).map_or(0, |kept| kept.at)
}
