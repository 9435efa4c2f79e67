//! The verdict in one sentence.
use super::{
    calls::{at_member, client, impossible, missed_by, revision},
    phrases::{member_names, milliseconds, shortened, with_names, without_padding},
};
use crate::run::recording::{Call, Recording};

/// Maximum length of the sentence. Some verdicts hold whole requests, or advice for operators.
const CHARS_MAX: usize = 400;

/// Names a stale read and the write that it missed. Any other violation gets the checker's first line.
pub fn sentence(recording: &Recording) -> String {
    missed_write(recording).unwrap_or_else(|| {
        let text = recording.verdict.text.lines().next().unwrap_or_default();
        shortened(&without_padding(&with_names(text, &member_names(recording))), CHARS_MAX)
    })
}

fn missed_write(recording: &Recording) -> Option<String> {
    let read = impossible(recording)?;
    let seen = revision(read)?;
    let write = missed_by(read, seen, &recording.calls)?;
    let before = milliseconds(read.call.saturating_sub(write.ret?));
    let request = |call: &Call| without_padding(&call.request);

    Some(format!(
        "#{} ({} of {}{}) was answered from revision {seen}, although #{} ({}{}) had been acknowledged with revision {} \
         {before} before it was sent",
        read.id,
        request(read),
        client(read),
        at_member(read),
        write.id,
        request(write),
        at_member(write),
        write.point?.revision,
    ))
}

#[cfg(test)]
#[path = "sentence_tests.rs"]
mod tests;
