use super::*;
use crate::{report::explain::samples::stale_read, run::recording::RecordedVerdict};

#[test]
fn a_stale_read_is_told_with_the_write_that_it_missed() {
    assert_eq!(
        sentence(&stale_read()),
        "#3 (get k of c1 at m1) was answered from revision 8, although #1 (put k=b at m1) had been acknowledged with \
         revision 9 99.0 ms before it was sent"
    );
}

#[test]
fn other_verdicts_keep_their_first_line_with_members_by_name() {
    let text = "m3 votes for aa in term 2, and its disk says: term 1, vote 0\nmore";
    let verdict = RecordedVerdict { text: text.into(), ..RecordedVerdict::default() };
    let recording = Recording { verdict, calls: Vec::new(), ..stale_read() };
    assert_eq!(sentence(&recording), "m3 votes for m1 in term 2, and its disk says: term 1, vote 0");
}

#[test]
fn long_verdicts_are_cut() {
    let text = format!("m1 gives up: {}{}", ".".repeat(500), "a".repeat(500));
    let verdict = RecordedVerdict { text, ..RecordedVerdict::default() };
    let recording = Recording { verdict, calls: Vec::new(), ..stale_read() };
    assert_eq!(sentence(&recording), format!("m1 gives up: …{} …", "a".repeat(386)));
}

#[test]
fn a_long_request_does_not_displace_the_rest_of_the_sentence() {
    let text = format!("#8 (txn (its value) {}) cannot be (so)", "a".repeat(500));
    assert_eq!(short_requests(&text), format!("#8 (txn (its value) {} …) cannot be (so)", "a".repeat(44)));
}
