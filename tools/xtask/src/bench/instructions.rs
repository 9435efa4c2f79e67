//! Counts the instructions of a fixed simulated workload. Unlike times, they hardly depend on the machine or its other
//! work, so that CI can show what a change costs.

use std::path::Path;
use std::process::Command;

use serde_json::{Map, Value, json};

use crate::Failure;

/// The figures of the last release. `cargo xtask bench --instructions --save` writes them.
const SAVED: &str = "tools/xtask/src/bench/instructions.json";

/// The function of `etcdsim workload` that is called between two kinds of requests.
const MARK: &str = "*phase_begins*";

/// Prints the instructions per request beside those of the last release. A difference is no failure.
pub fn run(root: &Path, etcdsim: &Path, is_saved: bool) -> Result<(), Failure> {
    if Command::new("valgrind").arg("--version").output().is_err() {
        return crate::skip("valgrind is not installed");
    }
    let counts = count(etcdsim)?;
    let saved = std::fs::read_to_string(root.join(SAVED)).unwrap_or_default();
    let saved: Value = serde_json::from_str(&saved).unwrap_or_default();
    let release = match (saved["version"].as_str(), saved["rustc"].as_str()) {
        (Some(version), Some(rustc)) => format!("then those of version {version}, {rustc}"),
        _ => "none of a release are saved".to_owned(),
    };
    println!("instructions per request, with the simulation's own; {release}:");
    for (name, now) in &counts {
        let before = saved["instructions"][name].as_f64();
        let ratio =
            before.map_or(String::new(), |before| format!("{before:>10} {:>6.2}", *now as f64 / before));
        println!("  {name:14} {now:>10} {ratio}");
    }
    if is_saved {
        let instructions: Map<String, Value> =
            counts.into_iter().map(|(name, count)| (name, count.into())).collect();
        let rustc = Command::new("rustc").arg("--version").output()?;
        let rustc = String::from_utf8_lossy(&rustc.stdout).trim().to_owned();
        let version = env!("CARGO_PKG_VERSION");
        let saved = json!({ "version": version, "rustc": rustc, "instructions": instructions });
        std::fs::write(root.join(SAVED), format!("{saved:#}\n"))?;
    }
    Ok(())
}

/// Name and instructions per request of each kind.
fn count(etcdsim: &Path) -> Result<Vec<(String, u64)>, Failure> {
    let folder = etcdsim.with_file_name("instructions");
    if folder.exists() {
        std::fs::remove_dir_all(&folder)?;
    }
    std::fs::create_dir_all(&folder)?;
    let counts = folder.join("counts");
    let output = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", &format!("--dump-before={MARK}")])
        .arg(format!("--callgrind-out-file={}", counts.display()))
        .arg(etcdsim)
        .arg("workload")
        .output()?;
    let phases = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(Failure::new(format!("`valgrind etcdsim workload` failed: {phases}{errors}")));
    }
    // The first file has the counts from the start to the first phase.
    let results = phases.lines().zip(2..).map(|(phase, number)| {
        let file = format!("{}.{number}", counts.display());
        let text =
            std::fs::read_to_string(&file).map_err(|error| Failure::new(format!("{file}: {error}")))?;
        per_request(phase, &text).ok_or_else(|| Failure::new(format!("{file} has no count for `{phase}`")))
    });
    let results = results.collect();
    std::fs::remove_dir_all(&folder)?;
    results
}

/// `phase` is the number of requests and their name; `counts` is a file of callgrind.
fn per_request(phase: &str, counts: &str) -> Option<(String, u64)> {
    let (requests, name) = phase.split_once(' ')?;
    let total = counts.lines().find_map(|line| line.strip_prefix("totals: "))?;
    let total: u64 = total.trim().parse().ok()?;
    Some((name.to_owned(), total.checked_div(requests.parse().ok()?)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_are_divided_by_the_number_of_requests() {
        let file = "version: 1\nevents: Ir\n\nfn=(1) main\n5 7\n\ntotals: 70300\n";
        assert_eq!(per_request("100 range of 100", file), Some(("range of 100".to_owned(), 703)));
        assert_eq!(per_request("100 put", "events: Ir\n"), None);
    }
}
