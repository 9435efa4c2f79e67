//! A Rust file split into code and comments, so that rules can check either.

use std::collections::BTreeSet;

/// All three texts have the same line numbers.
pub struct Source {
    /// Path below the workspace root, with `/`.
    pub path: String,
    pub text: String,
    /// `text` with comments and the content of string and character literals replaced by spaces.
    pub code: String,
    /// `code` without items marked `#[cfg(test)]`; empty lines in a file that holds only tests.
    pub shipped: String,
    /// Line number and text of each line of a comment, with its marker (`//`, `///`).
    pub comments: Vec<(usize, String)>,
    /// Lines on which a comment starts that is not documentation.
    remarks: BTreeSet<usize>,
}

impl Source {
    pub fn new(path: impl Into<String>, text: impl Into<String>) -> Self {
        let (path, text) = (path.into(), text.into());
        let (code, comments) = split(&text);
        let is_remark = |comment: &str| !comment.starts_with("///") && !comment.starts_with("//!");
        let remarks = comments.iter().filter(|(_, text)| is_remark(text)).map(|(line, _)| *line).collect();
        let shipped = if is_test_file(&path) { blank(&code, 0, code.len()) } else { blank_tests(&code) };
        Source { path, text, code, shipped, comments, remarks }
    }

    /// Whether `cargo xtask codegen` writes the file.
    pub fn is_generated(&self) -> bool {
        self.path.contains("/generated/")
    }

    /// Whether the whole file is test code.
    pub fn is_test(&self) -> bool {
        is_test_file(&self.path)
    }

    /// Whether a comment starts on line `number` (from 1). Documentation does not count.
    pub fn has_remark(&self, number: usize) -> bool {
        self.remarks.contains(&number)
    }
}

fn is_test_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    path.split('/').any(|part| part == "tests") || name == "tests.rs"
}

/// Line numbers (from 1) that contain `word` as a whole word.
pub fn lines_with(code: &str, word: &str) -> Vec<usize> {
    let mut lines = Vec::new();
    for (number, line) in code.lines().enumerate() {
        if find_word(line, word).is_some() {
            lines.push(number + 1);
        }
    }
    lines
}

/// Byte offset of the first whole-word occurrence of `word`.
pub fn find_word(text: &str, word: &str) -> Option<usize> {
    text.match_indices(word).map(|(at, _)| at).find(|at| {
        let before = text[..*at].chars().next_back();
        let after = text[at + word.len()..].chars().next();
        let open = |edge: Option<char>, neighbour: Option<char>| {
            !(edge.is_some_and(is_word) && neighbour.is_some_and(is_word))
        };
        open(word.chars().next(), before) && open(word.chars().next_back(), after)
    })
}

pub fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Modules of `std` that `code` names, with their lines: `std::fs`, `use std::{fs, io}`, `std::{self}`.
pub fn std_modules(code: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut from = 0;
    while let Some(at) = find_word(&code[from..], "std::").map(|at| at + from) {
        let line = code[..at].matches('\n').count() + 1;
        let entries = path_entries(&code[at + "std::".len()..]);
        found.extend(entries.into_iter().map(|entry| (line, first_segment(entry).to_owned())));
        from = at + "std::".len();
    }
    found
}

/// The paths at the start of `code`: the entries of a group such as `{a, b::c}`, or else `code` itself.
pub fn path_entries(code: &str) -> Vec<&str> {
    let Some(group) = code.trim_start().strip_prefix('{') else { return vec![code.trim_start()] };
    let (mut entries, mut start, mut depth) = (Vec::new(), 0, 0);
    for (at, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth > 0 => depth -= 1,
            ',' | '}' if depth == 0 => {
                let entry = group[start..at].trim();
                if !entry.is_empty() {
                    entries.extend(path_entries(entry));
                }
                if c == '}' {
                    break;
                }
                start = at + 1;
            }
            _ => {}
        }
    }
    entries
}

/// The name at the start of a path, or `*`.
pub fn first_segment(path: &str) -> &str {
    path.split(|c| !is_word(c) && c != '*').next().unwrap_or_default()
}

fn blank(text: &str, from: usize, to: usize) -> String {
    let blanked = text[from..to].chars().map(|c| if c == '\n' { '\n' } else { ' ' }).collect::<String>();
    format!("{}{blanked}{}", &text[..from], &text[to..])
}

