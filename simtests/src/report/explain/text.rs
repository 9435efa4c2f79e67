//! An explanation as text. The verdict and its cause come first, in lines of at most a hundred characters.
use super::{
    clue::{Clue, ROOT},
    needed::{Needed, SEEDS, kind, member_hit, phrase},
    phrases::{count, relative, without_padding},
    rules,
    sentence::sentence,
    words,
};
use crate::{
    plan::{Plan, parts::PlanPart},
    run::{
        actors::FIRST_WATCHER,
        recording::{
            Recording,
            blame::{Blame, blame},
            derive::{self, Role},
        },
    },
};
use detcd_runtime_sim::Event;
use std::{collections::BTreeMap, fmt};

const WIDTH: usize = 100;

/// The amount of detail in an explanation.
#[derive(Clone, Copy, Debug)]
pub struct Detail {
    /// The number of events that only concern what the verdict names.
    pub events: usize,
    /// Also show the plan, the full report, and each part that the failure does not need.
    pub everything: bool,
}

pub struct Explanation<'a> {
    pub(super) plan: &'a Plan,
    pub(super) recording: &'a Recording,
    /// The parts of the plan that the failure needs; None without a search.
    pub(super) needed: Option<Needed>,
    /// The violation itself, and what led to it.
    pub(super) steps: Vec<Clue>,
    pub(super) others: Vec<Clue>,
    pub(super) detail: Detail,
}

impl fmt::Display for Explanation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        wrapped(f, &format!("{}: ", self.recording.verdict.checker), "  ", &sentence(self.recording))?;
        let (roots, steps): (Vec<Clue>, Vec<Clue>) =
            self.steps.iter().cloned().partition(|clue| clue.weight >= ROOT);
        self.show_blame(f, &roots)?;
        if !steps.is_empty() {
            writeln!(f, "\nSteps to the violation")?;
            self.show_events(f, &steps)?;
        }
        wrapped(f, "  Then ", "    ", &self.members_at_violation())?;
        if let Some(needed) = &self.needed {
            self.show_needed(f, needed)?;
        }
        if !self.others.is_empty() {
            writeln!(f, "\nOther events that concern it")?;
            self.show_events(f, &self.others)?;
        }
        writeln!(f)?;
        self.show_settings(f)?;
        if self.detail.everything {
            writeln!(f, "\nThe checker's full report\n{}", self.recording.verdict.text)?;
            write!(f, "\nThe plan\n{}", self.plan)?;
        }
        Ok(())
    }
}

