//! Tells from two values how one was made from the other, whatever their format: numbers that grow, and items that come
//! and go.

use std::collections::BTreeSet;

/// The differences of the numbers in two values that are alike but for them. A missing value counts as 0.
pub fn step(before: &[u8], after: &[u8]) -> Option<Vec<i128>> {
    let before = if before.is_empty() { &b"0"[..] } else { before };
    let (before, after) = (tokens(before)?, tokens(after)?);
    if before.len() != after.len() {
        return None;
    }
    let mut step = Vec::new();
    for pair in before.iter().zip(&after) {
        match pair {
            (Token::Number(before), Token::Number(after)) => step.push(after - before),
            (before, after) if before == after => {}
            _ => return None,
        }
    }
    step.iter().any(|difference| *difference != 0).then_some(step)
}

/// Whether the change from `one` to `two` is that from `before` to `one`: the same text was appended, or the same numbers
/// grew by as much.
pub fn repeats(before: &[u8], one: &[u8], two: &[u8]) -> bool {
    let appended = one.strip_prefix(before).filter(|added| !added.is_empty() && !before.is_empty());
    appended.is_some_and(|added| two.strip_prefix(one) == Some(added))
        || step(before, one).is_some_and(|first| step(one, two) == Some(first))
}

/// The members of a list, or the fields of a document.
pub fn items(value: &[u8]) -> BTreeSet<&[u8]> {
    let parts = value.split(|byte| b",;&\n[]{}".contains(byte));
    parts.map(<[u8]>::trim_ascii).filter(|item| !item.is_empty()).collect()
}

/// Whether `mine` and `theirs` are edits of different items of `base`, so that `mine` lacks what `theirs` has changed.
pub fn undoes(base: &[u8], theirs: &[u8], mine: &[u8]) -> bool {
    let (base, theirs, mine) = (items(base), items(theirs), items(mine));
    let (by_them, by_me) = (&base ^ &theirs, &base ^ &mine);
    let is_edit = |edit: &BTreeSet<&[u8]>| *edit != base && !edit.is_disjoint(&base);
    is_edit(&theirs) && is_edit(&mine) && by_them.is_disjoint(&by_me)
}

#[derive(Debug, PartialEq, Eq)]
enum Token<'v> {
    Number(i128),
    Text(&'v str),
}

/// Splits a value into numbers and the text between.
fn tokens(value: &[u8]) -> Option<Vec<Token<'_>>> {
    const DIGITS_MAX: usize = 30;
    let mut tokens = Vec::new();
    let mut rest = std::str::from_utf8(value).ok()?;
    while let Some(first) = rest.chars().next() {
        let is_number = first.is_ascii_digit();
        let end = rest.find(|c: char| c.is_ascii_digit() != is_number).unwrap_or(rest.len());
        let (token, behind) = rest.split_at(end);
        tokens.push(match token.parse() {
            Ok(number) if is_number && token.len() <= DIGITS_MAX => Token::Number(number),
            _ => Token::Text(token),
        });
        rest = behind;
    }
    Some(tokens)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(rule: fn(&[u8], &[u8], &[u8]) -> bool, cases: &[(&str, &str, &str, bool)]) {
        for (a, b, c, expected) in cases {
            assert_eq!(rule(a.as_bytes(), b.as_bytes(), c.as_bytes()), *expected, "{a} {b} {c}");
        }
    }

    #[test]
    fn a_step_that_is_made_twice_is_recognised() {
        let cases = [
            ("3", "4", "5", true),
            ("", "1", "2", true),
            ("3", "4", "6", false),
            ("a", "a,b", "a,b,b", true),
            ("a", "a,b", "a,b,c", false),
            (r#"{"n":9}"#, r#"{"n":10}"#, r#"{"n":11}"#, true),
            ("ready", "busy", "ready", false),
            ("4", "4", "4", false),
        ];
        check(repeats, &cases);
    }

    #[test]
    fn only_an_edit_of_another_item_is_undone() {
        let cases = [
            ("a", "a,b", "a,c", true),
            (r#"["a", "b"]"#, r#"["a"]"#, r#"["a", "b", "c"]"#, true),
            (r#"{"a":1,"b":1}"#, r#"{"a":2,"b":1}"#, r#"{"a":1,"b":2}"#, true),
            // Both write the same item: the last one wins, as it may be meant to.
            (r#"{"v":1,"by":"a","n":1}"#, r#"{"v":1,"by":"b","n":2}"#, r#"{"v":1,"by":"a","n":3}"#, false),
            ("a", "a,b", "a,b", false),
            ("", "b", "c", false),
            ("idle", "busy", "done", false),
        ];
        check(undoes, &cases);
    }
}
