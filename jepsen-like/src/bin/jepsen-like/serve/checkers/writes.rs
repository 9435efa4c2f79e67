//! Finds retries that doubled a write: the first was applied, its answer was lost, and no comparison guarded the second.

use bytes::Bytes;

use super::{Finding, request, seconds};
use crate::serve::record::{Call, Change, Edit, Put, Record, Request, SECOND, Time, Write, shown};

pub const RULE: &str = "doubled-write";
const ADVICE: &str = "An error such as a timeout or a lost connection says nothing about the write's fate. Retry it in a \
    transaction that compares the key's modification revision with the one you read before the first attempt, or that \
    requires an ID of the operation to be absent. If the comparison fails, read: the first attempt may have succeeded.";

/// The longest time between a write and its retry.
const RETRY_MAX: Time = 60 * SECOND;
/// A write that succeeds this often is one that the application repeats on purpose, not a retry.
const HABIT: usize = 2;

pub fn check(record: &Record) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (first, lost) in record.calls.iter().enumerate() {
        // A write with a lease tells about its writer, so that repeating it changes nothing. If its comparisons failed, its
        // edits were not made.
        let Some((write, answer)) = lost.applied().filter(|_| lost.received().is_none()) else { continue };
        if !answer.succeeded
            || write.edits.iter().any(|edit| edit.put.as_ref().is_some_and(|put| put.lease != 0))
        {
            continue;
        }
        let known = lost.told.as_ref().map_or(lost.at, |(at, _)| *at);
        let retry = (first + 1..record.calls.len()).find_map(|call| {
            let retry = &record.calls[call];
            let (again, _) = retry.applied()?;
            let is_later = (known..known + RETRY_MAX).contains(&retry.at) && !again.is_guarded;
            if is_later { Some((call, doubled(record, first, call, write, again)?)) } else { None }
        });
        let Some((retry, effect)) = retry else { continue };
        let at = record.calls[retry].at;
        let text = format!(
            "\"{}\" at {} repeated a write of {} that had been applied, though its answer was lost. {effect}",
            record.calls[retry].text,
            seconds(at),
            seconds(lost.at),
        );
        let evidence = vec![request(record, first), request(record, retry)];
        findings.push(Finding { rule: RULE, at, text, advice: ADVICE, evidence });
    }
    findings
}

/// The effect of the second write, if it repeats the first.
fn doubled(record: &Record, first: usize, retry: usize, write: &Write, again: &Write) -> Option<String> {
    if write.edits == again.edits {
        let is_same = |other: &Write| other.edits == write.edits;
        let key = if is_habit(record, is_same) { None } else { overwritten(record, first, retry, write) }?;
        return Some(format!("It overwrote what another client had written to {} in between.", shown(key)));
    }
    let ([Edit { span, put: Some(one) }], [Edit { span: other, put: Some(two) }]) =
        (&write.edits[..], &again.edits[..])
    else {
        return None;
    };
    if span == other {
        let has_changed = |call: &Call| call.applied().is_some() && changes(call, &span.key);
        // Once the key was written again, a later write is another change.
        if record.calls[first + 1..retry].iter().any(has_changed) {
            return None;
        }
        // Without a read before the first write, the read after it only looked whether it was applied.
        let is_read = |call: &Call| {
            call.received().is_some()
                && matches!(&call.request, Request::Read { span: read, .. } if read.contains(&span.key))
        };
        let mut earlier = record.calls[..first].iter().rev().take_while(|call| !has_changed(call));
        if !earlier.any(is_read) {
            return None;
        }
        // An application that reads twice has looked whether the first write was applied. Others read for other reasons.
        let client = record.calls[retry].client;
        let reads = record.calls[first..retry].iter().filter(|call| call.client == client);
        if reads.filter(|call| has_read(call, &span.key, &one.value)).count() != 1 {
            return None;
        }
        let before = value_before(record, first, &span.key);
        return repeats(&before, &one.value, &two.value).then(|| {
            let [key, before, one, two] =
                [&span.key, &before, &one.value, &two.value].map(|text| shown(text));
            format!("{key} went from {before} to {one} and on to {two}: one change was made twice.")
        });
    }
    let folder = folder(&span.key)?;
    // Most pairs end here, before the record is searched.
    if one.value != two.value || one.value.is_empty() || self::folder(&other.key) != Some(folder) {
        return None;
    }
    let is_item = |other: &Write| {
        let mut puts = other.edits.iter().filter_map(|edit| Some((&edit.span.key, edit.put.as_ref()?)));
        puts.any(|(key, put)| self::folder(key) == Some(folder) && put.value == one.value)
    };
    // The first key is written again if the application means another object.
    let is_abandoned = || !record.calls[first + 1..].iter().any(|call| changes(call, &span.key));
    let is_new = || !record.calls[..retry].iter().any(|call| changes(call, &other.key));
    // An application that has read the first item knows that it was written.
    let is_known = || record.calls[first..retry].iter().any(|call| has_read(call, &span.key, &one.value));
    (!is_habit(record, is_item) && is_abandoned() && is_new() && !is_known())
        .then(|| format!("{} and {} now hold the same item.", shown(&span.key), shown(&other.key)))
}