/// Returns `text` with comments and literals replaced by spaces, and the lines of its comments.
fn split(text: &str) -> (String, Vec<(usize, String)>) {
    let chars: Vec<char> = text.chars().collect();
    let mut code = String::with_capacity(text.len());
    let mut comments = Vec::new();
    let mut line = 1;
    let mut at = 0;
    while at < chars.len() {
        let end = comment_or_literal_end(&chars, at).max(at + 1);
        let is_code = end == at + 1;
        if !is_code && chars[at] == '/' {
            let comment: String = chars[at..end].iter().collect();
            comments.extend(comment.lines().zip(line..).map(|(text, line)| (line, text.to_owned())));
        }
        for c in &chars[at..end] {
            line += usize::from(*c == '\n');
            code.push(if is_code || *c == '\n' { *c } else { ' ' });
        }
        at = end;
    }
    (code, comments)
}

/// Returns the end of the comment or literal at `at`, or `at` if there is none.
fn comment_or_literal_end(chars: &[char], at: usize) -> usize {
    let next = chars.get(at + 1).copied();
    let in_word = at > 0 && is_word(chars[at - 1]);
    match chars[at] {
        '/' if next == Some('/') => find(chars, at, |c| c == '\n'),
        '/' if next == Some('*') => block_comment_end(chars, at),
        '"' => string_end(chars, at + 1),
        'b' | 'c' if !in_word && next == Some('"') => string_end(chars, at + 2),
        'b' | 'c' if !in_word && next == Some('r') => raw_string_end(chars, at, at + 2),
        'r' if !in_word => raw_string_end(chars, at, at + 1),
        '\'' => char_end(chars, at),
        _ => at,
    }
}

fn find(chars: &[char], from: usize, stop: impl Fn(char) -> bool) -> usize {
    chars[from..].iter().position(|c| stop(*c)).map_or(chars.len(), |offset| from + offset)
}

fn block_comment_end(chars: &[char], start: usize) -> usize {
    let mut depth = 0;
    let mut at = start;
    while at + 1 < chars.len() {
        match (chars[at], chars[at + 1]) {
            ('/', '*') => depth += 1,
            ('*', '/') => depth -= 1,
            _ => {
                at += 1;
                continue;
            }
        }
        at += 2;
        if depth == 0 {
            return at;
        }
    }
    chars.len()
}

fn string_end(chars: &[char], mut at: usize) -> usize {
    while at < chars.len() {
        match chars[at] {
            '\\' => at += 2,
            '"' => return at + 1,
            _ => at += 1,
        }
    }
    chars.len()
}

/// Returns `start` if there is no raw string. `at` is the position of its hashes.
fn raw_string_end(chars: &[char], start: usize, at: usize) -> usize {
    let hashes = chars[at..].iter().take_while(|c| **c == '#').count();
    if chars.get(at + hashes) != Some(&'"') {
        return start;
    }
    let mut end = at + hashes + 1;
    while end < chars.len() {
        if chars[end] == '"' && chars[end + 1..].iter().take(hashes).filter(|c| **c == '#').count() == hashes
        {
            return end + 1 + hashes;
        }
        end += 1;
    }
    chars.len()
}

/// Returns `at` for a lifetime.
fn char_end(chars: &[char], at: usize) -> usize {
    match (chars.get(at + 1), chars.get(at + 2)) {
        (Some('\\'), Some(_)) => (find(chars, at + 3, |c| c == '\'') + 1).min(chars.len()),
        (Some(_), Some('\'')) => at + 3,
        _ => at,
    }
}

/// Blanks every item that follows `#[cfg(test)]`, up to its closing brace or semicolon.
fn blank_tests(code: &str) -> String {
    const MARK: &str = "#[cfg(test)]";
    if code.contains("#![cfg(test)]") {
        return blank(code, 0, code.len());
    }
    let mut out = code.to_owned();
    while let Some(start) = out.find(MARK) {
        let mut depth = 0;
        let mut end = out.len();
        for (offset, c) in out[start + MARK.len()..].char_indices() {
            match c {
                '{' | '(' | '[' => depth += 1,
                '}' | ')' | ']' => depth -= 1,
                _ => {}
            }
            if depth < 0 || (depth == 0 && (c == '}' || c == ';')) {
                end = start + MARK.len() + offset + c.len_utf8();
                break;
            }
        }
        out = blank(&out, start, end);
    }
    out
}
