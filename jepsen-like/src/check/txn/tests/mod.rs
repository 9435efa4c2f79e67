mod brute_force;

use super::{Access, Consistency, Fate, Level, Txn, check, judge};
use crate::{
    check::Verdict,
    formats::Value::{self, Int, Nil},
};

fn key(name: &str) -> Value {
    Value::Name(name.into())
}

/// `ax1 rx12 wy1 ry`: append, list or write, read; a list without elements is `rx`.
fn txn(call: u64, ret: u64, text: &str) -> Txn {
    let access = |word: &str| {
        let key = key(&word[1..2]);
        let mut digits = word[2..].chars().filter_map(|c| c.to_digit(10)).map(|digit| Int(i64::from(digit)));
        match &word[..1] {
            "a" => Access::Append(key, digits.next().unwrap()),
            "r" => Access::List(key, digits.collect()),
            "w" => Access::Write(key, digits.next().unwrap()),
            _ => Access::Read(key, digits.next().unwrap_or(Nil)),
        }
    };
    let accesses = text.split_whitespace().map(access).collect();
    Txn { call, ret: Some(ret), fate: Fate::Committed, accesses }
}

/// The violation of transactions that all run at the same time.
fn at_once(texts: &[&str], level: Level) -> String {
    let txns: Vec<Txn> = texts.iter().map(|text| txn(1, 9, text)).collect();
    said(&txns, level)
}

fn said(txns: &[Txn], level: Level) -> String {
    check(txns, level).violation().map(|violation| violation.text.clone()).unwrap_or_default()
}

const STRICT: Level = Level::StrictSerializable;

#[test]
fn possible_reads_are_legal() {
    for txns in [
        &["ax1", "ax2", "rx12", "rx1", "rx"][..],
        &["ax1 ax2 rx12", "rx"],
        &["rx1 ax2 rx12", "ax1"],
        &["wx1", "wx2", "?x1", "?x2", "?x"],
        &["?x wx1 ?x1", "?x1 wx2"],
        // An append after the read does not contradict it.
        &["ax1 rx1 ax2"],
        &["rx ax1", "wy1", "?y1 wy2"],
        &["?x0", "wx1"],
    ] {
        assert_eq!(at_once(txns, STRICT), "", "{txns:?}");
    }
}

#[test]
fn cycles_are_named_by_their_anomaly() {
    for (txns, name) in [
        (&["ax1 ay2", "ax2 ay1", "rx12 ry12"][..], "(G0)"),
        (&["ax1 ry1", "ay1 rx1"], "(G1c)"),
        (&["ax1 ay1", "rx1 ry", "ry1"], "(G-single)"),
        (&["ax1 ry", "ay1 rx"], "(G2-item)"),
        (&["?x wx1", "?x wx2"], "(G2-item)"),
        // The same with lists: two updates that do not see each other.
        (&["ax1", "rx1 ax2", "rx1 ax3"], "(G2-item)"),
        // Two transactions that see one of two writes each.
        (&["wx1", "wy1", "?x1 ?y", "?y1 ?x"], "(G2-item)"),
    ] {
        let text = at_once(txns, STRICT);
        assert!(text.contains(name), "{txns:?}: {text}");
    }
}

#[test]
fn some_reads_are_impossible_by_themselves() {
    for (txns, why) in [
        (&["rx1 ax1"][..], "(future-read)"),
        (&["ax1 rx", "ax2"], "#0 does not see in :x"),
        (&["rx12", "rx21", "ax1", "ax2"], "grow in different orders"),
        (&["rx11", "ax1"], "twice, and it was appended once"),
        (&["rx7"], "nobody appended it"),
        (&["wx7", "?x9"], "#1 read 9 from :x, which was never written"),
        (&["?x", "?x0"], "#1 read 0 from :x, which was never written"),
        (&["ax1 ax2", "rx1"], "(G1b)"),
        (&["wx1 wx2", "?x1"], "(G1b)"),
        (&["wx1 ?x2", "wx2"], "where it knew 1"),
    ] {
        let text = at_once(txns, Level::ReadCommitted);
        assert!(text.contains(why), "{txns:?}: {text}");
    }
    let aborted = Txn { fate: Fate::Aborted, ..txn(1, 2, "ax1") };
    assert!(said(&[aborted, txn(3, 4, "rx1")], STRICT).contains("(G1a)"));
}

#[test]
fn a_value_that_was_written_twice_gives_no_verdict() {
    let txns = [txn(1, 2, "ax1"), txn(3, 4, "ax1")];
    assert!(
        matches!(check(&txns, STRICT), Verdict::Unknown(why) if why.starts_with("1 is written to :x by #0 and by #1"))
    );
}

