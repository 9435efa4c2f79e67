//! The triggered faults of a recording in plain words. Transcripts and saved failures keep the enum variants' names.
use super::phrases::relative;
use crate::{
    plan::faults::TriggeredFault,
    run::recording::{Fault, Recording},
};
use detcd_runtime_sim::Event;
use serde::de::{
    DeserializeOwned,
    value::{Error, StrDeserializer},
};

pub use crate::plan::faults::words::{action, kind, moment, subject};

/// A triggered fault of a plan, which hits `member`. `at` is the time of the violation.
pub fn planned(fault: &TriggeredFault, member: &str, at: u64) -> String {
    crate::plan::faults::words::planned(fault, member, |ns| relative(ns, at))
}

/// A triggered fault of a recording, such as `Crash of m2 (triggered: m2 at Voting)`. None for all other faults.
pub fn recorded(recording: &Recording, fault: &Fault) -> Option<String> {
    let (hit, trigger) = match fault.text.split_once(" (triggered: ") {
        Some((hit, trigger)) => (Some(hit), trigger.strip_suffix(')')?),
        None => (None, fault.text.strip_prefix("triggered: ")?),
    };
    let (member, when) = trigger.split_once(' ')?;
    // A second step may hit the leader, when another member showed the moment.
    let (when, seen_at, name) = if let Some(name) = when.strip_prefix("soon after ") {
        ("soon after the moment when", "a member", name)
    } else {
        let name = when.strip_prefix("at ")?;
        match name.strip_suffix(", in time") {
            Some(name) => ("when", "a member", name),
            None => ("when", member, name),
        }
    };
    let clause = moment(by_name(name)?);
    let Some(hit) = hit else { return Some(format!("triggered {when} {seen_at} {clause}")) };
    let (name, _) = hit.split_once(" of ")?;
    let what = action(by_name(name)?, member, lasting_ns(recording, fault));
    let who = if seen_at == member { subject(&what, member) } else { seen_at };
    Some(format!("{what}; triggered {when} {who} {clause}"))
}

/// The action and the moment of a triggered fault of a recording, without the members.
pub fn trigger(fault: &Fault) -> Option<(&str, &str)> {
    let (hit, trigger) = fault.text.split_once(" (triggered: ")?;
    let (_, moment) = trigger.strip_suffix(')')?.split_once(' ')?;
    Some((hit.split_once(" of ")?.0, moment))
}

/// The planned duration of a fault. `fault.upto` is cut off at the end of the run.
fn lasting_ns(recording: &Recording, fault: &Fault) -> u64 {
    let planned_us = recording.events.get(fault.event).and_then(|kept| match &kept.event {
        Event::Harness { line } => line.strip_suffix(" us")?.rsplit_once(" for ")?.1.parse::<u64>().ok(),
        _ => None,
    });
    planned_us.map_or(fault.upto.saturating_sub(fault.from), |us| us * 1_000)
}

/// Parses the name of an `Action` or `Moment` variant.
fn by_name<T: DeserializeOwned>(name: &str) -> Option<T> {
    T::deserialize(StrDeserializer::<Error>::new(name)).ok()
}

#[cfg(test)]
mod tests;
