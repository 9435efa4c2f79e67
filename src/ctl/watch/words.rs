//! Combines the arguments of `watch` with its environment variables.

use std::ffi::OsString;

use super::Environment;

/// The key with its range end, and the command for each change.
#[derive(Debug, PartialEq, Eq)]
pub struct Target {
    pub words: Vec<OsString>,
    pub command: Vec<OsString>,
}

/// Decides what to watch. `has_dashes`: the command line has a `--`; `is_bare`: it has no arguments. Errors have etcdctl's texts.
pub fn target(
    words: Vec<OsString>,
    command: Vec<OsString>,
    has_dashes: bool,
    is_bare: bool,
    environment: &Environment,
) -> Result<Target, &'static str> {
    if has_dashes && command.is_empty() {
        return Err("bad number of arguments (found separator --, but no commands)");
    }
    let Some(key) = &environment.key else {
        if is_bare {
            return Err("bad number of arguments");
        }
        return Ok(Target { words, command });
    };
    if !words.is_empty() {
        return Err("bad number of arguments (found conflicting environment key)");
    }
    let words = std::iter::once(key).chain(&environment.range_end).cloned().collect();
    Ok(Target { words, command })
}
