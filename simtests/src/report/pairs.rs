//! Which pairs of features and faults met in one run. Counters say what happened, whatever the plan intended.
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// Each topic, with the prefixes of its counters.
const TOPICS: &[(&str, &[&str])] = &[
    ("watches", &["judged: watch events"]),
    ("leases", &["judged: ends of leases"]),
    ("locks", &["client: turn taken"]),
    ("stale handles", &["client: former lock key used", "judged: uses of a lease with a reused ID"]),
    ("users", &["client: logged in"]),
    ("compaction", &["seen: a compaction"]),
    ("automatic compaction", &["seen: a leader compacts by itself"]),
    (
        "membership changes",
        &["reform: voter added", "reform: learner added", "reform: member re", "reform: leader re"],
    ),
    ("learner reads", &["seen: a learner answers", "seen: a learner serves"]),
    ("restore or import", &["origin: "]),
    ("snapshot transfer", &["seen: a state jumps"]),
    ("archive", &["store: request answered"]),
    ("backup", &["operator: snapshot saved"]),
    ("undo", &["operator: undo completed"]),
    ("downgrade", &["operator: downgrade enabled"]),
    ("maintenance", &["operator: defragmented", "operator: hashed"]),
    ("many keys", &["operator: keys filled in"]),
    ("large values", &["client: large value sent"]),
    ("heavy requests", &["client: heavy read", "client: many keys deleted", "client: lease with many keys"]),
    ("idle hours", &["operator: idle minutes"]),
    ("quota", &["seen: a member with a quota"]),
    ("small disk", &["seen: a member with a small disk"]),
    ("memory limit", &["seen: a member with little memory"]),
    ("client limit", &["client: refused by its limit"]),
    ("planned stop", &["member: stopped in good order"]),
    ("leadership transfer", &["seen: leadership handed over"]),
    ("crash", &["crash", "restart storm"]),
    ("power loss", &["power loss", "disk: unsynced bytes lost"]),
    ("pause or slow disk", &["pause", "slow disk", "stuck disk"]),
    ("partition", &["partition", "one-way cut", "flapping link"]),
    ("lost or late messages", &["net: message lost", "net: message late", "net: message held back"]),
    ("clock fault", &["clock ", "wall clock"]),
    ("full disk", &["disk: full", "another program"]),
    ("I/O error", &["disk: sync failed", "disk: write failed", "disk: read failed"]),
    ("damaged file", &["disk: bit flipped", "disk: write misdirected", "flipped: "]),
    (
        "wipe or rollback",
        &[
            "reform: wiped",
            "reform: member replaced",
            "reform: leader replaced",
            "judged: a disk that was rolled",
            "judged: one lost",
            "judged: two lost",
        ],
    ),
    ("lasting fault", &["judged: a quorum during a lasting fault"]),
];

/// The number of seeds for each pair of topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pairs(BTreeMap<String, u64>);

/// The rows of a triangular matrix: each topic paired with itself and with every earlier topic.
fn rows(topics: &[&str]) -> Vec<Vec<String>> {
    let row = |(at, topic)| topics[..=at].iter().map(|other| format!("{other} + {topic}")).collect();
    topics.iter().enumerate().map(row).collect()
}

fn all_rows() -> Vec<Vec<String>> {
    rows(&Vec::from_iter(TOPICS.iter().map(|topic| topic.0)))
}

impl Pairs {
    pub fn add(&mut self, counts: &BTreeMap<&'static str, u64>) {
        let saw = |start: &&'static str| {
            counts.range(*start..).next().is_some_and(|(what, _)| what.starts_with(start))
        };
        let met = TOPICS.iter().filter(|(_, counters)| counters.iter().any(saw)).map(|topic| topic.0);
        rows(&Vec::from_iter(met))
            .into_iter()
            .flatten()
            .for_each(|pair| *self.0.entry(pair).or_default() += 1);
    }

    pub fn merge(&mut self, other: &Pairs) {
        other.0.iter().for_each(|(pair, seeds)| *self.0.entry(pair.clone()).or_default() += seeds);
    }

    /// True for the summaries of earlier versions.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn missing(&self) -> Vec<String> {
        all_rows().into_iter().flatten().filter(|pair| !self.0.contains_key(pair)).collect()
    }
}

impl fmt::Display for Pairs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seeds in which two features or faults met; + is 100 or more")?;
        for ((number, (topic, _)), row) in (1..).zip(TOPICS).zip(all_rows()) {
            write!(f, "{number:>2} {topic:<21}")?;
            for seeds in row.iter().map(|pair| self.0.get(pair).unwrap_or(&0)) {
                if *seeds < 100 { write!(f, "{seeds:>3}") } else { f.write_str("  +") }?;
            }
            writeln!(f)?;
        }
        write!(f, "{:24}", "")?;
        (1..=TOPICS.len()).try_for_each(|number| write!(f, "{number:>3}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_meet_only_within_one_run() {
        let mut pairs = Pairs::default();
        pairs.add(&[("client: logged in", 1), ("crash at a sync", 1)].into());
        pairs.add(&[("partition", 1)].into());
        let is_missing = |pair: &str| pairs.missing().contains(&pair.to_owned());
        assert!(!is_missing("users + crash") && is_missing("users + partition"));
    }
}
