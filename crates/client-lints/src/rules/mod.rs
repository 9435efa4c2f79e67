//! The rules. Each judges an application by what it was told.
//!
//! A correct application loses no acknowledged write, has one holder per lock, stays registered until it deregisters, and
//! keeps what it has listed and watches up to date. A rule says "mistake" if the record shows such harm, and the
//! application's own requests show that it wanted otherwise. Where the requests fit a correct application, too, the rule
//! asks a question.

mod calls;
mod changes;
mod holds;
mod leases;
mod lifetime;
mod locks;
mod overlaps;
mod owners;
mod running;
#[cfg(test)]
mod tests;
mod transfers;
mod updates;
mod values;
mod watches;
mod writes;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use self::calls::CallIndex;
use self::changes::Changes;
use self::running::RunningTime;
use crate::record::{Call, Record, Time};
use crate::{Evidence, Finding, Level};

/// The names of all rules, for reports.
pub const RULES: [&str; 6] =
    [locks::RULE, writes::RULE, watches::RULE, leases::RULE, updates::RULE, owners::RULE];

/// Returns one finding for each rule and key, mistakes first.
pub fn check(record: &Record) -> Vec<Finding> {
    let (lifetimes, running) = (lifetime::all(record), RunningTime::of(record));
    let (changes, holds) = (Changes::of(record, &lifetimes), holds::all(record, &lifetimes));
    let calls = CallIndex::of(record);
    let mut findings = locks::check(&changes, &holds);
    findings.extend(leases::failed_registrations(record, &calls, &lifetimes, &running));
    findings.extend(writes::check(record, &changes, &running));
    findings.extend(watches::check(record, &changes, &lifetimes, &running));
    findings.extend(leases::check(record, &calls, &changes, &lifetimes, &holds, &running));
    findings.extend(updates::check(record, &changes, &running));
    let mut taken = owners::check(record, &calls, &changes, &lifetimes);
    taken.extend(overlaps::check(record, &changes, &holds, &running));
    // The request that took a key from its owner may also look like a retry or a lost update.
    let explained: BTreeSet<_> = taken.iter().map(|finding| (finding.at, &finding.key)).collect();
    findings.retain(|finding| {
        finding.level == Level::Mistake || !explained.contains(&(finding.at, &finding.key))
    });
    findings.extend(taken);
    for finding in &mut findings {
        finding.evidence.sort_by_key(|one| one.at);
        let is_unsure = finding.evidence.iter().any(|one| record.clients[one.client].is_partly_unread);
        if is_unsure && finding.level == Level::Mistake {
            finding.level = Level::Question;
            finding.text += " Do the requests that the record lacks make up for it?";
        }
    }
    findings.sort_by_key(|finding| (finding.level, finding.at));
    let (mut first, mut kept) = (BTreeMap::new(), Vec::<Finding>::new());
    for finding in findings {
        match first.entry((finding.rule, finding.key.clone())) {
            Entry::Occupied(known) => {
                let known: &mut Finding = &mut kept[*known.get()];
                known.repeats += usize::from(known.level == finding.level);
            }
            Entry::Vacant(new) => {
                new.insert(kept.len());
                kept.push(finding);
            }
        }
    }
    kept
}

/// A rule's name and its advice.
#[derive(Clone, Copy)]
struct Rule(&'static str, &'static str);

impl Rule {
    fn found(self, level: Level, key: &[u8], at: Time, text: String, evidence: Vec<Evidence>) -> Finding {
        let key = match std::str::from_utf8(key) {
            Ok(key) if !key.contains(char::is_control) => key.to_owned(),
            _ => key.escape_ascii().to_string(),
        };
        Finding { rule: self.0, level, key, at, text, advice: self.1, evidence, repeats: 0 }
    }
}

fn request(call: &Call) -> Evidence {
    let text = format!("{}: {}", call.text, call.outcome());
    Evidence { at: call.at, client: call.client, caller: call.caller.clone(), text }
}

/// Something that happens to a client, without a request.
fn event(at: Time, client: usize, text: String) -> Evidence {
    Evidence { at, client, caller: None, text }
}

fn seconds(span: Time) -> String {
    format!("{:.1} s", span as f64 / 1e6)
}
