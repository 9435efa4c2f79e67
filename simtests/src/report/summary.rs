//! The summary of many runs. Summaries can be merged in any order, also across machines.
use super::{
    failure::{Failure, Kind},
    pairs::Pairs,
};
use crate::check::scenarios;
use crate::run::{Outcome, Verdict};
use detcd_runtime_sim::Digest;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The version of the file format, raised when old readers would misread new files.
const FORMAT: u32 = 1;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
struct Format(u32);

impl Default for Format {
    fn default() -> Format {
        Format(FORMAT)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    pub times: u64,
    pub seeds: u64,
}

/// The time that runs took, for clusters of one size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pace {
    pub seeds: u64,
    pub simulated_ns: u64,
    pub cpu_ns: u64,
}

/// All failures with the same fingerprint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub kind: Kind,
    #[serde(rename = "judge")]
    pub checker: String,
    pub shape: String,
    pub seeds: u64,
    pub first_seed: u64,
    /// The printed line of the first seed.
    pub first: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    format: Format,
    /// Profile, engine, version and seeded bug of the runs.
    pub runs: BTreeSet<String>,
    pub seeds: u64,
    pub failed: u64,
    pub unknown: u64,
    pub broken: u64,
    /// Seeds that were run twice, and those that differed.
    pub verified: u64,
    pub differing: u64,
    /// Seeds in which some checker had almost nothing to check.
    pub vacuous: u64,
    pub interrupted: bool,
    /// The digests of all seeds, joined independently of their order.
    #[serde(with = "hex")]
    pub digest: Digest,
    pub simulated_ns: u64,
    pub events: u64,
    /// Successful requests.
    pub acked: u64,
    /// Responses that were compared with the model.
    pub checked: u64,
    /// Writes with unknown outcome.
    pub unknown_fate: u64,
    pub counts: BTreeMap<String, Count>,
    #[serde(default)]
    pub pairs: Pairs,
    /// The failures by their fingerprint.
    pub failures: BTreeMap<String, Group>,
    /// The longest wall time among merged summaries, which may have run in parallel.
    pub wall_ns: u64,
    pub cpu_ns: u64,
    pub jobs: u64,
    /// The time that runs took, by the initial number of members.
    #[serde(default)]
    pub paces: BTreeMap<usize, Pace>,
    /// The shards in this summary, by the run that they divide.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shards: BTreeMap<String, Shards>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shards {
    pub of: u64,
    /// The numbers of the shards that are included, from 1.
    pub present: BTreeSet<u64>,
}

impl Pace {
    fn add(&mut self, other: Pace) {
        self.seeds += other.seeds;
        self.simulated_ns += other.simulated_ns;
        self.cpu_ns += other.cpu_ns;
    }
}

impl Summary {
    pub fn add(&mut self, outcome: &Outcome) {
        self.seeds += 1;
        self.digest = self.digest.join(outcome.seed, outcome.digest);
        self.simulated_ns += outcome.simulated_ns;
        let (simulated_ns, cpu_ns) = (outcome.simulated_ns, outcome.cpu_ns);
        self.paces.entry(outcome.members).or_default().add(Pace { seeds: 1, simulated_ns, cpu_ns });
        self.pairs.add(&outcome.counts);
        self.events += outcome.events;
        self.acked += outcome.acked;
        self.checked += outcome.stats.checked;
        self.unknown_fate += outcome.stats.unknown_fate;
        self.vacuous += u64::from(outcome.is_vacuous());
        for (&what, &times) in &outcome.counts {
            let count = self.counts.entry(what.to_owned()).or_default();
            count.times += times;
            count.seeds += 1;
        }
        match &outcome.verdict {
            Verdict::Clean => {}
            Verdict::Fail { .. } => self.failed += 1,
            Verdict::Unknown(_) => self.unknown += 1,
            Verdict::Broken(_) => self.broken += 1,
        }
    }

    /// Adds a failure, and returns how many have its fingerprint now.
    pub fn add_failure(&mut self, failure: &Failure) -> u64 {
        self.differing += u64::from(failure.kind == Kind::Differs);
        let group = Group {
            kind: failure.kind,
            checker: failure.checker.clone(),
            shape: failure.shape.clone(),
            seeds: 1,
            first_seed: failure.seed(),
            first: failure.to_string(),
        };
        self.add_group(&failure.fingerprint, &group)
    }