#[test]
fn each_level_forbids_its_own_anomalies() {
    let skew = ["ax1 ry", "ay1 rx"];
    assert_eq!(at_once(&skew, Level::ReadCommitted), "");
    assert_ne!(at_once(&skew, Level::Serializable), "");
    let late = [txn(1, 2, "ax1"), txn(3, 4, "rx")];
    assert_eq!(said(&late, Level::Serializable), "");
    assert!(said(&late, STRICT).contains("(G-single-realtime)"));
}

#[test]
fn a_transaction_without_an_answer_may_have_happened() {
    let lost = Txn { fate: Fate::Unknown, ret: None, ..txn(1, 2, "ax1") };
    assert_eq!(said(&[lost.clone(), txn(3, 4, "rx")], STRICT), "");
    assert_eq!(said(&[lost.clone(), txn(3, 4, "rx"), txn(5, 6, "rx1")], STRICT), "");
    assert!(said(&[lost, txn(3, 4, "rx1"), txn(5, 6, "rx")], STRICT).contains("realtime"));
}

fn anomaly(txns: &[Txn], processes: &[&Value], model: &str) -> Option<String> {
    judge(txns, processes, Consistency::named(model).unwrap()).0.violation().map(|found| found.text.clone())
}

#[test]
fn an_anomaly_is_forbidden_from_its_level_on() {
    let levels =
        ["read-uncommitted", "read-committed", "cursor-stability", "snapshot-isolation", "repeatable-read"];
    for (texts, first, name) in [
        (&["ax1 ay2", "ax2 ay1", "rx12 ry12"][..], 0, "(G0)"),
        (&["ax1 ax2", "rx1"], 1, "(G1b)"),
        (&["ax1 ry1", "ay1 rx1"], 1, "(G1c)"),
        (&["?x wx1", "?x wx2"], 2, "(lost-update)"),
        (&["ax1", "rx1 ax2", "rx1 ax3"], 2, "(lost-update)"),
        (&["rx1 rx12", "ax1", "ax2"], 3, "does not see"),
        (&["?x1 ?x2", "wx1", "wx2"], 3, "where it knew"),
        (&["ax1 ay1", "rx1 ry"], 3, "(G-single)"),
        (&["ax1", "ay1", "rx1 ry", "ry1 rx"], 3, "(G-nonadjacent)"),
        (&["ax1 ry", "ay1 rx"], 4, "(G2-item)"),
    ] {
        let txns: Vec<Txn> = texts.iter().map(|text| txn(1, 9, text)).collect();
        for (n, level) in levels.into_iter().enumerate() {
            let name = if name == "(G-nonadjacent)" && n > first { "(G2-item)" } else { name };
            let found = anomaly(&txns, &[], level).map(|text| text.contains(name));
            assert_eq!(found, (n >= first).then_some(true), "{texts:?} at {level}");
        }
    }
    let aborted = Txn { fate: Fate::Aborted, ..txn(1, 2, "ax1") };
    assert_eq!(anomaly(&[aborted, txn(1, 2, "rx1"), txn(3, 4, "ax2 rx2")], &[], levels[0]), None);
}

#[test]
fn a_session_sees_its_own_writes() {
    let stale = [txn(1, 2, "ax1"), txn(3, 4, "rx")];
    for model in ["strong-session-snapshot-isolation", "strong-session-serializable"] {
        assert_eq!(anomaly(&stale, &[&Int(0), &Int(1)], model), None);
        assert!(anomaly(&stale, &[&Int(0), &Int(0)], model).unwrap().contains("(G-single-process)"));
    }
    assert!(anomaly(&stale, &[], "strong-snapshot-isolation").unwrap().contains("(G-single-realtime)"));
}

#[test]
fn atomic_visibility_has_three_strengths() {
    let levels =
        ["monotonic-atomic-view", "read-atomic", "parallel-snapshot-isolation", "snapshot-isolation"];
    for (texts, first, name) in [
        (&["ax1 ay1", "rx1 ry"][..], 0, "(fractured-read)"),
        (&["wx1 wy1", "wx2 wy2", "?x1 ?y2", "?x2 ?y1"], 0, "(fractured-read)"),
        (&["ax1 ay1", "ry rx1"], 1, "(fractured-read)"),
        (&["rx rx1", "ax1"], 1, "does not see"),
        (&["?x wx1", "?x wx2"], 2, "(lost-update)"),
        (&["ax1", "rx1 ay1", "ry1 rx"], 2, "(G-single)"),
        (&["ax1", "ay1", "rx1 ry", "ry1 rx"], 3, "(G-nonadjacent)"),
    ] {
        let txns: Vec<Txn> = texts.iter().map(|text| txn(1, 9, text)).collect();
        let found = levels.map(|level| anomaly(&txns, &[], level));
        assert_eq!(found.each_ref().map(Option::is_some), [0, 1, 2, 3].map(|n| n >= first), "{texts:?}");
        assert!(found[first].as_ref().unwrap().contains(name), "{found:?}");
    }
}
