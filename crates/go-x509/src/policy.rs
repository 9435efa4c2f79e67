//! Certificate policies: RFC 5280, section 6.1, with the graph of RFC 9618. Every policy is acceptable to the one who
//! verifies, so only the current level of the graph counts.
use crate::Certificate;
use std::collections::BTreeMap;

/// An encoded object identifier.
pub type Policy = Vec<u8>;

const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// The extensions about policies.
#[derive(Clone, Debug, Default)]
pub struct Policies {
    pub listed: Vec<Policy>,
    /// Pairs of a policy of the issuer and the subject's policy that it maps to.
    pub mappings: Vec<(Policy, Policy)>,
    /// For each of these three rules: how many more certificates may follow until it holds.
    pub require_explicit: Option<i64>,
    pub inhibit_mapping: Option<i64>,
    pub inhibit_any: Option<i64>,
}

/// The valid policies of one certificate, each with those that the next certificate can list for it.
type Level = BTreeMap<Policy, Vec<Policy>>;

/// Whether the chain satisfies its policy constraints. It begins with the leaf and ends with a trusted certificate, whose
/// policies do not count.
pub fn is_valid(chain: &[&Certificate]) -> bool {
    let Some((leaf, issuers)) = chain.split_first() else { return false };
    let Some((_trusted, between)) = issuers.split_last() else { return true };
    let start = i64::try_from(chain.len()).unwrap_or(i64::MAX);
    let (mut explicit, mut mapping, mut any) = (start, start, start);
    let mut level = Some(Level::from([(ANY.to_vec(), vec![ANY.to_vec()])]));
    for certificate in between.iter().rev() {
        let policies = &certificate.policies;
        let is_own_issuer = certificate.issuer == certificate.subject;
        level = level.and_then(|above| next(&above, &policies.listed, any > 0 || is_own_issuer));
        if explicit == 0 && level.is_none() {
            return false;
        }
        if let Some(level) = &mut level
            && !map(level, &policies.mappings, mapping > 0)
        {
            return false;
        }
        for (left, new) in [
            (&mut explicit, policies.require_explicit),
            (&mut mapping, policies.inhibit_mapping),
            (&mut any, policies.inhibit_any),
        ] {
            if !is_own_issuer {
                *left = (*left - 1).max(0);
            }
            *left = new.filter(|new| *new >= 0).map_or(*left, |new| new.min(*left));
        }
    }
    level = level.and_then(|above| next(&above, &leaf.policies.listed, any > 0));
    if explicit == 0 && level.is_none() {
        return false;
    }
    let must_have_one = explicit <= 1 || leaf.policies.require_explicit == Some(0);
    !must_have_one || level.is_some_and(|level| !level.is_empty())
}

/// The level of a certificate that lists these policies. `None` if it lists none.
fn next(above: &Level, listed: &[Policy], permits_any: bool) -> Option<Level> {
    if listed.is_empty() {
        return None;
    }
    let mut level = Level::new();
    for policy in listed.iter().filter(|policy| *policy != ANY) {
        if above.contains_key(ANY) || above.values().flatten().any(|expected| expected == policy) {
            level.insert(policy.clone(), vec![policy.clone()]);
        }
    }
    if permits_any && listed.iter().any(|policy| policy == ANY) {
        for expected in above.values().flatten() {
            level.entry(expected.clone()).or_insert_with(|| vec![expected.clone()]);
        }
    }
    Some(level)
}

/// Applies policy mappings to a level. Returns false for a mapping that is never valid.
fn map(level: &mut Level, mappings: &[(Policy, Policy)], is_permitted: bool) -> bool {
    let mut targets = Level::new();
    for (issuer, subject) in mappings {
        if !is_permitted {
            level.remove(issuer);
            continue;
        }
        if issuer == ANY || subject == ANY {
            return false;
        }
        targets.entry(issuer.clone()).or_default().push(subject.clone());
    }
    for (issuer, subjects) in targets {
        if level.contains_key(&issuer) || level.contains_key(ANY) {
            level.insert(issuer, subjects);
        }
    }
    true
}
