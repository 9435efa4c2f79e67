//! A corpus: a folder of runs that once failed, each with a description.
//!
//! Its files end in `.txt`. Lines that begin with `#` describe the bug; every other line is a run: a token, or the name
//! of a saved failure in the same folder (`.json`). Saved failures hold their plan and choices, and stay valid when
//! seeds change their meaning. Tokens do not.
use crate::{
    plan::token::Token,
    report::{Failure, How, Stored},
};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// One run of a corpus.
#[derive(Clone, Debug)]
pub struct Entry {
    pub file: PathBuf,
    pub line: usize,
    pub text: String,
    pub token: Token,
    pub how: How,
    pub run: Option<Box<Stored>>,
}

impl Entry {
    /// Why this run is no longer valid, if so.
    pub fn outdated(&self) -> Option<String> {
        if self.run.is_some() { None } else { self.token.outdated() }
    }

    pub fn place(&self) -> String {
        format!("{}:{}: {}", self.file.display(), self.line, self.text)
    }
}

/// Reads every run of a corpus, by file and line.
///
/// Errors: an unreadable folder or file, an invalid line, or a file without a description.
pub fn read(folder: &Path) -> Result<Vec<Entry>, String> {
    let mut entries = Vec::new();
    for file in files(folder)? {
        let text = read_text(&file)?;
        if !text.starts_with('#') {
            return Err(format!("{}: the description is missing", file.display()));
        }
        for (number, line) in text.lines().enumerate() {
            if let Some(text) = run_of(line) {
                let about = |error| format!("{}:{}: {error}", file.display(), number + 1);
                let (token, how, run) = parse(text, folder).map_err(about)?;
                let (file, line, text) = (file.clone(), number + 1, text.to_string());
                entries.push(Entry { file, line, text, token, how, run });
            }
        }
    }
    Ok(entries)
}

pub fn files(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let about = |error: std::io::Error| format!("{}: {error}", folder.display());
    let entries: Result<Vec<_>, _> = fs::read_dir(folder).map_err(about)?.collect();
    let mut files: Vec<PathBuf> = entries.map_err(about)?.into_iter().map(|entry| entry.path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    files.sort();
    Ok(files)
}

pub fn read_text(file: &Path) -> Result<String, String> {
    fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))
}

/// The run on this line, if there is one.
pub fn run_of(line: &str) -> Option<&str> {
    Some(line.trim()).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

pub fn parse(text: &str, folder: &Path) -> Result<(Token, How, Option<Box<Stored>>), String> {
    if text.ends_with(".json") {
        let saved: Failure = serde_json::from_str(&read_text(&folder.join(text))?)
            .map_err(|error| format!("{text}: no saved failure: {error}"))?;
        return Ok((saved.token.parse()?, saved.how, saved.run));
    }
    Ok((text.parse()?, How::default(), None))
}
