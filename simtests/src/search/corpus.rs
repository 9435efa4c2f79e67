//! A corpus: a directory of runs that once failed, each with a description.
//!
//! Its files end in `.txt`. Lines that begin with `#` describe the bug; every other line is a run: a token, or the name
//! of a saved failure in the same directory (`.json`). Saved failures hold their plan and choices, and stay valid when
//! seeds change their meaning. Tokens do not.
use crate::{
    plan::token::Token,
    report::{Failure, RunFlags, SavedRun, files},
};
use std::path::{Path, PathBuf};

/// One run of a corpus.
#[derive(Clone, Debug)]
pub struct Entry {
    pub file: PathBuf,
    pub line: usize,
    pub text: String,
    pub token: Token,
    pub flags: RunFlags,
    pub run: Option<Box<SavedRun>>,
}

impl Entry {
    /// Why this run is no longer valid, if so.
    pub fn outdated(&self) -> Option<String> {
        if self.run.is_some() { None } else { self.token.outdated() }
    }

    pub fn location(&self) -> String {
        format!("{}:{}: {}", self.file.display(), self.line, self.text)
    }
}

/// Reads every run of a corpus, by file and line.
///
/// Errors: an unreadable directory or file, an invalid line, or a file without a description.
pub fn read(folder: &Path) -> Result<Vec<Entry>, String> {
    let mut entries = Vec::new();
    for file in lists(folder)? {
        let text = files::read(&file)?;
        if !text.starts_with('#') {
            return Err(files::error_at(&file, "the description is missing"));
        }
        for (number, line) in text.lines().enumerate() {
            if let Some(text) = run_of(line) {
                let about = |error| format!("{}:{}: {error}", file.display(), number + 1);
                let (token, flags, run) = parse(text, folder).map_err(about)?;
                let (file, line, text) = (file.clone(), number + 1, text.to_string());
                entries.push(Entry { file, line, text, token, flags, run });
            }
        }
    }
    Ok(entries)
}

/// The files of a corpus that list runs.
pub fn lists(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let mut paths = files::list(folder)?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    Ok(paths)
}

/// The run on this line, if there is one.
pub fn run_of(line: &str) -> Option<&str> {
    Some(line.trim()).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn parse(text: &str, folder: &Path) -> Result<(Token, RunFlags, Option<Box<SavedRun>>), String> {
    if text.ends_with(".json") {
        let saved =
            Failure::parse(&files::read(&folder.join(text))?).map_err(|error| format!("{text}: {error}"))?;
        return Ok((saved.token.parse()?, saved.flags, saved.run));
    }
    Ok((text.parse()?, RunFlags::default(), None))
}
