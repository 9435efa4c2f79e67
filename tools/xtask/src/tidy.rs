//! Project rules that the compiler does not check, such as words forbidden in a crate, the length of files, and the style of
//! comments. Each rule is a function that reports faults in a [`Tree`].

mod arrows;
mod comments;
mod documents;
mod limits;
mod regressions;
mod rules;
mod source;
#[cfg(test)]
mod tests;
mod texts;

use std::fmt;
use std::fs;
use std::path::Path;

use crate::Failure;
use source::Source;

/// A violation of a rule.
#[derive(Debug, PartialEq, Eq)]
pub struct Fault {
    path: String,
    /// The line's number, from 1; 0 for the whole file.
    line: usize,
    rule: &'static str,
    text: String,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Fault { path, line, rule, text } = self;
        if *line == 0 {
            write!(f, "{path}: {rule}: {text}")
        } else {
            write!(f, "{path}:{line}: {rule}: {text}")
        }
    }
}

/// Reports a fault: path, line (0 for the whole file), and text.
type Report<'a> = &'a mut dyn FnMut(&str, usize, String);

/// The text files of the workspace.
pub struct Tree {
    rust: Vec<Source>,
    /// Path and text of all other files: manifests, scripts, documents.
    pub other: Vec<(String, String)>,
    /// Folders and files that are not text.
    names: Vec<String>,
}

impl Tree {
    /// Reads the workspace below `root`.
    pub fn read(root: &Path) -> Result<Tree, Failure> {
        let mut tree = Tree { rust: Vec::new(), other: Vec::new(), names: Vec::new() };
        read(root, "", &mut tree)?;
        Ok(tree)
    }

    fn file(&self, path: &str) -> Option<&str> {
        let rust = self.rust.iter().find(|source| source.path == path).map(|source| source.text.as_str());
        rust.or_else(|| self.other.iter().find(|(p, _)| p == path).map(|(_, text)| text.as_str()))
    }

    fn has_path(&self, path: &str) -> bool {
        self.file(path).is_some() || self.names.iter().any(|name| name == path)
    }
}

/// Checks the workspace below `root`.
pub fn run(root: &Path) -> Result<(), Failure> {
    let tree = Tree::read(root)?;
    let faults = faults(&tree);
    if faults.is_empty() {
        println!("tidy: {} Rust files, {} rules: ok", tree.rust.len(), rules::ALL.len());
        return Ok(());
    }
    for fault in &faults {
        println!("{fault}");
    }
    Err(Failure::new(format!("tidy: {} faults", faults.len())))
}

/// The rules, for `cargo xtask tidy --help`.
pub fn rules_help() -> String {
    let rules: Vec<String> =
        rules::ALL.iter().map(|rule| format!("  {:16} {}", rule.name, rule.summary)).collect();
    format!("Rules:\n{}", rules.join("\n"))
}

fn faults(tree: &Tree) -> Vec<Fault> {
    let mut faults = Vec::new();
    for rule in rules::ALL {
        (rule.check)(tree, &mut |path: &str, line, text: String| {
            faults.push(Fault { path: path.to_owned(), line, rule: rule.name, text });
        });
    }
    faults
}

/// Reads all text files in the order of their names, without `.git` and what builds and runs leave behind.
fn read(root: &Path, below: &str, tree: &mut Tree) -> Result<(), Failure> {
    let mut entries = fs::read_dir(root.join(below))?.collect::<Result<Vec<_>, _>>()?;
    entries.sort_by_key(|entry| entry.file_name());
    for entry in entries {
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = if below.is_empty() { name.clone() } else { format!("{below}/{name}") };
        let kind = entry.file_type()?;
        if kind.is_dir() && !(["target", "runs", ".git"].contains(&&*name) || name.ends_with(".etcd")) {
            read(root, &path, tree)?;
            tree.names.push(path);
        } else if kind.is_file() && name != "Cargo.lock" && name != ".git" {
            let Ok(text) = String::from_utf8(fs::read(entry.path())?) else {
                tree.names.push(path);
                continue;
            };
            if name.ends_with(".rs") {
                tree.rust.push(Source::new(path, text));
            } else {
                tree.other.push((path, text));
            }
        }
    }
    Ok(())
}
