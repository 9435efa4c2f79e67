//! Steps to an auth violation: the entries that issued and invalidated a token, and the last permission changes.
use super::{
    clue::{Clue, ROOT},
    named::Named,
    topics::{applied, entries},
};
use crate::run::recording::{EntryKind, LoggedEntry, Recording};
use std::collections::BTreeSet;

/// Prefixes of the requests that invalidate a user's tokens. The user's name follows the prefix.
const TOKEN_INVALIDATIONS: [&str; 2] = ["change the password of ", "delete user "];

pub fn clues(recording: &Recording, named: &Named) -> Vec<Clue> {
    let line = recording.verdict.text.lines().next().unwrap_or_default();
    if let Some(clues) = ended_token(recording, named, line) {
        return clues;
    }
    let words: BTreeSet<&str> = line.split(|c: char| !c.is_alphanumeric()).collect();
    let added = recording.log.iter().filter_map(|entry| request(entry).strip_prefix("add user "));
    let users: BTreeSet<&str> = added.filter(|user| words.contains(user)).collect();
    let last = applied_entries(line).unwrap_or(u64::MAX);
    let is_change = |entry: &LoggedEntry| {
        entry.kind == EntryKind::Users
            && !entry.is_refused
            && entry.index <= last
            && !request(entry).starts_with("log in ")
    };
    let is_named = |entry: &LoggedEntry| request(entry).split(' ').any(|word| users.contains(word));
    let of_named = entries(recording, |entry| is_change(entry) && is_named(entry));
    of_named.chain(entries(recording, |entry| is_change(entry) && !is_named(entry)).take(2)).collect()
}

/// The request in an entry's text.
fn request(entry: &LoggedEntry) -> &str {
    let content = entry.text.split_once('(').map_or("", |(_, content)| content);
    content.split([';', ')']).next().unwrap_or_default()
}

/// The last number in `with 4 to 5 entries applied`.
fn applied_entries(line: &str) -> Option<u64> {
    line.split_once(" entries applied")?.0.rsplit(' ').next()?.parse().ok()
}

/// The login that issued the verdict's token, the entry that invalidated it, and how that entry reached the blamed
/// member.
fn ended_token(recording: &Recording, named: &Named, line: &str) -> Option<Vec<Clue>> {
    // A token's suffix is the log index before its login.
    let token = line.split_once("token \"")?.1.split('"').next()?;
    let index = token.rsplit_once('.')?.1.parse::<u64>().ok()?.checked_add(1)?;
    let mut later = recording.log.iter().skip_while(|entry| entry.index < index);
    let login = later.next()?;
    let user = request(login).strip_prefix("log in ")?;
    let ends = |entry: &&LoggedEntry| {
        request(entry) == "disable authentication"
            || TOKEN_INVALIDATIONS.iter().any(|ending| request(entry).strip_prefix(ending) == Some(user))
    };
    let last = applied_entries(line).unwrap_or(u64::MAX);
    let ending = later.filter(|entry| !entry.is_refused).find(ends).filter(|ending| ending.index <= last)?;
    let name = named.blamed? + 1;
    let skip = recording.skips.iter().find(|skip| {
        named.blamed == Some(skip.member) && (skip.from + 1..=skip.upto).contains(&ending.index)
    });
    let (at, step) = match skip {
        Some(skip) => (skip.at, format!("takes a leader's snapshot of {} entries in place of", skip.upto)),
        None => (ending.at, "has applied".to_owned()),
    };
    let text = format!("m{name} {step} {}, which ends the token of entry {index}", ending.text);
    Some(vec![applied(login), applied(ending), Clue { at, weight: ROOT, text }])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::recording::Skip;

    #[test]
    fn a_token_is_told_with_the_entry_that_ended_it() {
        let requests =
            [(8, "log in ann"), (9, "delete user bob"), (10, "delete user ann"), (11, "add user ann")];
        let entry = |(index, request): (u64, &str)| {
            let text = format!("entry {index} ({request}; as root)");
            LoggedEntry { index, at: index, kind: EntryKind::Users, is_refused: false, text }
        };
        let mut recording = Recording { log: requests.map(entry).into(), ..Recording::default() };
        recording.verdict.text = "m2 still knows the ended token \"t.7\" of ann".into();
        let named = Named { blamed: Some(1), ..Named::default() };
        let cause = |recording: &Recording| clues(recording, &named).pop().expect("there is a cause").text;
        let ending = "entry 10 (delete user ann; as root), which ends the token of entry 8";
        assert_eq!(cause(&recording), format!("m2 has applied {ending}"));
        recording.skips.push(Skip { at: 20, member: 1, from: 9, upto: 11 });
        assert_eq!(
            cause(&recording),
            format!("m2 takes a leader's snapshot of 11 entries in place of {ending}")
        );
    }
}
