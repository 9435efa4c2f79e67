//! Checks with other targets and with the oldest supported Rust.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::cargo::{self, SHIPPED, cargo_command};
use crate::soak::is_installed;
use crate::{Failure, skip};

/// Type-checks core for a target without std.
pub fn core_without_std(root: &Path, compile: cargo::Compile) -> Result<(), Failure> {
    const TARGET: &str = "x86_64-unknown-none";
    if !install_target(TARGET) {
        return skip(&format!("rustup cannot install the target {TARGET}"));
    }
    compile(cargo_command(root), &["check", "--locked", "--package", "detcd-core", "--target", TARGET])
}

/// Type-checks the workspace for `target`. Zig compiles the C parts, for its `zig_target`.
pub fn cross_check(root: &Path, target: &str, zig_target: &str) -> Result<(), Failure> {
    let zig = root.join("tools/xtask/zig.sh").display().to_string();
    if !is_installed(&zig, "version") {
        return skip("Zig is not installed; to install it: python3 -m pip install ziglang");
    }
    if !install_target(target) {
        return skip(&format!("rustup cannot install the target {target}"));
    }
    let mut check = cargo_command(root);
    for (variable, tool) in [("CC", "cc"), ("AR", "ar")] {
        // Zig is on the PATH, because these variables cannot hold a path with spaces.
        check.env(format!("{variable}_{}", target.replace('-', "_")), format!("zig.sh {tool}"));
    }
    check.env(
        "PATH",
        format!("{}:{}", root.join("tools/xtask").display(), std::env::var("PATH").unwrap_or_default()),
    );
    check.env("ZIG_TARGET", zig_target);
    cargo::deny_warnings(check, &[&["check"], SHIPPED, &["--target", target]].concat())
}

/// Type-checks the workspace with the `rust-version` of Cargo.toml.
pub fn minimum_rust(root: &Path) -> Result<(), Failure> {
    let toolchain = concat!(env!("CARGO_PKG_RUST_VERSION"), ".0");
    if !rustup(&["run", toolchain, "rustc", "--version"])
        && !rustup(&["toolchain", "install", toolchain, "--profile=minimal", "--no-self-update"])
    {
        return skip(&format!("rustup cannot install Rust {toolchain}"));
    }
    let mut check = Command::new("rustup");
    check.current_dir(root).env_remove("RUSTFLAGS").args(["run", toolchain, "cargo"]);
    cargo::deny_warnings(check, &[&["check"], SHIPPED, &["--all-targets"]].concat())
}

/// Whether rustc has the standard library for `target`, after asking rustup for a missing library.
fn install_target(target: &str) -> bool {
    has_target(target) || rustup(&["target", "add", target])
}

pub fn has_target(target: &str) -> bool {
    let rustc = Command::new("rustc").args(["--print", "target-libdir", "--target", target]).output();
    rustc.is_ok_and(|output| Path::new(String::from_utf8_lossy(&output.stdout).trim()).is_dir())
}

fn rustup(args: &[&str]) -> bool {
    Command::new("rustup")
        .args(args)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}
