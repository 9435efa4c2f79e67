//! Times, names and long texts, as explanations print them.
use crate::run::recording::Recording;
use detcd_runtime_sim::Event;
use std::collections::BTreeMap;

pub fn shortened(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{} …", &text[..end]),
        None => text.to_owned(),
    }
}

/// Shortens the dots with which large values are padded.
pub fn without_padding(text: &str) -> String {
    let mut text = text.to_owned();
    while let Some(at) = text.find("....") {
        let dots = text[at..].bytes().take_while(|&byte| byte == b'.').count();
        text.replace_range(at..at + dots, "…");
    }
    text
}

/// The names of members by the IDs that they boot with.
pub fn member_names(recording: &Recording) -> BTreeMap<String, String> {
    let booted = recording.events.iter().filter_map(|kept| {
        let Event::Note { member, line } = &kept.event else { return None };
        let (_, rest) = line.split_once("booted member=")?;
        Some((rest.split(' ').next()?.to_owned(), format!("m{}", member + 1)))
    });
    booted.collect()
}

/// Replaces the IDs of members by their names.
pub fn with_names(text: &str, names: &BTreeMap<String, String>) -> String {
    let mut out = String::new();
    let mut word = String::new();
    for c in text.chars().chain(['\0']) {
        if c.is_alphanumeric() {
            word.push(c);
            continue;
        }
        out.push_str(names.get(&word).unwrap_or(&word));
        word.clear();
        out.extend(Some(c).filter(|&c| c != '\0'));
    }
    out
}

/// Cuts off long lists of numbers, such as the times of a restart storm.
pub fn brief(text: &str) -> String {
    const NUMBERS_MAX: usize = 3;
    let mut words: Vec<&str> = Vec::new();
    let mut numbers = 0;
    for word in text.split(' ') {
        numbers = if word.parse::<u64>().is_ok() { numbers + 1 } else { 0 };
        match numbers.cmp(&(NUMBERS_MAX + 1)) {
            std::cmp::Ordering::Less => words.push(word),
            std::cmp::Ordering::Equal => words.push("…"),
            std::cmp::Ordering::Greater => {}
        }
    }
    words.join(" ")
}

pub use crate::plan::faults::words::milliseconds;

/// A time before or after the violation.
pub fn relative(ns: u64, at: u64) -> String {
    format!("{:+.1} ms", (ns as f64 - at as f64) / 1e6)
}

/// A number with its noun, in the singular or the plural.
pub fn count(n: usize, what: &str) -> String {
    format!("{n} {what}{}", if n == 1 { "" } else { "s" })
}

/// A member's note without its log level.
pub fn note(line: &str) -> &str {
    line.split_once(' ').map_or(line, |(_, note)| note)
}