    fn add_group(&mut self, fingerprint: &str, group: &Group) -> u64 {
        let Some(known) = self.failures.get_mut(fingerprint) else {
            self.failures.insert(fingerprint.to_string(), group.clone());
            return group.seeds;
        };
        known.seeds += group.seeds;
        // The lowest seed counts as the first, so that the order of merging does not matter.
        if group.first_seed < known.first_seed {
            known.first_seed = group.first_seed;
            known.first.clone_from(&group.first);
        }
        known.seeds
    }

    pub fn merge(&mut self, part: &Summary) {
        self.runs.extend(part.runs.iter().cloned());
        self.seeds += part.seeds;
        self.failed += part.failed;
        self.unknown += part.unknown;
        self.broken += part.broken;
        self.verified += part.verified;
        self.differing += part.differing;
        self.vacuous += part.vacuous;
        self.interrupted |= part.interrupted;
        self.digest = self.digest.merge(part.digest);
        self.simulated_ns += part.simulated_ns;
        self.pairs.merge(&part.pairs);
        self.events += part.events;
        self.acked += part.acked;
        self.checked += part.checked;
        self.unknown_fate += part.unknown_fate;
        for (what, count) in &part.counts {
            let sum = self.counts.entry(what.clone()).or_default();
            sum.times += count.times;
            sum.seeds += count.seeds;
        }
        for (fingerprint, group) in &part.failures {
            self.add_group(fingerprint, group);
        }
        for (run, shards) in &part.shards {
            self.shards.entry(run.clone()).or_insert_with(|| shards.clone()).present.extend(&shards.present);
        }
        self.wall_ns = self.wall_ns.max(part.wall_ns);
        self.cpu_ns += part.cpu_ns;
        self.jobs += part.jobs;
        for (&members, &pace) in &part.paces {
            self.paces.entry(members).or_default().add(pace);
        }
    }

    /// Errors: invalid JSON, or another format.
    pub fn from_json(text: &str) -> Result<Summary, String> {
        let summary: Summary = serde_json::from_str(text).map_err(|error| format!("no summary: {error}"))?;
        if summary.format.0 == FORMAT {
            Ok(summary)
        } else {
            Err(format!("a summary of format {}, and this etcdsim reads format {FORMAT}", summary.format.0))
        }
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("numbers, strings and maps of them can be written")
    }

    /// One line for each sharded run that lacks shards.
    pub fn missing_shards(&self) -> Vec<String> {
        let describe = |(run, Shards { of, present }): (&String, &Shards)| {
            let first = (1..=*of).find(|shard| !present.contains(shard))?;
            Some(format!("only {} of {run} are here; the first missing shard is {first}/{of}", present.len()))
        };
        self.shards.iter().filter_map(describe).collect()
    }

    pub fn clean(&self) -> u64 {
        self.seeds - self.failed - self.unknown - self.broken
    }

    /// The number of injected faults.
    pub fn faults(&self) -> u64 {
        self.counts.iter().filter(|(what, _)| is_fault(what)).map(|(_, count)| count.times).sum()
    }
}

/// Whether a counter counts faults rather than work.
pub fn is_fault(what: &str) -> bool {
    !matches!(
        what,
        "net: message delivered"
            | "net: peer call"
            | "store: request answered"
            | "store: object removed"
            | "member: stopped in good order"
    ) && !["client: ", "operator: ", "raft: ", "origin: ", "seen: ", "seen together: ", "judged: ", "idle: "]
        .iter()
        .any(|start| what.starts_with(start))
        && !scenarios::all().any(|scenario| what.split(':').next() == Some(scenario.name))
}

/// Digests as text: JSON numbers do not hold 128 bits.
mod hex {
    use detcd_runtime_sim::Digest;
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub fn serialize<S: Serializer>(digest: &Digest, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(digest)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Digest, D::Error> {
        let text = String::deserialize(deserializer)?;
        u128::from_str_radix(&text, 16).map(Digest).map_err(D::Error::custom)
    }
}
