//! The licence notices of the third-party code that the packaged programs link.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::read;
use crate::Failure;
use crate::cargo::cargo_command;

/// The file's name in every package.
pub const NAME: &str = "THIRD-PARTY-NOTICES";

/// Beginnings of the names of licence files, in upper case.
const PREFIXES: [&str; 6] = ["LICENSE", "LICENCE", "UNLICENSE", "COPYING", "COPYRIGHT", "NOTICE"];

const INTRODUCTION: &str = "\
detcd is licensed under Apache-2.0. Its programs contain the software below. The licence texts follow the list.

Rust's standard library (MIT OR Apache-2.0), The Rust Project Developers, https://github.com/rust-lang/rust
The wire formats follow the APIs of etcd and gRPC (Apache-2.0), https://github.com/etcd-io, https://github.com/grpc
";

/// Lists the crates that are linked for `target`, followed by each distinct licence text with the crates that ship it.
pub fn notices(root: &Path, target: &str) -> Result<String, Failure> {
    let cargo = |args: &str| {
        let output = cargo_command(root)
            .args(args.split(' '))
            .args([target, "--locked", "--features=detcd-jepsen-like/cli"])
            .output()?;
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            false => Err(Failure::new(String::from_utf8_lossy(&output.stderr))),
        }
    };
    let tree =
        cargo("tree -p detcd -p detcd-jepsen-like --edges normal,no-proc-macro --prefix none --target")?;
    let linked: BTreeSet<&str> = tree.lines().collect();
    let metadata = cargo("metadata --format-version 1 --filter-platform")?;
    let metadata: Value =
        serde_json::from_str(&metadata).map_err(|error| format!("cargo metadata: {error}"))?;

    let (mut list, mut texts) = (INTRODUCTION.to_owned(), BTreeMap::<String, BTreeSet<String>>::new());
    let mut add = |name: &str, file: &Path| {
        let text = String::from_utf8_lossy(&read(file)?).replace('\r', "");
        texts.entry(text.trim().to_owned()).or_default().insert(name.to_owned());
        Ok::<_, Failure>(())
    };
    add("detcd", &root.join("LICENSE"))?;
    let (libc, debian_package) = match target.ends_with("-musl") {
        true => ("musl (MIT), Rich Felker and contributors, https://musl.libc.org", "musl"),
        false => {
            ("glibc (LGPL-2.1-or-later), Free Software Foundation, https://sourceware.org/glibc", "libc6")
        }
    };
    list += &format!("{libc}\n");
    if let Err(Failure(error)) =
        add("the C library", Path::new(&format!("/usr/share/doc/{debian_package}/copyright")))
    {
        eprintln!("warning: {NAME} names the C library's licence, but lacks its text: {error}");
    }
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        let name = format!("{} v{}", field("name"), field("version"));
        // The line of a workspace crate ends with its path, so it does not match.
        if linked.contains(name.as_str()) {
            let authors = package["authors"].as_array().into_iter().flatten().filter_map(Value::as_str);
            let origin = Vec::from_iter(authors.chain([field("repository")])).join(", ");
            list += &format!("{name} ({}), {origin}\n", field("license"));
            let files = licence_files(&Path::new(field("manifest_path")).with_file_name(""))?;
            // The text of Apache-2.0 is our own, and needs no copyright line.
            if files.is_empty() && !field("license").contains("Apache-2.0") {
                list += "  The crate ships no licence file; the standard text applies, with these authors.\n";
            }
            files.iter().try_for_each(|file| add(&name, file))?;
        }
    }
    for (text, names) in texts {
        list += &format!("\n{:=<80}\n{}\n\n{text}\n", "", Vec::from_iter(names).join(", "));
    }
    Ok(list)
}

/// Searches subdirectories too: vendored C libraries have their own licences.
fn licence_files(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if entry.file_type()?.is_dir() {
            files.extend(licence_files(&entry.path())?);
        } else if PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && !name.ends_with(".RS") {
            files.push(entry.path());
        }
    }
    Ok(files)
}
