//! Names of other processes, for reports.

use std::path::Path;

use detcd_platform::{command_line, working_directory};

/// A readable name such as "python3 worker.py (pid 71)". Further arguments are omitted, since they may be secrets.
pub fn name(process: u32) -> String {
    let line = command_line(process);
    let mut words = line.iter().map(String::as_str).filter(|word| !word.is_empty());
    let base = |word: &str| Path::new(word).file_name().unwrap_or_default().to_string_lossy().into_owned();
    let program = words.next().map(base);
    let script = words.take(2).find(|word| working_directory(process).join(word).is_file());
    let shown: Vec<String> = program.into_iter().chain(script.map(base)).collect();
    format!("{} (pid {process})", detcd_client_lints::record::shown(shown.join(" ").as_bytes()))
}
