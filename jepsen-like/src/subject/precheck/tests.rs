//! The pre-checks refute histories without any search. `tests/porcupine` checks that they refute no legal history.

use crate::{
    check::wgl::Options,
    formats::jepsen,
    subject::{self, Subject},
};

/// The violation in sequential operations like `ok write 1`, without a budget for a search.
fn refutation(ops: &str) -> Option<String> {
    let events = ops.split("; ").flat_map(|op| {
        let (end, op) = op.split_once(' ').unwrap();
        let (f, value) = op.split_once(' ').unwrap_or((op, "nil"));
        ["invoke", end].map(|kind| format!("{{:process 0 :type :{kind} :f :{f} :key 1 :value {value}}}"))
    });
    let recording = jepsen::read(&events.collect::<String>()).unwrap();
    let options = Options { budget: 0, explain: false, ..Options::default() };
    let checked = subject::check(&recording, Subject::of(&recording.ops).unwrap(), &options).unwrap();
    checked.verdict.violation().map(|violation| violation.text.clone())
}

#[test]
fn impossible_responses_need_no_search() {
    for (ops, why) in [
        ("info write 1; ok read 99", "never written\n"),
        ("info write 1; ok cas [9 9]", "never written\n"),
        ("ok read 1; ok write 1", "only later"),
        ("fail write 1; ok read 1", "#1 is impossible: the value was never written, unless a failed"),
        ("ok write 1; ok write 2; ok read 1", "had been overwritten"),
        ("ok write 1; ok read 0", "initial value"),
        ("ok write 1; ok read {:value 1 :version 2}", "version was at most 1"),
        ("info add 2; ok read 3", "at most 2"),
        ("ok add 2; info add -1; ok read 0", "at least 1"),
        ("ok acquire; ok acquire", "at least 1"),
        ("ok release", "at most 0"),
        ("ok add 1; ok read [1 2]", "2 was never added"),
        ("ok read [1]; ok add 1", "only later"),
        ("info add 1; ok read [1]; ok read []", "missing"),
        ("ok read {1 5}; ok read {1 6}", "from 5 to 6"),
        (r#"ok append "a"; ok get "aü""#, "never written"),
        (r#"ok append "a"; ok append "b"; ok get "a""#, "overwritten"),
        ("info txn [[:w 1 1] [:w 1 1]]; ok txn [[:r 1 2]]; ok txn [[:r 1 3]]", "never written"),
    ] {
        let text = refutation(ops).unwrap_or_default();
        assert!(text.contains(why), "{ops}: {text}");
    }
}

#[test]
fn possible_responses_are_not_refuted() {
    for ops in [
        "info write 1; ok write 2; ok read 1",
        "info write 1; ok cas [0 0]; ok read 0",
        "ok add 9223372036854775807; ok add 1; ok read -9223372036854775808",
        "ok acquire; info release; ok acquire",
        "info add 1; ok read []; ok read [1]",
        r#"ok put "a"; ok append ""; ok get "a""#,
        "ok txn [[:r 1 7] [:w 1 1] [:r 1 1]]; ok txn [[:w 1 1]]",
    ] {
        assert_eq!(refutation(ops), None, "{ops}");
    }
}
