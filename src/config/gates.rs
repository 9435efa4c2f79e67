//! `--feature-gates`. The member and `etcd_server_feature_enabled` read the same values.
use std::collections::BTreeMap;

const ALPHA: &str = "ALPHA";
const BETA: &str = "BETA";

/// etcd's gates: name, stage, and detcd's default. docs/reference/differences.md has their effects.
const GATES: [(&str, &str, bool); 11] = [
    ("AllAlpha", ALPHA, false),
    ("AllBeta", BETA, false),
    ("CompactHashCheck", ALPHA, true),
    ("FastLeaseKeepAlive", BETA, true),
    ("InitialCorruptCheck", ALPHA, true),
    ("LeaseCheckpoint", ALPHA, true),
    ("LeaseCheckpointPersist", ALPHA, true),
    ("PriorityRequest", ALPHA, false),
    ("SetMemberLocalAddr", ALPHA, false),
    ("StopGRPCServiceOnDefrag", ALPHA, false),
    ("TxnModeWriteWithSharedBuffer", BETA, true),
];

/// Gates that etcd lacks. The metric has them only if they are set.
const OWN_GATES: [(&str, &str, bool); 7] = [
    ("DiskBudget", BETA, true),
    ("FairSharing", BETA, true),
    ("FastFailover", BETA, true),
    ("LearnerReads", ALPHA, false),
    ("ResponseMemoryBudget", BETA, true),
    ("StateMemoryBudget", BETA, true),
    ("WriteMemoryBudget", BETA, true),
];

/// The gates that are set, by name or by their stage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gates(BTreeMap<&'static str, bool>);

fn known() -> impl Iterator<Item = (&'static str, &'static str, bool)> {
    GATES.into_iter().chain(OWN_GATES)
}

impl Gates {
    /// Parses `name=bool,…`. The last value of a repeated name counts.
    pub fn parse(text: &str) -> Result<Gates, String> {
        let mut given = BTreeMap::new();
        for word in text.split(',').filter(|word| !word.trim().is_empty()) {
            let (name, value) =
                word.split_once('=').ok_or_else(|| format!("missing bool value for {}", word.trim()))?;
            let (name, value) = (name.trim(), value.trim());
            let is_on = crate::go::parse_bool(value)
                .map_err(|why| format!("invalid value of {name}={value}, err: {why}"))?;
            let gate = known().find(|gate| gate.0 == name);
            given.insert(gate.ok_or_else(|| format!("unrecognized feature gate: {name}"))?.0, is_on);
        }
        // `AllAlpha` or `AllBeta` in an existing unit file must change neither the source address nor detcd's own gates.
        for (name, stage, _) in GATES.into_iter().filter(|gate| gate.0 != "SetMemberLocalAddr") {
            if let Some(&is_on) = given.get(if stage == ALPHA { "AllAlpha" } else { "AllBeta" }) {
                given.entry(name).or_insert(is_on);
            }
        }
        Ok(Gates(given))
    }

    /// One flag value with the effect of these gates and a later flag.
    pub fn followed_by(&self, later: &str) -> String {
        String::from_iter(self.0.iter().map(|(name, is_on)| format!("{name}={is_on},"))) + later
    }

    pub fn is_on(&self, name: &str) -> bool {
        let (.., default) = known().find(|gate| gate.0 == name).expect("the gate is in the table");
        let has_checkpoints = || name != "LeaseCheckpointPersist" || self.is_on("LeaseCheckpoint");
        self.0.get(name).copied().unwrap_or_else(|| default && has_checkpoints())
    }

    /// Name, stage and state of each gate, for the metric.
    pub fn states(&self) -> Vec<(&'static str, &'static str, bool)> {
        let shown = known().filter(|gate| !OWN_GATES.contains(gate) || self.0.contains_key(gate.0));
        shown.map(|(name, stage, _)| (name, stage, self.is_on(name))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> (bool, bool) {
        let gates = Gates::parse(text).unwrap();
        (gates.is_on("InitialCorruptCheck"), gates.is_on("CompactHashCheck"))
    }

    #[test]
    fn corruption_checks_are_on_by_default() {
        for text in ["", "LeaseCheckpoint=true, CompactHashCheck=T", "AllAlpha=true,,", "AllBeta=false"] {
            assert_eq!(parsed(text), (true, true), "{text}");
        }
        assert_eq!(parsed("InitialCorruptCheck=false,CompactHashCheck=0"), (false, false));
        assert_eq!(parsed("AllAlpha = f"), (false, false));
        assert_eq!(parsed("CompactHashCheck=1,AllAlpha=0"), (false, true), "a gate's own name has priority");
        assert_eq!(parsed("CompactHashCheck=1,CompactHashCheck=0"), (true, false), "the last value counts");
    }

    #[test]
    fn learners_serve_reads_only_if_that_is_asked_for_by_name() {
        let texts =
            ["", "AllAlpha=true,AllBeta=true", "LearnerReads=false", "LearnerReads=true,AllAlpha=false"];
        assert_eq!(
            texts.map(|text| Gates::parse(text).unwrap().is_on("LearnerReads")),
            [false, false, false, true]
        );
    }

    #[test]
    fn every_gate_is_reported_as_it_is_set() {
        for (name, stage, _) in known() {
            for value in [true, false] {
                let states = Gates::parse(&format!("{name}={value}")).unwrap().states();
                assert!(states.contains(&(name, stage, value)), "{name}={value}");
            }
        }
    }

    #[test]
    fn invalid_gates_have_etcds_errors() {
        let refused = |text| Gates::parse(text).unwrap_err();
        assert_eq!(refused("Nothing=true"), "unrecognized feature gate: Nothing");
        assert_eq!(refused("CompactHashCheck"), "missing bool value for CompactHashCheck");
        assert_eq!(
            refused("CompactHashCheck=2"),
            "invalid value of CompactHashCheck=2, err: strconv.ParseBool: parsing \"2\": invalid syntax"
        );
    }
}
