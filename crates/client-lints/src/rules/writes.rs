//! Finds retries that doubled a write: the first was applied, its answer was lost, and no comparison stopped the second.

use bytes::Bytes;

use super::changes::{Changes, Version};
use super::running::RunningTime;
use super::values::repeats;
use super::{Rule, request};
use crate::record::{Call, Edit, Record, Request, SECOND, Time, Write, shown};
use crate::{Finding, Level};

pub const RULE: &str = "doubled-write";
const ADVICE: &str = "An error such as a timeout or a lost connection says nothing about the write's fate. Retry it in a \
    transaction that compares the key's modification revision with the one you read before the first attempt, or that \
    requires an ID of the operation to be absent. If the comparison fails, read: the first attempt may have succeeded.";

/// The longest running time between a write and its retry.
const RETRY_MAX: Time = 60 * SECOND;
/// A write that succeeds this often is one that the application repeats on purpose, not a retry.
const HABIT: usize = 2;

/// A write whose answer was lost, and a later one of the same process.
struct Retry<'a, 'r> {
    record: &'r Record,
    changes: &'a Changes<'r>,
    /// The calls from the first to the second.
    calls: &'r [Call],
    /// The calls before the first.
    earlier: &'r [Call],
    first: (&'r Call, &'r Write, i64),
    second: (&'r Call, &'r Write, i64),
}

/// The level, the key and the text of a finding, with the write that the retry has undone.
type Effect<'r> = (Level, Vec<u8>, String, Option<&'r Call>);

pub fn check<'r>(record: &'r Record, changes: &Changes<'r>, running: &RunningTime) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (number, lost) in record.calls.iter().enumerate() {
        // A write with a lease tells about its writer, so that repeating it changes nothing. If its comparisons failed, its
        // edits were not made.
        let Some((write, answer)) = lost.applied().filter(|_| lost.received().is_none()) else { continue };
        let has_lease = write.edits.iter().any(|edit| edit.put.as_ref().is_some_and(|put| put.lease != 0));
        if !answer.succeeded || has_lease {
            continue;
        }
        let (earlier, later) = record.calls.split_at(number);
        let soon = later
            .iter()
            .enumerate()
            .skip(1)
            .take_while(|(_, call)| running.between(lost.client, lost.ended(), call.at) < RETRY_MAX);
        let mut own = soon.filter(|(_, call)| call.client == lost.client && call.at >= lost.ended());
        findings.extend(own.find_map(|(offset, call)| {
            let (again, applied) = call.applied()?;
            let (first, second) = ((lost, write, answer.revision), (call, again, applied.revision));
            let retry = Retry { record, changes, calls: &later[..offset], earlier, first, second };
            let (level, key, effect, undone) = retry.effect()?;
            let text = format!(
                "\"{}\" follows a write that was applied, though its answer was lost. {effect}",
                call.text
            );
            let evidence = [lost, call].into_iter().chain(undone).map(request).collect();
            Some(Rule(RULE, ADVICE).found(level, &key, call.at, text, evidence))
        }));
    }
    findings
}