/// A key that another client changed between a write and its repetition. Without one, a repeated put does no harm.
fn overwritten<'r>(record: &'r Record, first: usize, retry: usize, write: &Write) -> Option<&'r Bytes> {
    let revision = |call: usize| record.calls[call].answer.as_ref().map_or(0, |answer| answer.revision);
    let between = revision(first) + 1..revision(retry);
    let others = record.calls.iter().filter(|call| call.client != record.calls[retry].client);
    let answers = others.filter_map(|call| call.applied().map(|(_, answer)| answer));
    let changes =
        answers.filter(|answer| between.contains(&answer.revision)).flat_map(|answer| &answer.changes);
    let mut keys = changes.map(|change| &change.key);
    keys.find(|key| write.edits.iter().any(|edit| edit.span.contains(key)))
}

/// Whether the application repeated such writes after it had learned of their success.
fn is_habit(record: &Record, is_same: impl Fn(&Write) -> bool) -> bool {
    let received = record.calls.iter().filter(|call| call.received().is_some());
    let mut same = received.filter(|call| matches!(&call.request, Request::Write(write) if is_same(write)));
    same.nth(HABIT - 1).is_some()
}

fn changes(call: &Call, key: &Bytes) -> bool {
    matches!(&call.request, Request::Write(write) if write.edits.iter().any(|edit| edit.span.contains(key)))
}

fn has_read(call: &Call, key: &Bytes, value: &Bytes) -> bool {
    call.received().is_some_and(|(_, answer)| {
        answer.found.iter().any(|found| found.key == *key && found.value == *value)
    })
}

/// The value of a key before a call changed it.
fn value_before(record: &Record, call: usize, key: &Bytes) -> Bytes {
    let revision = record.calls[call].answer.as_ref().map_or(0, |answer| answer.revision);
    let earlier = record.calls.iter().filter_map(|call| call.applied().map(|(_, answer)| answer));
    let last = earlier
        .filter(|answer| answer.revision < revision)
        .max_by_key(|answer| (answer.changes.iter().any(|change| change.key == *key), answer.revision));
    let change = last.and_then(|answer| answer.changes.iter().find(|change| change.key == *key));
    match change {
        Some(Change { put: Some(Put { value, .. }), .. }) => value.clone(),
        _ => Bytes::new(),
    }
}

fn folder(key: &[u8]) -> Option<&[u8]> {
    key.iter().rposition(|byte| *byte == b'/').map(|end| &key[..end])
}

/// Whether the step from `one` to `two` is that from `before` to `one`: the same text was appended, or the same numbers
/// grew by as much.
fn repeats(before: &[u8], one: &[u8], two: &[u8]) -> bool {
    if one == two || one == before {
        return false;
    }
    if let (Some(added), Some(again)) = (one.strip_prefix(before), two.strip_prefix(one))
        && added == again
        && !before.is_empty()
    {
        return true;
    }
    let before = if before.is_empty() { &b"0"[..] } else { before };
    let (Some(before), Some(one), Some(two)) = (tokens(before), tokens(one), tokens(two)) else {
        return false;
    };
    let is_same_step = |((before, one), two): ((&Token, &Token), &Token)| match (before, one, two) {
        (Token::Number(before), Token::Number(one), Token::Number(two)) => one - before == two - one,
        (before, one, two) => before == one && one == two,
    };
    before.len() == one.len() && one.len() == two.len() && before.iter().zip(&one).zip(&two).all(is_same_step)
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    Number(i128),
    Text(String),
}

/// Splits a value into numbers and the text between.
fn tokens(value: &[u8]) -> Option<Vec<Token>> {
    const DIGITS_MAX: usize = 30;
    let text = std::str::from_utf8(value).ok()?;
    let mut tokens = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let is_number = first.is_ascii_digit();
        let end = rest.find(|c: char| c.is_ascii_digit() != is_number).unwrap_or(rest.len());
        let (token, behind) = rest.split_at(end);
        tokens.push(match token.parse() {
            Ok(number) if is_number && token.len() <= DIGITS_MAX => Token::Number(number),
            _ => Token::Text(token.to_owned()),
        });
        rest = behind;
    }
    Some(tokens)
}

#[cfg(test)]
mod tests {
    use super::repeats;

    #[test]
    fn a_step_that_is_made_twice_is_recognised() {
        for (before, one, two, expected) in [
            ("3", "4", "5", true),
            ("", "1", "2", true),
            ("3", "4", "6", false),
            ("a", "a,b", "a,b,b", true),
            ("a", "a,b", "a,b,c", false),
            (r#"{"n":9}"#, r#"{"n":10}"#, r#"{"n":11}"#, true),
            ("ready", "busy", "ready", false),
            ("4", "4", "4", false),
        ] {
            assert_eq!(
                repeats(before.as_bytes(), one.as_bytes(), two.as_bytes()),
                expected,
                "{before} {one} {two}"
            );
        }
    }
}
