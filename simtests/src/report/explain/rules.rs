//! The rule of each checker in a sentence, and the kinds of events that can lead to its violation.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// The last messages of the member.
    Messages,
    /// Its last writes, fsyncs and file changes.
    Writes,
    /// The last acknowledgement of each follower.
    Acknowledgements,
    /// The last heartbeat response from each peer.
    Heartbeats,
    /// Damage to its disk, and its last start.
    Start,
    /// The last membership changes.
    Members,
    /// The last changes of users and roles.
    Users,
    /// The last compaction.
    Compaction,
    /// Message counts since all faults healed.
    Traffic,
}

use Topic::{Acknowledgements, Compaction, Heartbeats, Members, Messages, Start, Traffic, Users, Writes};

#[derive(Clone, Copy)]
pub struct Rule {
    checker: &'static str,
    pub sentence: &'static str,
    topics: &'static [Topic],
}

const fn rule(checker: &'static str, topics: &'static [Topic], sentence: &'static str) -> Rule {
    Rule { checker, sentence, topics }
}

const RULES: &[Rule] = &[
    rule("linearizability", &[], "all responses fit one order of the requests that respects real time"),
    rule("watch", &[], "a watcher gets each wanted change once, in order"),
    rule("lease-promise", &[], "a lease lives as long as its grant or last renewal promised"),
    rule("lease-late", &[], "a lease that is not renewed ends"),
    rule("lease-truth", &[], "responses about a lease are true"),
    rule("lease-lost", &[], "a lease that is renewed in time at a healthy member lives"),
    rule(
        "lost-data",
        &[Messages],
        "neither a lost disk nor a copy of member/snap/db loses an acknowledged write",
    ),
    rule("stable-leader", &[Messages], "without faults, no load causes an election"),
    rule(
        "bounded-work",
        &[],
        "a turn of the core or of a serving thread does bounded work, whatever the request",
    ),
    rule("abandoned-work", &[], "work for a request ends when its caller has left"),
    rule("lease-keys", &[], "a lease and its keys name each other"),
    rule("turns", &[], "a lock goes to the oldest key that waits for it"),
    rule("fencing", &[], "only the holder of a lock writes under it"),
    rule("auth", &[Users], "a request succeeds exactly if its user's permissions allow it"),
    rule("access", &[Users], "a member refuses invalid tokens, old passwords and unauthorized calls"),
    rule("status", &[Start, Messages], "a member's term, commit index and revision never fall"),
    rule("same-state", &[Start], "members that applied the same entries show the same data"),
    rule("equal-state", &[Start], "members that applied the same entries show the same data"),
    rule("state-of-log", &[Start], "a member's data follow from its log"),
    rule("salvage", &[], "salvage keeps only entries of the member's log, and reports every other index"),
    rule("reference-model", &[], "members and the reference model get the same state from the same log"),
    rule("acknowledged", &[Start], "an acknowledged write stays"),
    rule("membership", &[Members], "the member list and the response to a change follow from the log"),
    rule(
        "learner",
        &[Messages, Members],
        "a learner that serves reads answers them, and notices a silent leader",
    ),
    rule("readiness", &[Members], "only a learner that has caught up is promoted"),
    rule("unsafe-change", &[Members], "a member refuses a change that puts the quorum at risk"),
    rule("early-change", &[Members, Messages], "a leader changes the members only after its first commit"),
    rule(
        "read-index",
        &[Heartbeats, Members],
        "a read waits until a majority of voters has confirmed the leader",
    ),
    rule("check-quorum", &[Heartbeats, Members], "a leader that hears no majority of voters steps down"),
    rule("addressee", &[Messages], "a member answers only messages that are addressed to it"),
    rule("retention", &[], "automatic compaction keeps what its settings say"),
    rule("compaction", &[Compaction, Start], "a compaction removes its records, and keeps up with writers"),
    rule("convergence", &[Traffic, Members], "members agree soon after all faults heal"),
    rule("liveness", &[Traffic, Members], "the cluster serves requests soon after all faults heal"),
    rule("pace", &[Traffic], "a healthy cluster is as fast as its links, disks and settings allow"),
    rule(
        "recovery-pace",
        &[Messages],
        "a cluster finds its leader, and a leader its followers' logs, in few steps",
    ),
    rule("leak", &[], "without clients, a member keeps only the items and files that it needs"),
    rule(
        "archive",
        &[Start],
        "the archive gets every entry of one history, and restores the state after each",
    ),
    rule(
        "forgetful-vote",
        &[Start, Messages],
        "a member votes only for logs with the entries that it acknowledged",
    ),
    rule("raft-spec", &[Messages], "each step of a member is an action of Raft's specification"),
    rule("one-leader-per-term", &[Messages], "a term has at most one leader"),
    rule("vote-durable", &[Messages, Writes], "a vote is on disk before it is sent"),
    rule("acknowledgement-durable", &[Messages, Writes], "entries are on disk before they are acknowledged"),
    rule("committed-durable", &[Acknowledgements, Writes], "a committed entry is on a majority of disks"),
    rule("committed-stays", &[Messages, Writes], "a committed entry is never overwritten"),
    rule("same-entry", &[Messages, Writes], "entries of the same index and term are equal"),
    rule("hard-state", &[Start, Messages], "a member's term, vote and commit index never go back"),
    rule("log-contiguous", &[Messages, Writes], "a log has no gap"),
    rule("checkpoint-durable", &[Writes], "the WAL names a checkpoint only when all of it is durable"),
    rule("forgets-safely", &[Writes], "a member keeps the files that its next start could need"),
    rule("recovery", &[Start], "a member starts with all that was durable on a sound disk"),
    rule("damage", &[Start], "a member with a damaged WAL refuses to start"),
    rule("lost-tail", &[Messages, Writes], "a member that lost committed entries takes no part in elections"),
    rule("corruption", &[Compaction, Start], "the members' own comparison of hashes finds no difference"),
    rule("panic", &[Start, Messages], "no assertion of a member fails"),
    rule("wire", &[Messages], "the transport delivers only messages that were sent, and each at most once"),
    rule("links", &[Messages], "running members connect to each other when their links work"),
    rule("event-budget", &[Traffic], "a run has no storm of messages and no busy loop"),
    rule(
        "refusal",
        &[Members],
        "a member refuses calls only at a limit, and raises NOSPACE only if some member has one",
    ),
    rule("memory-limit", &[Start], "the memory that a member accounts for stays within its limit"),
    rule("bounded-queues", &[Messages], "no queue grows without limit"),
    rule("canary", &[Messages, Writes], "a run ends before the event that --canary names"),
    rule("replay", &[Messages, Writes], "this version makes the same decisions as the recorded member"),
];

