//! The answers of an application's authors to the questions of the rules.

use std::str::FromStr;

use crate::{Finding, Level, RULES, causes};

/// Names findings: `RULE:KEY`, `RULE:PREFIX*`, `RULE`, or `all`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selector {
    /// `None` for all rules.
    rule: Option<&'static str>,
    key: String,
}

impl FromStr for Selector {
    type Err = String;

    fn from_str(text: &str) -> Result<Selector, String> {
        let (name, key) = text.split_once(':').unwrap_or((text, "*"));
        let name = name.trim().to_ascii_lowercase();
        let rule = RULES.into_iter().find(|rule| *rule == name);
        if rule.is_none() && name != "all" {
            return Err(format!("{name:?} is no rule; there are {}, and all", RULES.join(", ")));
        }
        if key.is_empty() {
            return Err(format!("a key is missing behind the colon; {name} alone means all keys"));
        }
        Ok(Selector { rule, key: key.to_owned() })
    }
}

impl std::fmt::Display for Selector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.rule.unwrap_or("all"), self.key)
    }
}

impl Selector {
    fn names(&self, finding: &Finding) -> bool {
        self.rule.is_none_or(|rule| rule == finding.rule)
            && self
                .key
                .strip_suffix('*')
                .map_or(self.key == finding.key, |front| finding.key.starts_with(front))
    }
}

#[derive(Clone, Debug, Default)]
pub struct Answers {
    /// The application intends these. An answer here goes before one in `denied`.
    pub allowed: Vec<Selector>,
    /// These questions are mistakes.
    pub denied: Vec<Selector>,
}

impl Answers {
    /// Returns the findings that stay, with one question for each cause, and the number of those that are allowed.
    pub fn apply(&self, mut findings: Vec<Finding>) -> (Vec<Finding>, usize) {
        let all = findings.len();
        findings.retain(|finding| !self.allowed.iter().any(|allowed| allowed.names(finding)));
        for finding in &mut findings {
            if self.denied.iter().any(|denied| denied.names(finding)) {
                finding.level = Level::Mistake;
            }
        }
        findings.sort_by_key(|finding| (finding.level, finding.at));
        let allowed = all - findings.len();
        // Merging comes last, so that an answer about a single key still applies.
        (causes::merge(findings), allowed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn level(allowed: &[&str], denied: &[&str]) -> Option<Level> {
        let finding = Finding {
            rule: "doubled-write",
            level: Level::Question,
            key: "beats/a:1".to_owned(),
            at: 0,
            text: String::new(),
            advice: "",
            evidence: Vec::new(),
            repeats: 0,
        };
        let parse = |all: &[&str]| all.iter().map(|one| one.parse().unwrap()).collect();
        let (left, allowed) = Answers { allowed: parse(allowed), denied: parse(denied) }.apply(vec![finding]);
        assert_eq!(left.len() + allowed, 1);
        left.first().map(|finding| finding.level)
    }

    #[test]
    fn an_answer_applies_to_its_rule_and_key_only() {
        for selector in ["doubled-write:beats/a:1", "Doubled-Write:beats/*", "doubled-write", "all", "all:b*"]
        {
            assert_eq!(level(&[selector], &["all"]), None, "{selector}");
            assert_eq!(level(&[], &[selector]), Some(Level::Mistake), "{selector}");
        }
        for selector in ["doubled-write:beats/a", "doubled-write:Beats/*", "lost-update"] {
            assert_eq!(level(&[selector], &[selector]), Some(Level::Question), "{selector}");
        }
    }

    #[test]
    fn a_wrong_selector_is_refused_with_the_rules() {
        assert!("doubled:a".parse::<Selector>().unwrap_err().contains("lost-update"));
        assert!("doubled-write:".parse::<Selector>().unwrap_err().contains("a key is missing"));
    }
}
