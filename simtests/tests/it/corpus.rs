//! Every entry of the corpus is valid. `cargo xtask ci` runs them, with an optimised `etcdsim`.
use detcd_simtests::{
    run::{Options, Verdict, run},
    search::corpus,
};

#[test]
fn every_entry_of_the_corpus_still_guards_something() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/regressions");
    let entries = corpus::read(folder.as_ref()).expect("a corpus that can be read");
    assert!(entries.len() >= 15, "the corpus has lost its runs");
    for entry in entries {
        assert_eq!(entry.flags.bug, None, "{}: a seeded bug guards nothing", entry.location());
        let old = entry.outdated();
        assert_eq!(old, None, "{}: it guards nothing any more; save the failure instead", entry.location());
    }
}

#[test]
fn a_leader_that_is_re_elected_during_its_survey_leaves_no_gap_in_the_archive() {
    let options = Options { version: Some(16), ..Options::default() };
    assert_eq!(run(0x90a3_9fec, options).verdict, Verdict::Clean);
}
