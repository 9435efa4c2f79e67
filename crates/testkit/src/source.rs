//! Reads declarations from the workspace's source, for completeness tests. Relies on rustfmt's layout.
use std::{fs, path::Path};

/// The code of a file, or of all files below a directory, without comment lines. `path` starts at the workspace's root.
pub fn read(path: &str) -> String {
    let full = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    if let Ok(entries) = fs::read_dir(&full) {
        return entries
            .map(|entry| {
                read(&format!("{path}/{}", entry.expect("the source is readable").file_name().display()))
            })
            .collect();
    }
    let text = fs::read_to_string(full).expect("the source is readable");
    text.split_inclusive('\n').filter(|line| !line.trim_start().starts_with("//")).collect()
}

/// The required and provided methods of a top-level trait, in their order.
pub fn trait_methods<'a>(source: &'a str, name: &str) -> Vec<&'a str> {
    let from_name = source.split(" trait ").find(|rest| identifier(rest) == name).expect("the trait exists");
    names_after(from_name.split_once("\n}").expect("the trait ends").0, " fn ")
}

/// The identifier after each occurrence of `prefix`.
pub fn names_after<'a>(source: &'a str, prefix: &str) -> Vec<&'a str> {
    source.split(prefix).skip(1).map(identifier).collect()
}

fn identifier(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}
