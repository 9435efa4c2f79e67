//! Every flag of etcd 3.7.1 has a line in `flags.txt`, with tests that exist and name the flag.

use std::fs;
use std::path::Path;

use crate::configuration::{flags, sources};

const LIST: &str = include_str!("../flags.txt");

/// The number of flags in the help of etcd 3.7.1.
const ETCD_FLAGS: usize = 113;

/// The folders with the tests, below the workspace root.
const FOLDERS: [&str; 4] = ["src", "tests/it", "core/tests", "runtime-tokio/src"];

#[test]
fn every_flag_of_etcd_is_known_and_has_tests() {
    let root = crate::workspace_root();
    let known = flags(&sources(root).unwrap()).unwrap();
    let files: Vec<String> = FOLDERS.iter().flat_map(|folder| rust_files(&root.join(folder))).collect();
    let lines: Vec<&str> = LIST.lines().filter(|line| !line.starts_with('#')).collect();
    assert_eq!(lines.len(), ETCD_FLAGS);
    for line in lines {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (name, tests) = words.split_first().expect("flags.txt has no empty line");
        assert!(known.iter().any(|flag| flag.name == *name), "`etcd` does not know --{name}");
        assert_eq!(check(name, tests, &files), Ok(()));
    }
}

/// The text of each Rust file below a folder.
fn rust_files(folder: &Path) -> Vec<String> {
    let mut texts = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            texts.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            texts.push(fs::read_to_string(path).unwrap());
        }
    }
    texts
}

/// All tests must exist in one of the files, and the first one must name the flag.
fn check(flag: &str, tests: &[&str], files: &[String]) -> Result<(), String> {
    let bodies = |test| files.iter().filter_map(move |file| body(file, test));
    if let Some(test) = tests.iter().copied().find(|test| bodies(*test).next().is_none()) {
        return Err(format!("there is no test {test}, for --{flag}"));
    }
    let first = *tests.first().ok_or_else(|| format!("--{flag} has no test"))?;
    if !bodies(first).any(|body| names(body, flag)) {
        return Err(format!("{first} does not name --{flag}"));
    }
    Ok(())
}

/// The text of a test function.
fn body<'a>(source: &'a str, name: &str) -> Option<&'a str> {
    let start = source.find(&format!("fn {name}("))?;
    let (before, from) = source.split_at(start);
    let line = before.rfind('\n').map_or(0, |end| end + 1);
    let indent = before[line..].len() - before[line..].trim_start().len();
    let attributes = before[..line].trim_end().lines().rev().take_while(|line| line.trim().starts_with("#["));
    if !attributes.into_iter().any(|line| line.contains("test]") || line.contains("test(")) {
        return None;
    }
    let end = from.find(&format!("\n{}}}", " ".repeat(indent)))?;
    Some(&from[..end])
}

/// Whether the text has the flag as a whole word, with or without dashes before it.
fn names(text: &str, flag: &str) -> bool {
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || letter == '-' || letter == '_';
    text.match_indices(flag).any(|(at, _)| {
        let before = text[..at].trim_end_matches("--");
        !before.ends_with(is_part) && !text[at + flag.len()..].starts_with(is_part)
    })
}

const SOURCE: &str = "
mod tests {
    #[test]
    fn one() {
        run(\"--pre-vote=false\");
    }

    fn helper() {
        run(\"--name\");
    }

    #[tokio::test]
    async fn two() {
        run(\"\");
    }
}
";

#[test]
fn a_test_must_exist_and_name_its_flag() {
    let files = [String::new(), SOURCE.to_owned()];
    assert_eq!(check("pre-vote", &["one", "two"], &files), Ok(()));
    for (flag, tests, error) in [
        ("vote", &["one"][..], "one does not name --vote"),
        ("pre", &["one"], "one does not name --pre"),
        ("name", &["helper"], "there is no test helper, for --name"),
        ("pre-vote", &["one", "three"], "there is no test three, for --pre-vote"),
        ("name", &[], "--name has no test"),
    ] {
        assert_eq!(check(flag, tests, &files), Err(error.to_owned()));
    }
}
