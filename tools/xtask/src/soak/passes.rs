//! When and at which commit each step of `soak` last passed on this machine.

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{env, fs};

use serde::{Deserialize, Serialize};

use crate::{Failure, git};

/// A file for each step, so that shards can run side by side.
pub struct Passes {
    directory: PathBuf,
    /// The commit under test, with a remark if what is tested may differ from it.
    subject: String,
    is_exact: bool,
}

#[derive(Default, Serialize, Deserialize)]
struct Record {
    /// Time and subject.
    passed: Option<(String, String)>,
    /// The subject of a later failure.
    failed: Option<String>,
}

impl Passes {
    pub fn open(root: &Path, has_other_binaries: bool) -> Result<Passes, Failure> {
        // Outside the checkout, the records outlive `cargo clean` and serve every clone.
        let state = env::var_os("XDG_STATE_HOME").filter(|path| !path.is_empty()).map(PathBuf::from);
        let state = state.or_else(|| Some(env::home_dir()?.join(".local/state")));
        let directory = state.unwrap_or_else(|| crate::cargo::target_dir(root)).join("detcd/soak");
        fs::create_dir_all(&directory)
            .map_err(|error| format!("{}: {error}; set XDG_STATE_HOME", directory.display()))?;
        let remark = match git(root, &["status", "--porcelain"]).as_deref() {
            None => "an unknown commit",
            Some("") if has_other_binaries => " with --binaries",
            Some("") => "",
            Some(_) => " with changes",
        };
        let subject = git(root, &["rev-parse", "--short=9", "HEAD"]).unwrap_or_default() + remark;
        Ok(Passes { directory, subject, is_exact: remark.is_empty() })
    }

    fn path(&self, step: &str) -> PathBuf {
        self.directory.join(step.replace(' ', "-") + ".json")
    }

    /// An unreadable record counts as none, so its step runs again.
    fn read(&self, step: &str) -> Record {
        serde_json::from_slice(&fs::read(self.path(step)).unwrap_or_default()).unwrap_or_default()
    }

    /// Whether the step's last run passed, and tested what is checked out.
    pub fn is_current(&self, step: &str) -> bool {
        let Record { passed, failed } = self.read(step);
        self.is_exact && failed.is_none() && passed.is_some_and(|(_, subject)| subject == self.subject)
    }

    /// Saves the result of [`crate::steps::completely`], and passes its failure on.
    pub fn record(&self, step: &str, result: Result<bool, Failure>) -> Result<(), Failure> {
        let (now, subject) = (humantime::format_rfc3339_seconds(SystemTime::now()), self.subject.clone());
        let record = match result {
            Ok(false) => return Ok(()),
            Ok(true) => Record { passed: Some((now.to_string(), subject)), failed: None },
            Err(_) => Record { failed: Some(subject), ..self.read(step) },
        };
        let saved = fs::write(self.path(step), serde_json::to_vec(&record)?);
        result.and(saved.map_err(|error| format!("{}: {error}", self.path(step).display()).into()))
    }

    pub fn table(&self, steps: &[&str]) -> String {
        let width = steps.iter().map(|step| step.len()).max().unwrap_or(0);
        let mut table = format!("{:width$}  last passed on this machine\n", "step");
        for step in steps {
            let Record { passed, failed } = self.read(step);
            let passed = passed.map_or("never".to_owned(), |(time, subject)| format!("{time} at {subject}"));
            let failed = failed.map(|subject| format!("; FAILED at {subject}")).unwrap_or_default();
            table += &format!("{step:width$}  {passed}{failed}\n");
        }
        let current = steps.iter().filter(|step| self.is_current(step)).count();
        table + &format!("{current} of {} steps are known to pass at {}\n", steps.len(), self.subject)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_pass_at_the_same_commit_is_resumed() {
        let directory = detcd_test_cluster::TempDir::new("passes");
        let at = |subject: &str, is_exact| Passes {
            directory: directory.path().into(),
            subject: subject.into(),
            is_exact,
        };
        let passes = at("a", true);
        passes.record("step", Ok(false)).unwrap();
        assert!(!passes.is_current("step") && passes.table(&["step"]).contains("never"));
        passes.record("step", Ok(true)).unwrap();
        assert!(
            passes.is_current("step")
                && !at("b", true).is_current("step")
                && !at("a", false).is_current("step")
        );
        passes.record("step", Err(Failure::new("red"))).unwrap_err();
        assert!(!passes.is_current("step") && passes.table(&["step"]).contains("Z at a; FAILED at a"));
    }
}
