//! Finds the commit: `DETCD_GIT_SHA` if it is set, else `HEAD` of this checkout.
use std::{env, path::Path, process::Command};

fn git(args: &[&str]) -> Option<String> {
    // An explicit directory keeps git from finding the repository around an unpacked source archive.
    let output = Command::new("git").arg("--git-dir=../../.git").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn head() -> Option<String> {
    // The reflog covers a branch that is packed now, and gets a file with its next commit.
    for name in ["HEAD", "logs/HEAD", &git(&["rev-parse", "--symbolic-full-name", "HEAD"])?] {
        // A missing path would rerun this script in every build.
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=9", "HEAD"])
}

fn main() {
    println!("cargo::rerun-if-env-changed=DETCD_GIT_SHA");
    let commit = env::var("DETCD_GIT_SHA").ok().filter(|commit| !commit.is_empty()).or_else(head);
    let suffix = commit.as_ref().map(|commit| format!("+{commit}")).unwrap_or_default();
    println!("cargo::rustc-env=COMMIT={}", commit.as_deref().unwrap_or("Not provided"));
    println!("cargo::rustc-env=COMMIT_SUFFIX={suffix}");
}
