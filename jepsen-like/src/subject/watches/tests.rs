use crate::{
    check::wgl::Options,
    formats::jepsen,
    subject::{self, Subject},
};

const WRITES: &str = "{:process 0, :type :invoke, :f :write, :value 0}
{:process 0, :type :ok, :f :write, :value 0}
{:process 0, :type :invoke, :f :write, :value 1}
{:process 1, :type :invoke, :f :write, :value 2}
{:process 0, :type :ok, :f :write, :value 1}
{:process 1, :type :info, :f :write, :value 2, :error [:timeout]}
{:process 0, :type :invoke, :f :write, :value 3}
{:process 0, :type :ok, :f :write, :value 3}
";

/// A history of watchers with these responses: process, revision, log.
fn check_watches(watches: &[(u32, i64, &str)]) -> String {
    let watch = |&(process, revision, log): &(u32, i64, &str)| {
        format!(
            "{{:process {process}, :type :invoke, :f :watch, :value nil}}\n\
             {{:process {process}, :type :ok, :f :watch, :value {{:revision {revision}, :events [], :log [{log}]}}}}\n"
        )
    };
    violation(&(WRITES.to_owned() + &watches.iter().map(watch).collect::<String>()))
}

fn violation(text: &str) -> String {
    let recording = jepsen::read(text).unwrap();
    assert_eq!(Subject::of(&recording.ops), Some(Subject::Watches));
    let judged = subject::check(&recording, Subject::Watches, &Options::default()).unwrap();
    judged.verdict.violation().map(|violation| violation.text.clone()).unwrap_or_default()
}

#[test]
fn watchers_that_agree_are_legal() {
    for watches in [
        &[(7, 5, "0 1 2 3"), (8, 5, "0 1 2 3")][..],
        &[(7, 3, "0 1"), (7, 5, "2 3"), (8, 5, "0 1 2 3")],
        // The outcome of the write of 2 is unknown, and one watcher is behind.
        &[(7, 4, "0 1 3"), (8, 3, "0 1")],
        &[(7, 5, "0 2 1 3"), (8, 0, "")],
        // The client retried its write.
        &[(7, 5, "0 1 0 3")],
    ] {
        assert_eq!(check_watches(watches), "", "{watches:?}");
    }
}

#[test]
fn a_missed_event_is_a_violation() {
    for (watches, why) in [
        (&[(7, 5, "0 1 2 3"), (8, 5, "0 1 3")][..], "event 3 was 3 for"),
        (&[(7, 5, "0 1 2 3"), (8, 5, "0 1 2")], "saw up to revision 5, and not 3"),
        (&[(7, 5, "0 1 2 3"), (8, 6, "0 1 2")], "saw up to revision 6, and not 3"),
        (&[(7, 5, "1 0 3")], "saw 0 after 1, which was written later"),
        (&[(7, 5, "0 3")], "and not 1, which was written before"),
        (&[(7, 5, "0 1 9")], "saw 9, which was never written"),
    ] {
        let text = check_watches(watches);
        assert!(text.contains(why), "{watches:?}: {text}");
    }
    let back = "{:process 7, :type :invoke, :f :watch, :value nil}\n\
                {:process 7, :type :fail, :f :watch, :value nil, :error [:nonmonotonic-watch \"got 3 after 4\"]}\n";
    assert!(violation(&(WRITES.to_owned() + back)).contains("already seen"));
}
