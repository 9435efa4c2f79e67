//! A problem or warning with its command, and the list that collects them.

use serde::Serialize;

use super::facts::{Facts, Member};
use super::platform::Platform;
use super::remedy::Remedy;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The cluster is not healthy.
    Problem,
    Warning,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub severity: Severity,
    pub text: String,
    /// The machine on which the command runs; empty for this one.
    pub place: String,
    pub command: String,
}

impl Finding {
    /// The text with its command.
    pub fn line(&self) -> String {
        let Finding { text, command, .. } = self;
        if command.is_empty() { text.clone() } else { format!("{text}; {}: {command}", self.advice()) }
    }

    /// Introduces the command.
    pub fn advice(&self) -> String {
        if self.place.is_empty() { "try".to_owned() } else { format!("on {}", self.place) }
    }
}

pub struct Findings {
    pub list: Vec<Finding>,
    pub platform: Platform,
}

impl Findings {
    pub fn add(&mut self, severity: Severity, text: &str, members: &[&Member], remedy: Remedy<'_>) {
        self.list.push(remedy.finding(&self.platform, severity, text, members));
    }

    pub fn problem(&mut self, text: String, command: impl Into<String>) {
        self.list.push(Finding {
            severity: Severity::Problem,
            text,
            place: String::new(),
            command: command.into(),
        });
    }

    pub fn warning(&mut self, text: String, command: impl Into<String>) {
        self.list.push(Finding {
            severity: Severity::Warning,
            text,
            place: String::new(),
            command: command.into(),
        });
    }

    pub fn replace(&mut self, facts: &Facts, text: &str, member: &Member, command: &str) {
        // The server refuses an unsafe `member replace`, but nothing refuses the deletion of a claim.
        let is_unsafe = self.is_chart() && !facts.can_spare(&member.id);
        let remedy = if is_unsafe { Remedy::ReadLog } else { Remedy::Replace(command) };
        self.add(Severity::Problem, text, &[member], remedy);
    }

    pub fn is_chart(&self) -> bool {
        matches!(self.platform, Platform::Chart(_))
    }

    /// Omits steps that the chart takes by itself.
    pub fn manual(&self, steps: &'static str) -> &'static str {
        if self.is_chart() { "" } else { steps }
    }
}
