use crate::{
    check::{Verdict, wgl::Options},
    formats::jepsen,
    subject::{self, Subject},
};

/// Sequential calls with their responses, like `write [4 [nil 3]] [4 [1 3]]`.
fn is_legal(ops: &[(&str, &str, &str)]) -> bool {
    let lines = ops.iter().map(|(f, asked, answer)| {
        let kind = if answer.is_empty() { ":fail" } else { ":ok" };
        let answer = if answer.is_empty() { asked } else { answer };
        format!("{{:process 0, :type :invoke, :f :{f}, :value {asked}}}\n{{:process 0, :type {kind}, :f :{f}, :value {answer}}}\n")
    });
    let recording = jepsen::read(&lines.collect::<String>()).unwrap();
    assert_eq!(Subject::of(&recording.ops), Some(Subject::Register));
    let verdict = subject::check(&recording, Subject::Register, &Options::default()).unwrap().verdict;
    assert!(!matches!(verdict, Verdict::Unknown(_)));
    verdict.is_ok()
}

/// Checks the history with the right last response and with wrong ones.
fn check(before: &[(&str, &str, &str)], f: &str, asked: &str, right: &str, wrong: &[&str]) {
    let with = |answer: &str| is_legal(&[before, &[(f, asked, answer)]].concat());
    assert!(with(right), "{before:?} {f} {right}");
    for wrong in wrong {
        assert!(!with(wrong), "{before:?} {f} {wrong}");
    }
}

#[test]
fn an_answer_has_the_new_version() {
    let before = [("write", "[7 [nil 2]]", "[7 [1 2]]"), ("cas", "[7 [nil [2 9]]]", "[7 [2 [2 9]]]")];
    check(&before, "read", "[7 [nil nil]]", "[7 [2 9]]", &["[7 [1 9]]", "[7 [2 2]]", "[7 [3 9]]"]);
    check(&before, "write", "[7 [nil 1]]", "[7 [3 1]]", &["[7 [2 1]]", "[7 [4 1]]"]);
    // Each key has its own versions.
    check(&before, "write", "[8 [nil 1]]", "[8 [1 1]]", &["[8 [3 1]]"]);
    // A failed comparison does not change the version.
    let failed = [before[0], ("cas", "[7 [nil [3 9]]]", "")];
    check(&failed, "write", "[7 [nil 4]]", "[7 [2 4]]", &["[7 [3 4]]"]);
}

#[test]
fn keys_and_versions_are_independent() {
    check(&[("write", "[nil 2]", "[1 2]")], "read", "[nil nil]", "[1 2]", &["[1 3]", "[2 2]"]);
    check(&[("write", "[5 2]", "[5 2]")], "cas", "[5 [2 3]]", "[5 [2 3]]", &["[5 [1 3]]"]);
    check(&[("cas", "[5 [nil 3]]", "[5 [nil 3]]")], "cas", "[5 [3 4]]", "[5 [3 4]]", &["[5 [5 4]]"]);
    check(&[("write", "2", "2")], "cas", "[2 3]", "[2 3]", &["[1 3]"]);
}

#[test]
fn only_answers_may_have_versions() {
    let map = |version, value| format!("{{:version {version}, :value {value}}}");
    let (first, second) = (map(1, 5), map(2, 6));
    let before = [("write", "5", first.as_str()), ("write", "6", second.as_str())];
    check(&before, "read", "nil", &second, &[&first, &map(1, 6), &map(3, 6)]);
    check(&[("write", "5", "[1 5]"), ("write", "6", "[2 6]")], "read", "nil", "[2 6]", &["[1 5]", "[3 6]"]);
    check(&[("write", "5", "5"), ("write", "6", "6")], "read", "nil", "[2 6]", &["[1 5]"]);
}

#[test]
fn nil_in_an_answer_is_unknown() {
    for answer in ["[7 [nil nil]]", "[7 [1 nil]]", "[7 [nil 2]]", "[7 nil]"] {
        assert!(
            is_legal(&[("write", "[7 [nil 2]]", "[7 [1 2]]"), ("read", "[7 [nil nil]]", answer)]),
            "{answer}"
        );
    }
    assert!(!is_legal(&[
        ("write", "[7 [nil 2]]", "[7 [nil nil]]"),
        ("read", "[7 [nil nil]]", "[7 [2 nil]]")
    ]));
    // The written value may be known only from the response.
    check(&[("write", "nil", "4")], "read", "nil", "4", &["5"]);
    check(&[("write", "4", "\"OK\"")], "read", "nil", "4", &["5"]);
}

#[test]
fn a_register_begins_with_nil_or_zero() {
    for old in ["nil", "0"] {
        check(&[("cas", &format!("[{old} 3]"), &format!("[{old} 3]"))], "read", "nil", "3", &["0"]);
    }
    assert!(!is_legal(&[("cas", "[1 3]", "[1 3]")]));
}
