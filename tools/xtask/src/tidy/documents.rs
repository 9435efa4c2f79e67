//! Rules for the documents: links lead somewhere, and the index of behaviours names functions that exist.

use super::{Report, Tree};

/// Holds the index of behaviours: rows of a behaviour, a linked file and a function.
const ARCHITECTURE: &str = "docs/ARCHITECTURE.md";

pub fn index(tree: &Tree, report: Report) {
    let Some(text) = tree.file(ARCHITECTURE) else { return };
    for (number, line) in text.lines().enumerate() {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let &["", _, file, function, ""] = &cells[..] else { continue };
        let (Some(path), Some(name)) = (linked(file), function.strip_prefix('`')) else { continue };
        let definition = format!("fn {}", name.trim_end_matches('`'));
        let is_defined = |code: &str| {
            code.match_indices(&definition)
                .any(|(at, _)| matches!(code.as_bytes().get(at + definition.len()), Some(b'(' | b'<')))
        };
        if !tree.file(&resolve(ARCHITECTURE, path)).is_some_and(is_defined) {
            report(ARCHITECTURE, number + 1, format!("{path} has no `{definition}`"));
        }
    }
}

/// The target of the first Markdown link.
fn linked(text: &str) -> Option<&str> {
    Some(text.split_once("](")?.1.split_once(')')?.0)
}

pub fn links(tree: &Tree, report: Report) {
    for (path, text) in tree.other.iter().filter(|(path, _)| path.ends_with(".md")) {
        let mut is_code = false;
        for (number, line) in text.lines().enumerate() {
            is_code ^= line.trim_start().starts_with("```");
            if is_code {
                continue;
            }
            for quoted in line.split('`').skip(1).step_by(2).filter(|quoted| is_source_path(quoted)) {
                if !tree.has_path(quoted.trim_end_matches('/')) {
                    report(path, number + 1, format!("{quoted} does not exist"));
                }
            }
            let mut rest = line;
            while let Some(target) = linked(rest) {
                rest = rest.split_once("](").map_or("", |(_, rest)| rest);
                if target.contains("://") || target.starts_with("mailto:") {
                    continue;
                }
                let (file, heading) = target.split_once('#').unwrap_or((target, ""));
                let file = if file.is_empty() { path.clone() } else { resolve(path, file) };
                let found = tree.file(&file);
                if found.is_none() && !tree.has_path(&file) {
                    report(path, number + 1, format!("{target} does not exist"));
                } else if !heading.is_empty()
                    && !found.is_some_and(|text| text.lines().filter_map(anchor).any(|it| it == heading))
                {
                    report(path, number + 1, format!("{file} has no heading #{heading}"));
                }
            }
        }
    }
}

/// Whether a code span is a path below the `src` of a crate.
fn is_source_path(text: &str) -> bool {
    text.contains("/src/")
        && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "/._-".contains(c))
}

/// The path of `target`, which is relative to the folder of `from`.
fn resolve(from: &str, target: &str) -> String {
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "." | "" => {}
            ".." => drop(parts.pop()),
            name => parts.push(name),
        }
    }
    parts.join("/")
}

/// The name by which GitHub links to a heading.
fn anchor(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ')?;
    let kept = title.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    Some(kept.map(|c| if c == ' ' { '-' } else { c.to_ascii_lowercase() }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::source::Source;

    fn faults(rule: fn(&Tree, Report), documents: &[(&str, &str)]) -> Vec<String> {
        let code = Source::new("core/src/vote.rs", "fn grant(x: u8) {}\nfn granted() {}");
        let other = documents.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect();
        let mut found = Vec::new();
        rule(
            &Tree { rust: vec![code], other, names: vec!["docs/run.png".to_owned()] },
            &mut |_, line, text| {
                found.push(format!("{line}: {text}"));
            },
        );
        found
    }

    #[test]
    fn the_index_names_functions_that_exist() {
        let row = |file: &str, function: &str| format!("| a vote | [x](../core/src/{file}) | `{function}` |");
        let text = [row("vote.rs", "grant"), row("vote.rs", "gran"), row("votes.rs", "grant")].join("\n");
        assert_eq!(
            faults(index, &[(ARCHITECTURE, &text)]),
            ["2: ../core/src/vote.rs has no `fn gran`", "3: ../core/src/votes.rs has no `fn grant`"]
        );
    }

    #[test]
    fn quoted_source_paths_exist() {
        let text = "`core/src/vote.rs`, `core/src/votes.rs` and `ls core/src/*.rs`";
        assert_eq!(faults(links, &[("docs/a.md", text)]), ["1: core/src/votes.rs does not exist"]);
    }

    #[test]
    fn links_lead_to_files_and_headings() {
        let text = "[a](b.md#two-words) [b](b.md#three) [c](../core/src/vote.rs) ![d](run.png)\n\
                    [e](gone.md), [f](https://example.com/x)\n```\n[g](gone.md)\n```\n[h](#here)\n# Here!";
        assert_eq!(
            faults(links, &[("docs/a.md", text), ("docs/b.md", "## Two words")]),
            ["1: docs/b.md has no heading #three", "2: gone.md does not exist"]
        );
    }
}
