//! `--feature-gates`.
use std::collections::BTreeMap;

/// The gates with an effect in detcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gates {
    pub initial_corrupt_check: bool,
    pub compact_hash_check: bool,
    pub learner_reads: bool,
    pub sets_member_local_addr: bool,
}

/// etcd's gates. Gates with a value are fixed to it in detcd; none of them changes a response to a client.
const GATES: [(&str, Option<bool>); 9] = [
    ("CompactHashCheck", None),
    ("FastLeaseKeepAlive", Some(true)),
    ("InitialCorruptCheck", None),
    ("LeaseCheckpoint", Some(true)),
    ("LeaseCheckpointPersist", Some(true)),
    ("PriorityRequest", Some(false)),
    ("SetMemberLocalAddr", None),
    ("StopGRPCServiceOnDefrag", Some(false)),
    ("TxnModeWriteWithSharedBuffer", Some(true)),
];

/// A gate that etcd lacks. Only its own name sets it: `AllAlpha` in an existing unit file must not change what learners do.
const LEARNER_READS: &str = "LearnerReads";

/// Gates that set all others of their stage, unless these are set by name. Both corruption checks are alpha.
const ALL: [&str; 2] = ["AllAlpha", "AllBeta"];

impl Gates {
    /// Parses `name=bool,…`.
    pub fn parse(text: &str) -> Result<Gates, String> {
        let given = read(text)?;
        let is_on = |name: &str| *given.get(name).or(given.get("AllAlpha")).unwrap_or(&true);
        Ok(Gates {
            initial_corrupt_check: is_on("InitialCorruptCheck"),
            compact_hash_check: is_on("CompactHashCheck"),
            learner_reads: given.get(LEARNER_READS) == Some(&true),
            // `AllAlpha` in an existing unit file must not change the source address.
            sets_member_local_addr: given.get("SetMemberLocalAddr") == Some(&true),
        })
    }

    /// Returns the gates set against their fixed value, with that value.
    pub fn without_effect(text: &str) -> Vec<(&'static str, bool)> {
        let given = read(text).unwrap_or_default();
        let differs = |&(name, fixed): &(&'static str, Option<bool>)| {
            let fixed = fixed?;
            given.get(name).is_some_and(|is_on| *is_on != fixed).then_some((name, fixed))
        };
        GATES.iter().filter_map(differs).collect()
    }
}

/// Parses the pairs. The last value of a repeated name counts.
fn read(text: &str) -> Result<BTreeMap<&str, bool>, String> {
    let mut given = BTreeMap::new();
    for word in text.split(',').filter(|word| !word.trim().is_empty()) {
        let (name, value) =
            word.split_once('=').ok_or_else(|| format!("missing bool value for {}", word.trim()))?;
        let (name, value) = (name.trim(), value.trim());
        let is_on = crate::go::parse_bool(value)
            .map_err(|why| format!("invalid value of {name}={value}, err: {why}"))?;
        if GATES.iter().all(|(known, _)| *known != name) && !ALL.contains(&name) && name != LEARNER_READS {
            return Err(format!("unrecognized feature gate: {name}"));
        }
        given.insert(name, is_on);
    }
    Ok(given)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> (bool, bool) {
        let gates = Gates::parse(text).unwrap();
        (gates.initial_corrupt_check, gates.compact_hash_check)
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
        assert_eq!(texts.map(|text| Gates::parse(text).unwrap().learner_reads), [false, false, false, true]);
    }

    #[test]
    fn every_gate_of_etcd_can_be_set_either_way() {
        for (name, _) in GATES {
            for value in ["true", "false"] {
                let text = format!("{name}={value}");
                assert!(Gates::parse(&text).is_ok(), "{text}");
            }
        }
        assert_eq!(
            Gates::without_effect("FastLeaseKeepAlive=false,LeaseCheckpoint=true,CompactHashCheck=0"),
            [("FastLeaseKeepAlive", true)]
        );
        assert_eq!(Gates::without_effect("AllAlpha=true,AllBeta=false"), []);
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