pub fn of(checker: &str) -> Option<Rule> {
    let of_scenarios = crate::check::scenarios::all().map(|scenario| rule(scenario.name, &[], scenario.rule));
    RULES.iter().copied().chain(of_scenarios).find(|rule| rule.checker == checker)
}

/// A checker without a rule gets the last messages and writes.
pub fn topics(checker: &str) -> &'static [Topic] {
    of(checker).map_or(&[Messages, Writes], |rule| rule.topics)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_promise_names_a_check() {
        let promises = detcd_testkit::source::read("docs/testing/promises.md");
        for row in promises.lines().filter(|line| line.starts_with("| ")).skip(1) {
            let checks = Vec::from_iter(row.split('`').skip(1).step_by(2));
            assert!(!checks.is_empty() && checks.iter().all(|name| of(name).is_some()), "{row}");
        }
        for page in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operating")).unwrap() {
            let page = format!("operating/{}", page.unwrap().file_name().display());
            assert!(!page.ends_with(".md") || promises.contains(&page), "{page}");
        }
    }

    #[test]
    fn the_rules_match_the_checkers_in_the_source() {
        let paths = [
            "simtests/src/check",
            "simtests/src/cli/recording.rs",
            "simtests/src/recordings",
            "simtests/src/run",
            "simtests/src/world",
            "runtime-sim/src",
            "crates/testkit/src/invariants",
        ];
        let source = paths.map(detcd_testkit::source::read).concat().replace(char::is_whitespace, "");
        // The code that precedes the name of a checker, without whitespace.
        let prefixes = [
            "report_violation(",
            "CHECKER:&str=",
            "checker:",
            "Some((",
            "then_some((",
            "named(",
            "|text|(",
            "report(",
            "report(at,",
            "fail(",
        ];
        for prefix in prefixes.map(|prefix| format!("{prefix}\"")) {
            assert!(source.contains(&prefix), "no checker is named after {prefix}");
            for rest in source.split(&prefix).skip(1) {
                let (name, _) = rest.split_once('"').unwrap();
                assert!(of(name).is_some(), "{name} has no rule");
            }
        }
        for Rule { checker, .. } in RULES {
            let follows = |prefix: &str| source.contains(&format!("{prefix}\"{checker}\""));
            assert!(prefixes.into_iter().chain(["else{"]).any(follows), "no code reports {checker}");
        }
    }

    #[test]
    fn the_list_of_checks_is_current() {
        let checkers = Vec::from_iter(RULES.iter().map(|rule| (rule.checker, rule.sentence)));
        let scenarios = Vec::from_iter(crate::check::scenarios::all().map(|it| (it.name, it.rule)));
        assert!(checkers.len() > 40, "{checkers:?}");
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/CHECKS.md");
        let found = std::fs::read_to_string(path).unwrap();
        let (introduction, _) = found.split_once("\n## ").expect("the page has sections");
        let expected =
            format!("{introduction}{}{}", table("Checkers", checkers), table("Scenarios", scenarios));
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(path, expected).unwrap();
        } else {
            assert_eq!(found, expected, "UPDATE=1 rewrites simtests/CHECKS.md");
        }
    }

    fn table(title: &str, mut rules: Vec<(&str, &str)>) -> String {
        rules.sort_unstable();
        let rows = Vec::from_iter(rules.iter().map(|(name, rule)| format!("| `{name}` | {rule} |\n")));
        format!("\n## {title}\n\n| name | rule |\n|---|---|\n{}", rows.concat())
    }
}
