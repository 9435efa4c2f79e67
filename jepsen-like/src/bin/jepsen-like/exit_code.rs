//! Exit codes of all subcommands. 0 means that nothing is wrong.

use std::process::ExitCode;

/// A history is impossible, or two servers differ.
pub const VIOLATION: u8 = 1;
/// The command could not run, or a checker reached no verdict.
pub const NO_RESULT: u8 = 2;
/// No mistake was found, but the tested command failed.
pub const COMMAND_FAILED: u8 = 3;

/// The exit code for these numbers of violations and of checks without a verdict.
pub fn of(violations: usize, without_verdict: usize) -> ExitCode {
    match (violations, without_verdict) {
        (0, 0) => ExitCode::SUCCESS,
        (0, _) => ExitCode::from(NO_RESULT),
        _ => ExitCode::from(VIOLATION),
    }
}
