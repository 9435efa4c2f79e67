use super::{Checked, Subject, check};
use crate::{
    check::{txn::Level, wgl::Options},
    formats::jepsen,
};

fn check_text(text: &str) -> (&'static str, Checked) {
    let recording = jepsen::read(text).unwrap();
    let subject = Subject::of(&recording.ops).expect("it tells what it is about");
    (subject.name(), check(&recording, subject, &Options::default()).unwrap())
}

/// Sequential calls of one client with their responses.
fn sequential(answers: &[&str]) -> String {
    answers
        .iter()
        .map(|op| format!("{{:process 0, :type :invoke, {op}}}\n{{:process 0, :type :ok, {op}}}\n"))
        .collect()
}

#[test]
fn each_subject_has_its_checker() {
    for (name, good, bad) in [
        ("register", ":f :write, :value 3", ":f :read, :value 4"),
        ("mutex", ":f :acquire", ":f :acquire"),
        ("strings", r#":f :append, :key "k", :value "a""#, r#":f :get, :key "k", :value "b""#),
        ("set", ":f :add, :value 7", ":f :read, :value #{8}"),
        ("counter", ":f :add, :value 2", ":f :read, :value 3"),
        ("bank", ":f :read, :value {1 5, 2 5}", ":f :read, :value {1 5, 2 6}"),
        ("transactions", ":f :txn, :value [[:append :x 1]]", ":f :txn, :value [[:r :x []]]"),
        ("transactions", ":f :txn, :value [[:w :x 1]]", ":f :txn, :value [[:r :x nil]]"),
    ] {
        let rest = match name {
            "set" => "\n{:process 1, :type :invoke, :f :read}\n{:process 1, :type :ok, :f :read, :value [7]}",
            _ => "",
        };
        let (found, legal) = check_text(&(sequential(&[good]) + rest));
        assert_eq!((found, legal.verdict.is_ok()), (name, true), "{good}");
        let (found, illegal) = check_text(&sequential(&[good, bad]));
        assert_eq!((found, illegal.verdict.violation().is_some()), (name, true), "{bad}");
        assert!(!illegal.chart.bars.is_empty(), "{bad}");
    }
}

#[test]
fn an_element_cannot_be_twice_in_a_set() {
    let adds = [":f :add, :value 7", ":f :add, :value 8"];
    assert!(check_text(&sequential(&[adds[0], adds[1], ":f :read, :value [7 8]"])).1.verdict.is_ok());
    assert!(!check_text(&sequential(&[adds[0], adds[1], ":f :read, :value [7 8 7]"])).1.verdict.is_ok());
    assert!(check_text(&sequential(&[adds[0], adds[0], ":f :read, :value [7 7]"])).1.verdict.is_ok());
}

#[test]
fn repeated_values_need_a_search() {
    let write = ":f :txn, :value [[:write :x 1] [:write :y 2]]";
    let (name, found) =
        check_text(&sequential(&[write, write, ":f :txn, :value [[:read :x 1] [:read :z 9]]"]));
    assert_eq!((name, found.verdict.is_ok()), ("registers", true));
    let (_, found) = check_text(&sequential(&[write, write, ":f :txn, :value [[:read :x 2]]"]));
    assert!(found.verdict.violation().is_some());
}

#[test]
fn a_register_can_have_keys() {
    let (name, found) = check_text(&sequential(&[
        ":f :write, :value [1 5]",
        ":f :read, :value [2 0]",
        ":f :read, :value [1 5]",
    ]));
    assert_eq!((name, found.verdict.is_ok()), ("register", true));
}

#[test]
fn nil_is_a_known_value_in_old_logs() {
    let log = "INFO  jepsen.util - 0\t:invoke\t:cas\t[0 1]\nsomething else\nINFO  jepsen.util - 0\t:fail\t:cas\t[0 1]\n\
               INFO  jepsen.util - 0\t:invoke\t:read\tnil\nINFO  jepsen.util - 0\t:ok\t:read\tnil\n";
    assert!(check_text(log).1.verdict.is_ok());
    let wrong = log.replace(":ok\t:read\tnil", ":ok\t:read\t0");
    assert!(check_text(&wrong).1.verdict.violation().is_some(), "it had nothing, not 0");
}

#[test]
fn transactions_can_be_checked_at_a_weaker_level() {
    let recording = jepsen::read(&sequential(&[":value [[:append :x 1]]", ":value [[:r :x nil]]"])).unwrap();
    let at =
        |level| check(&recording, Subject::Transactions(level), &Options::default()).unwrap().verdict.is_ok();
    assert!(at(Level::Serializable) && !at(Level::StrictSerializable));
}

#[test]
fn an_error_names_the_line() {
    let recording = jepsen::read(&sequential(&[":f :add, :value 1", ":f :add, :value :much"])).unwrap();
    let error = check(&recording, Subject::Counter, &Options::default()).unwrap_err().to_string();
    assert_eq!(error, "line 3 of the history: :much is not a number");
}

/// The verdict and counts for sequential operations like `ok read nil -> 1`.
fn summary(ops: &str) -> String {
    let events = ops.split_terminator("; ").flat_map(|op| {
        let (end, op) = op.split_once(' ').unwrap();
        let (f, values) = op.split_once(' ').unwrap();
        let (asked, answer) = values.split_once(" -> ").unwrap_or((values, values));
        [("invoke", asked), (end, answer)]
            .map(|(kind, value)| format!("{{:type :{kind} :f :{f} :value {value}}}"))
    });
    let recording = jepsen::read(&events.collect::<String>()).unwrap();
    let subject = Subject::of(&recording.ops).unwrap();
    let basis = super::Basis::of(&recording, subject);
    match check(&recording, subject, &Options::default()) {
        Ok(checked) => format!("{:?} {basis}", basis.qualify(checked.verdict)),
        Err(error) => error.to_string(),
    }
}

#[test]
fn keys_and_values_are_judged_by_meaning() {
    for (ops, expected) in [
        ("ok get nil :key 1", "Ok"),
        ("ok put 5 :key 1; ok get nil :key 1", "Illegal"),
        (r#"ok write "a" -> "OK"; ok read "a""#, "Ok"),
        ("ok write {:a #{1 2} :b 2}; ok read {:b 2 :a #{2 1}}", "Ok"),
        ("ok write {:a [1 2]}; ok read {:a [2 1]}", "Illegal"),
        ("ok acquire nil :key 1; ok acquire nil :key 2", "Ok"),
        ("ok acquire nil :key 1; ok release nil :key 2", "Illegal"),
        ("ok add 1 :key 1; ok read 0 :key 2", "Ok"),
        ("ok add 1 :key 1; ok add 2 :key 2; ok read [1 2]", "Ok"),
        ("ok add [1 5]; ok add [2 6]; ok read [1 nil] -> [1 #{5}]", "Ok"),
        ("ok add [1 5]; ok read [1 nil] -> [1 4]", "the counter was at least 5"),
        ("ok add [1 5]; ok read nil -> [[1 5]]", "Ok"),
        ("ok txn [[:append :x 1]]; ok txn [[:r :x 9]]", "not a list"),
        ("ok txn [[:w :x 1]]; ok txn [[:r :x nil] [:w :x 1]]", "1 not judged"),
        ("ok write 1; ok write 1; ok watch {:revision 3 :log [1 1]}", "Ok"),
        ("ok write 1; ok write 1; ok watch {:revision 3 :log [9]}", "never written"),
        ("fail write 1; ok watch {:revision 2 :log [1]}", "write failed"),
        ("fail write 1; info write 1; ok watch {:revision 2 :log [1]}", "Ok"),
        ("ok watch {:revision 2 :log [1]}; ok write 1", "only later"),
    ] {
        assert!(summary(ops).contains(expected), "{ops}: {}", summary(ops));
    }
}

#[test]
fn many_unobserved_writes_give_no_verdict() {
    let transfer = "ok transfer {:from 0 :to 1 :amount 1}; ";
    for (before, repeated, after, expected) in [
        ("ok read []; ", "ok add 1; ", "info read nil", "no read shows"),
        ("ok read 0; ", "ok add 1; ", "fail read nil", "no read shows"),
        ("ok read 0; ", "ok write 1; ok read nil; ", "", "no read shows"),
        ("ok read 0; ", "", "ok write 1", "Ok"),
        ("", "ok write 0; ", "ok read 0", "Ok"),
        ("", transfer, "ok read {0 0 1 10}", "no read shows"),
        ("", transfer, "ok read {}; ok read {}", "no read returned"),
        ("ok read {0 10 1 0}; ", transfer, "ok read {0 0 1 10}", "Ok"),
        ("", &transfer.replace("ok", "ok read {0 5}; fail"), "", "none of 10 writes"),
    ] {
        let ops = [before, &repeated.repeat(10), after].concat();
        assert!(summary(&ops).contains(expected), "{ops}: {}", summary(&ops));
    }
}