impl Explanation<'_> {
    /// The broken rule, the member that broke it, and the steps that went wrong.
    fn show_blame(&self, f: &mut fmt::Formatter<'_>, roots: &[Clue]) -> fmt::Result {
        const INDENT: &str = "          ";
        if let Some(rule) = rules::of(&self.recording.verdict.checker) {
            wrapped(f, "  Rule:   ", INDENT, rule.sentence)?;
        }
        if let Some(Blame { member, why }) = blame(self.recording) {
            let why = why.map_or(String::new(), |why| format!(", which {why}"));
            wrapped(f, "  Member: ", INDENT, &format!("m{}{why}", member + 1))?;
        }
        for root in roots {
            let at = relative(root.at, self.recording.verdict.at);
            wrapped(f, "  Cause:  ", INDENT, &format!("at {at}, {}", without_padding(&root.text)))?;
        }
        Ok(())
    }

    fn show_events(&self, f: &mut fmt::Formatter<'_>, events: &[Clue]) -> fmt::Result {
        for clue in events {
            let at = relative(clue.at, self.recording.verdict.at);
            wrapped(f, &format!("{at:>12}  "), "                ", &clue.text)?;
        }
        Ok(())
    }

    /// The role, term and log of each member at the violation.
    fn members_at_violation(&self) -> String {
        let at = self.recording.verdict.at;
        let tracks = derive::tracks(self.recording);
        let members = tracks.iter().enumerate().map(|(member, track)| {
            let name = format!("m{}", member + 1);
            let statuses =
                || self.recording.raft_statuses.iter().filter(move |status| status.member == member);
            let status = statuses().rfind(|status| status.at <= at).copied().unwrap_or_default();
            let (term, commit, last) = (status.term, status.commit, status.last_index);
            let Some(span) = track.roles.iter().rfind(|span| span.from <= at) else {
                return format!("{name} is down");
            };
            let role = match span.is {
                Role::Leader => "leads",
                Role::Follower => "follows",
                Role::Unknown => return format!("{name} is not recorded"),
                Role::Candidate | Role::PreCandidate => "campaigns",
                Role::Booting => return format!("{name} boots"),
                Role::Down if self.is_unused_spare(member) => return format!("{name} is an unused spare"),
                Role::Down => return format!("{name} is down"),
            };
            // A leader's own entries follow the entries that it had when elected.
            let before =
                statuses().rfind(|status| status.at < span.from).map_or(0, |status| status.last_index);
            let is_new = span.is == Role::Leader && commit <= before;
            let note = if is_new { ", and has announced no commit of this term" } else { "" };
            format!("{name} {role}, term {term}, commit {commit} of {last}{note}")
        });
        members.collect::<Vec<_>>().join("; ")
    }

    /// Whether a machine that may join has not booted before the violation.
    fn is_unused_spare(&self, slot: usize) -> bool {
        let mut before = self.recording.events.iter().filter(|kept| kept.at <= self.recording.verdict.at);
        slot >= self.plan.settings.members
            && !before.any(|kept| matches!(kept.event, Event::Boot { member, .. } if member == slot))
    }

    fn show_needed(&self, f: &mut fmt::Formatter<'_>, needed: &Needed) -> fmt::Result {
        let Needed { needs, superfluous, failures, runs, is_complete } = needed;
        let at = self.recording.verdict.at;
        let sure = if *is_complete { "The failure needs" } else { "The failure needs at most" };
        let rate = failures.map_or(String::new(), |n| format!("; with only this, {n} of {SEEDS} seeds fail"));
        let blamed = blame(self.recording).filter(|_| failures.is_some());
        let rate = rate + &blamed.map_or(String::new(), |blame| format!(" at m{}", blame.member + 1));
        writeln!(f, "\n{sure} ({runs} runs without parts of the plan{rate})")?;
        let (faults, others): (Vec<_>, Vec<_>) = needs.iter().partition(|need| need.part.is_fault());
        if faults.is_empty() {
            writeln!(f, "  no fault")?;
        }
        for need in faults {
            let without = match need.failures {
                Some(0) => " (no run fails without it)".to_owned(),
                Some(n) => format!(" (without it, {n} of {SEEDS} seeds fail)"),
                None => String::new(),
            };
            wrapped(f, "  ", "    ", &format!("{}{without}", self.fault(need.part)))?;
        }
        // The options of a few watchers may matter, but a long list only fills the screen.
        let is_long = others.len() > 4;
        let others = others.iter().map(|need| match need.part {
            PlanPart::Watcher(i) if is_long => format!("watcher {}", FIRST_WATCHER + i),
            part => phrase(self.plan, part, at),
        });
        let others: Vec<String> = others.collect();
        if is_long && !is_complete {
            let n = others.len();
            writeln!(f, "  and perhaps some of {n} clients, watchers and settings: try a longer --budget")?;
        } else if !others.is_empty() {
            wrapped(f, "  and ", "    ", &others.join(", "))?;
        }
        if self.detail.everything {
            for &part in superfluous {
                wrapped(f, "  not needed: ", "    ", &phrase(self.plan, part, at))?;
            }
            return Ok(());
        }
        if superfluous.is_empty() {
            return Ok(());
        }
        let mut kinds: BTreeMap<String, usize> = BTreeMap::new();
        for &part in superfluous {
            *kinds.entry(kind(self.plan, part)).or_default() += 1;
        }
        let named = |(kind, n): (String, usize)| if n == 1 { kind } else { format!("{kind} ({n})") };
        let text = kinds.into_iter().map(named).collect::<Vec<_>>().join(", ");
        wrapped(f, "  not needed: ", "    ", &text)
    }

    /// A fault that the failure needs, with the member that a triggered one hit.
    fn fault(&self, part: PlanPart) -> String {
        let at = self.recording.verdict.at;
        let PlanPart::TriggeredFault(i) = part else { return phrase(self.plan, part, at) };
        let triggered = &self.plan.triggered_faults[i];
        match member_hit(triggered, self.recording) {
            Some(member) => words::planned(triggered, &format!("m{}", member + 1), at),
            None => phrase(self.plan, part, at),
        }
    }

    fn show_settings(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = &self.plan.settings;
        let text = format!(
            "{}, {}, heartbeat {} ms, election {} ms, pre-vote {}, a checkpoint after {} entries; the violation is at \
             {:.3} s of {}",
            count(settings.members, "member"),
            count(self.plan.clients as usize, "client"),
            settings.heartbeat.as_millis(),
            settings.election.as_millis(),
            if settings.pre_vote { "on" } else { "off" },
            settings.snapshot_count,
            self.recording.verdict.at as f64 / 1e9,
            self.recording.title,
        );
        wrapped(f, "Settings: ", "  ", &text)
    }
}

/// Writes a paragraph whose later lines are indented.
fn wrapped(f: &mut fmt::Formatter<'_>, first: &str, indent: &str, text: &str) -> fmt::Result {
    let mut line = first.to_owned();
    let mut is_begun = false;
    for word in text.split(' ') {
        if is_begun && line.chars().count() + 1 + word.chars().count() > WIDTH {
            writeln!(f, "{line}")?;
            indent.clone_into(&mut line);
            is_begun = false;
        }
        if is_begun {
            line.push(' ');
        }
        line.push_str(word);
        is_begun = true;
    }
    writeln!(f, "{line}")
}

#[cfg(test)]
mod tests;