impl<'r> Retry<'_, 'r> {
    /// The effect of the second write, if it repeats the first.
    fn effect(&self) -> Option<Effect<'r>> {
        let (write, again) = (self.first.1, self.second.1);
        if write.edits == again.edits {
            return if again.is_guarded { None } else { self.overwritten() };
        }
        let ([Edit { span, put: Some(one) }], [Edit { span: other, put: Some(two) }]) =
            (&write.edits[..], &again.edits[..])
        else {
            return None;
        };
        if span == other && !again.is_guarded {
            return self.counted_twice(&span.key, &one.value, &two.value);
        }
        // That a new key is absent says nothing about the first one.
        let is_unguarded = again.compared.iter().all(|compared| compared == other);
        let is_twin = span != other && one.value == two.value && !one.value.is_empty();
        (is_unguarded && is_twin).then(|| self.stored_twice(&span.key, &other.key, &one.value))?
    }

    /// The same write again does no harm, unless another process has written the key in between.
    fn overwritten(&self) -> Option<Effect<'r>> {
        let ((_, write, from), (call, _, until)) = (self.first, self.second);
        let (edit, other) = write.edits.iter().find_map(|edit| {
            let last = self.changes.between(&edit.span, from, until).last()?;
            let is_other = last.call.client != call.client && last.put != edit.put.as_ref();
            (is_other && last.is_confirmed()).then_some((edit, last))
        })?;
        let has_seen = |call: &Call| call.reads(other.key) && call.seen() >= Some(other.revision);
        if self.own_calls().any(has_seen) || self.is_habit(|other| other.edits == write.edits) {
            return None;
        }
        let name = shown(other.key);
        let is_update =
            other.put.is_some() && other.write.compared.iter().any(|span| span.contains(other.key));
        let (level, text) = if is_update && edit.put.is_some() {
            (
                Level::Mistake,
                format!("Another process had compared {name} and updated it, and that update is undone."),
            )
        } else {
            (
                Level::Question,
                format!("Another process had changed {name} in between. May the retry undo that?"),
            )
        };
        Some((level, other.key.to_vec(), text, Some(other.call)))
    }

    /// A counter that goes on after an error has the same requests as one that counts an event twice.
    fn counted_twice(&self, key: &Bytes, one: &Bytes, two: &Bytes) -> Option<Effect<'r>> {
        // Once the key was written again, a later write is another change.
        if self.changes.before(key, self.second.2)?.revision != self.first.2 {
            return None;
        }
        let before = self.changes.before(key, self.first.2);
        let value = before.and_then(Version::value).map_or(&[][..], |value| &value[..]);
        if !repeats(value, one, two) {
            return None;
        }
        // Without a read before the first write, the read after it only looked whether it was applied.
        let since = before.map_or(0, |before| before.revision);
        let mut earlier = self.earlier.iter().rev().filter(|call| call.client == self.first.0.client);
        let was_read = earlier.any(|call| call.reads(key) && call.seen() >= Some(since));
        // An application that reads twice has looked whether the first write was applied.
        if !was_read || self.own_calls().filter(|call| has_found(call, key, one)).count() != 1 {
            return None;
        }
        let [name, before, one, two] = [&key[..], value, &one[..], &two[..]].map(shown);
        let text = format!("{name} went from {before} to {one} and on to {two}. Were two changes meant?");
        Some((Level::Question, key.to_vec(), text, None))
    }

    fn stored_twice(&self, first: &Bytes, second: &Bytes, value: &Bytes) -> Option<Effect<'r>> {
        let home = folder(first).filter(|home| folder(second) == Some(home))?;
        let (ones, twos) = (self.changes.of_key(first), self.changes.of_key(second));
        let puts = |versions: &[Version<'_>]| versions.iter().filter(|version| version.put.is_some()).count();
        // A key that is written again stands for an object of its own. An application that has read the first item, or that
        // tries its key again, knows about it.
        let is_known = |call: &Call| has_found(call, first, value) || names(call, first);
        let mut later = self.record.calls[self.earlier.len() + 1..].iter();
        let is_tried_again = later.any(|call| call.client == self.first.0.client && call.puts(first));
        if puts(ones) > 1 || puts(twos) > 1 || is_tried_again || self.own_calls().skip(1).any(is_known) {
            return None;
        }
        let others = self.changes.all().iter().filter(|version| {
            folder(version.key) == Some(home) && version.key != first && version.key != second
        });
        if others.filter(|other| other.is_confirmed()).any(|other| other.value() == Some(value)) {
            return None;
        }
        // At-least-once delivery makes the same requests: the record does not show whether readers drop duplicates.
        let text =
            format!("{} and {} hold the same item. May it be stored twice?", shown(first), shown(second));
        Some((Level::Question, [home, b"/*"].concat(), text, None))
    }

    /// The calls of the process from the first write on, before the second.
    fn own_calls(&self) -> impl Iterator<Item = &'r Call> {
        let client = self.first.0.client;
        self.calls.iter().filter(move |call| call.client == client)
    }

    /// Whether the application repeated such writes after it had learned of their success.
    fn is_habit(&self, is_same: impl Fn(&Write) -> bool) -> bool {
        let received = self.record.calls.iter().filter(|call| call.received().is_some());
        let mut same =
            received.filter(|call| matches!(&call.request, Request::Write(write) if is_same(write)));
        same.nth(HABIT - 1).is_some()
    }
}

/// Whether the call compares or changes the key.
fn names(call: &Call, key: &[u8]) -> bool {
    let Request::Write(write) = &call.request else { return false };
    write.edits.iter().map(|edit| &edit.span).chain(&write.compared).any(|span| span.contains(key))
}

fn has_found(call: &Call, key: &Bytes, value: &Bytes) -> bool {
    call.received().is_some_and(|(_, answer)| {
        answer.found.iter().any(|found| found.key == *key && found.value == *value)
    })
}

fn folder(key: &[u8]) -> Option<&[u8]> {
    key.iter().rposition(|byte| *byte == b'/').map(|end| &key[..end])
}
