//! The pre-checks refute histories without any search, and never a legal history. `tests/porcupine` checks that too.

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
        ("info write 1; ok read 1; ok write 2; ok read 1", "had been overwritten"),
        ("ok write 1; info write 2; ok read 2; ok read 1", "had been overwritten"),
        ("info cas [8 9]; info cas [9 8]; ok read 9", "never written"),
        ("info write 1; info write 1; ok cas [1 2]; ok cas [1 3]; ok cas [1 4]", "more often"),
        ("info write 1; ok write {:value 1 :version 1}; ok write {:value 2 :version 1}", "created twice"),
        ("info add 2; ok read 2; ok read 0", "fallen below 2"),
        ("ok read {1 5 2 5}; info transfer {:from 2 :to 1 :amount 1}; ok read {1 7 2 3}", "risen above 6"),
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

/// A history of three clients with random responses. `$` in a template is a number from 0 to 3, and `%` is 3 minus that
/// number.
fn random_history(templates: &[(&str, &str)], rng: &mut impl FnMut(usize) -> usize) -> String {
    let (mut text, mut open) = (String::new(), [const { None }; 3]);
    for _ in 0..6 + rng(12) {
        let client = rng(3);
        if let Some(op) = open[client].take() {
            text += &format!("{client} :{} {op}\n", ["ok", "ok", "info"][rng(3)]);
            continue;
        }
        let (f, value) = templates[rng(templates.len())];
        let mut op = format!(":{f} {value}");
        while op.contains('$') {
            let n = rng(4);
            op = op.replacen('$', &n.to_string(), 1).replacen('%', &(3 - n).to_string(), 1);
        }
        text += &format!("{client} :invoke {op}\n");
        open[client] = Some(op);
    }
    text
}

#[test]
fn the_search_confirms_every_refutation() {
    let mut seed = 1_u64;
    let mut rng = |faces: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % faces
    };
    let versioned = "{:value $ :version $}";
    let transfers =
        ["{:from 0 :to 1 :amount $}", "{:from 1 :to 0 :amount $}"].map(|value| ("transfer", value));
    for (subject, templates, reasons) in [
        (
            Subject::Register,
            &[("write", "$"), ("cas", "[$ $]"), ("read", "$")][..],
            ["overwritten", "more often"],
        ),
        (
            Subject::Register,
            &[("cas", "[nil $]"), ("cas", "[$ nil]"), ("cas", "[$ $]")],
            ["never", "more often"],
        ),
        (Subject::Register, &[("write", versioned), ("read", versioned)], ["twice", "at most"]),
        (Subject::Counter, &[("add", "$"), ("add", "-1"), ("read", "$"), ("read", "$")], ["fallen", "risen"]),
        (Subject::Bank, &[transfers[0], transfers[1], ("read", "{0 $ 1 %}")], ["fallen", "risen"]),
    ] {
        let (mut legal, mut refutations) = (0, String::new());
        for _ in 0..5_000 {
            let text = random_history(templates, &mut rng);
            let checked =
                subject::check(&jepsen::read(&text).unwrap(), subject, &Options::default()).unwrap();
            legal += usize::from(checked.verdict.is_ok());
            if let Some(violation) = checked.verdict.violation() {
                // The search runs after each refutation, and its explanation comes first if it agrees.
                assert!(violation.text.starts_with("no order"), "{text}{}", violation.text);
                refutations += &violation.text;
            }
        }
        assert!(legal > 200 && reasons.iter().all(|why| refutations.contains(why)), "{templates:?}: {legal}");
    }
}
