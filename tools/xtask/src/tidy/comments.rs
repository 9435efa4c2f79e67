//! The rule for comments: a sentence begins with its subject and names it.

use super::source::Source;
use super::{Report, Tree};

/// Words that must not begin a sentence.
const OPENINGS: &[&str] = &["What", "Who", "Whoever"];

/// Words that hide which program, user or part is meant.
const VAGUE: &[&str] = &["nobody", "somebody", "everybody", "anybody", "whoever"];

/// Prefixes of references to documents that are not in the repository.
const REFERENCES: &[&str] = &["contract-"];

pub fn comments(tree: &Tree, report: Report) {
    for source in &tree.rust {
        if !source.is_generated() {
            check(source, report);
        }
    }
}

fn check(source: &Source, report: Report) {
    let mut previous = (0, "");
    let mut is_sentence_start = true;
    for (line, comment) in &source.comments {
        let text = comment.trim_start().trim_start_matches(['/', '!', '*']);
        let marker = &comment[..comment.len() - text.len()];
        let is_continued = previous == (line - 1, marker) && !text.trim().is_empty();
        is_sentence_start |= !is_continued;
        previous = (*line, marker);
        for token in text.split_whitespace() {
            if let Some(reference) = REFERENCES.iter().find(|reference| token.contains(**reference)) {
                let fault = format!("`{reference}…`: state the fact; readers do not have that document");
                report(&source.path, *line, fault);
            }
            // Quoted code may contain any word.
            let words = token.split(|c: char| !c.is_alphanumeric()).filter(|_| !token.contains('`'));
            for word in words.filter(|word| !word.is_empty()) {
                if is_sentence_start && OPENINGS.contains(&word) {
                    report(&source.path, *line, format!("`{word} …`: begin the sentence with its subject"));
                } else if VAGUE.contains(&word.to_lowercase().as_str()) {
                    report(&source.path, *line, format!("`{word}`: name the program, user or part"));
                }
                is_sentence_start = false;
            }
            is_sentence_start |= token.trim_end_matches([')', '"', '*']).ends_with(['.', ':', '!', '?']);
        }
    }
}
