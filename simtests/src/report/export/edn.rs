//! The history in Jepsen's EDN format.
//!
//! Jepsen's checkers know registers, so each key is one: `:value` is a pair of key and value, as in
//! `jepsen.independent`. A process ends with a request of unknown outcome, and its client continues as another process.
use crate::run::recording::Recording;
use detcd_jepsen_like::{
    formats::{
        projection,
        writer::{self, Form},
    },
    history::History,
};

/// Returns the text, and a remark on what is left out.
pub fn edn(recording: &Recording) -> (String, Option<String>) {
    let history: History = recording.calls.iter().map(|call| call.operation.clone()).collect();
    let (recording, left_out) = projection::of(&history);
    let written = writer::write(&recording, Form::Edn).expect("EDN has words for every value");
    let remark = format!(
        "{} operations on single keys; left out, since registers have no words for what was done to them: {left_out} keys",
        recording.ops.len()
    );
    (written.text, (left_out > 0).then_some(remark))
}
