//! Finds mistakes of an application in the record of a session, by what the application was told.
//!
//! The rules avoid false positives: each needs proof that the application could have known, and that
//! something was lost, doubled or overwritten.

mod leases;
mod lifetime;
mod locks;
#[cfg(test)]
mod tests;
mod watches;
mod writes;

use super::record::{Record, Time};

/// The names of all rules, for reports.
pub const RULES: [&str; 4] = [locks::RULE, writes::RULE, watches::RULE, leases::RULE];

#[derive(Clone, Debug)]
pub struct Finding {
    pub rule: &'static str,
    pub at: Time,
    pub text: String,
    /// How to change the application.
    pub advice: &'static str,
    /// The requests that prove it, in order.
    pub evidence: Vec<Evidence>,
}

#[derive(Clone, Debug)]
pub struct Evidence {
    pub at: Time,
    pub text: String,
}

pub fn check(record: &Record) -> Vec<Finding> {
    let lifetimes = lifetime::all(record);
    let mut findings = locks::check(record, &lifetimes);
    findings.extend(writes::check(record));
    findings.extend(watches::check(record));
    findings.extend(leases::check(record, &lifetimes));
    findings.sort_by_key(|finding| finding.at);
    findings
}

fn request(record: &Record, call: usize) -> Evidence {
    let call = &record.calls[call];
    Evidence { at: call.at, text: format!("{}: {}", call.text, call.outcome()) }
}

fn seconds(at: Time) -> String {
    format!("{:.1} s", at as f64 / 1e6)
}
