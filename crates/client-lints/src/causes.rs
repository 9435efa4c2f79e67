//! Merges questions with one cause: the same rule and advice, about keys that follow one naming scheme.

use crate::{Finding, Level};

/// The key of a merged question is a `PREFIX*` pattern that covers all its keys.
pub fn merge(findings: Vec<Finding>) -> Vec<Finding> {
    let mut merged: Vec<(String, Finding)> = Vec::new();
    for finding in findings {
        let same_cause = merged.iter_mut().rev().find_map(|(first_key, known)| {
            let is_alike = [known.level, finding.level] == [Level::Question; 2]
                && (known.rule, known.advice) == (finding.rule, finding.advice);
            let pattern = is_alike.then(|| pattern(&known.key, &finding.key))??;
            are_siblings(first_key, &finding.key).then_some((known, pattern))
        });
        match same_cause {
            Some((known, pattern)) => {
                known.key = pattern;
                known.repeats += 1 + finding.repeats;
            }
            None => merged.push((finding.key.clone(), finding)),
        }
    }
    merged.into_iter().map(|(_, finding)| finding).collect()
}

/// Whether two paths differ in at most one segment, apart from segments with numbers.
fn are_siblings(left: &str, right: &str) -> bool {
    let is_id = |segment: &str| segment.contains(char::is_numeric);
    let (left, right) = (left.split('/'), right.split('/'));
    left.clone().count() == right.clone().count()
        && left.zip(right).filter(|(left, right)| left != right && !(is_id(left) && is_id(right))).count()
            <= 1
}

/// The common directory, or else the common name before a number or separator. Characters that two IDs share by chance are
/// left out, so that the pattern also fits the next run.
fn pattern(left: &str, right: &str) -> Option<String> {
    let shared = left.chars().zip(right.chars()).take_while(|(left, right)| left == right);
    let common = &left[..shared.map(|(letter, _)| letter.len_utf8()).sum()];
    let directory = common.rfind('/').map(|slash| slash + 1);
    let number = right.find(char::is_numeric).filter(|start| *start <= common.len());
    let separator = common[..number.unwrap_or(common.len())].rfind([':', '-', '_', '.']).map(|at| at + 1);
    let mut prefixes = [directory, separator, number].into_iter().flatten().map(|end| &common[..end]);
    prefixes.find(|prefix| prefix.contains(char::is_alphanumeric)).map(|prefix| format!("{prefix}*"))
}
