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

/// Sequential calls of one client with their answers.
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
