//! The verdict in one sentence.
use super::{
    calls::{at_member, client, impossible, missed_by, revision},
    phrases::{member_names, milliseconds, shortened, with_names, without_padding},
};
use crate::run::recording::{Call, Recording};

/// Maximum length of the sentence. Some verdicts hold whole requests, or advice for operators.
const CHARS_MAX: usize = 400;
/// Maximum length of a request in the sentence, so that the rest of it is not cut off.
const REQUEST_CHARS_MAX: usize = 60;

/// Names a stale read and the write that it missed. Any other violation gets the checker's first line.
pub fn sentence(recording: &Recording) -> String {
    missed_write(recording).unwrap_or_else(|| {
        let text = recording.verdict.text.lines().next().unwrap_or_default();
        shortened(&short_requests(&without_padding(&with_names(text, &member_names(recording)))), CHARS_MAX)
    })
}

/// Shortens the request in each `#12 (txn if …)`.
fn short_requests(text: &str) -> String {
    let (mut short, mut rest) = (String::new(), text);
    while let Some((head, tail)) = rest.split_once(" (") {
        short.extend([head, " ("]);
        let mut depth = 1;
        let end = tail.find(|c| {
            depth += i32::from(c == '(') - i32::from(c == ')');
            depth == 0
        });
        let is_request = head.trim_end_matches(|c: char| c.is_ascii_digit()).ends_with('#');
        let (request, behind) = tail.split_at(end.filter(|_| is_request).unwrap_or(0));
        short.push_str(&shortened(request, REQUEST_CHARS_MAX));
        rest = behind;
    }
    short + rest
}

fn missed_write(recording: &Recording) -> Option<String> {
    let read = impossible(recording)?;
    let seen = revision(read)?;
    let write = missed_by(read, seen, &recording.calls)?;
    let before = milliseconds(read.call.saturating_sub(write.ret?));
    let request = |call: &Call| shortened(&without_padding(&call.request), REQUEST_CHARS_MAX);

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
mod tests;
