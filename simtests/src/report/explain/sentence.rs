//! The verdict in one sentence.
use super::events::{
    client, is_write, member_names, milliseconds, revision, shortened, with_names, without_padding,
};
use crate::run::recording::{Call, Evidence, Recording};

/// Some verdicts hold whole requests, or advice for operators.
const CHARS_MAX: usize = 400;

/// For a read that missed a write, both are named. Otherwise it is the checker's first line.
pub fn sentence(recording: &Recording) -> String {
    missed_write(recording).unwrap_or_else(|| {
        let text = recording.verdict.text.lines().next().unwrap_or_default();
        shortened(&without_padding(&with_names(text, &member_names(recording))), CHARS_MAX)
    })
}

fn missed_write(recording: &Recording) -> Option<String> {
    let read = recording.calls.iter().find(|call| call.evidence == Evidence::Impossible)?;
    let seen = revision(read)?;
    let write = missed_by(read, seen, &recording.calls)?;
    let before = milliseconds(read.call.saturating_sub(write.ret?));
    let request = |call: &Call| without_padding(&call.request);
    let at = |call: &Call| call.member.map_or(String::new(), |member| format!(" at m{}", member + 1));
    Some(format!(
        "#{} ({} of {}{}) was answered from revision {seen}, although #{} ({}{}) had been acknowledged with revision {} \
         {before} before it was sent",
        read.id,
        request(read),
        client(read),
        at(read),
        write.id,
        request(write),
        at(write),
        write.point?.revision,
    ))
}

/// The first write that had been acknowledged before `read` was sent, and is above the revision of its answer.
pub fn missed_by<'a>(read: &Call, seen: i64, calls: &'a [Call]) -> Option<&'a Call> {
    let is_missed = |call: &&Call| {
        is_write(&call.operation.request)
            && revision(call).is_some()
            && call.ret.is_some_and(|ret| ret < read.call)
            && call.point.is_some_and(|point| point.revision > seen)
    };
    calls.iter().filter(is_missed).min_by_key(|call| call.point.map(|point| point.revision))
}

#[cfg(test)]
#[path = "sentence_tests.rs"]
mod tests;
