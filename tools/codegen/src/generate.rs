//! Turns `proto/proto/*.proto` into the committed files under `proto/src/generated` and `runtime-tokio/src/generated`. No
//! `protoc` is needed: the compiler is protox.
//!
//! Generated code is committed so that a build needs no code generator and a reviewer sees what changed on the
//! wire; `codegen --check` (part of `verify`) proves that the committed files are what the .proto files say. `client_api.bin`
//! holds the descriptors of the client API, which the JSON gateway and the metrics read.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FileDescriptorSet};
use protox::prost::Message as _;

use crate::Failure;
use crate::tables::{ALWAYS_WRITTEN, BOXED, DESCRIBED, PACKAGES, RUST_NAMES, SOURCES};

/// Generated content by path below the workspace root.
type Files = BTreeMap<PathBuf, Vec<u8>>;

/// Writes the generated files, or with `check` only reports the outdated ones.
pub fn run(root: &Path, check: bool) -> Result<(), Failure> {
    let files = generate(root)?;
    let mut stale = Vec::new();
    for (path, content) in &files {
        let full = root.join(path);
        if fs::read(&full).is_ok_and(|old| old == *content) {
            continue;
        }
        stale.push(path.display().to_string());
        if !check {
            fs::create_dir_all(full.parent().expect("a generated file has a directory"))?;
            fs::write(&full, content)?;
        }
    }
    for dir in ["proto/src/generated", "runtime-tokio/src/generated"] {
        for entry in fs::read_dir(root.join(dir))? {
            let path = Path::new(dir).join(entry?.file_name());
            if files.contains_key(&path) {
                continue;
            }
            stale.push(format!("{} (no longer generated)", path.display()));
            if !check {
                fs::remove_file(root.join(path))?;
            }
        }
    }
    if stale.is_empty() {
        return Ok(());
    }
    if check {
        return Err(format!(
            "generated code is out of date; run `cargo xtask codegen`:\n  {}",
            stale.join("\n  ")
        )
        .into());
    }
    println!("codegen: wrote {}", stale.join(", "));
    Ok(())
}

pub fn generate(root: &Path) -> Result<Files, Failure> {
    let mut descriptors = protox::compile(SOURCES, [root.join("proto/proto")])
        .map_err(|error| format!("the .proto files do not compile: {error:?}"))?;
    let mut files = Files::new();
    files.insert("runtime-tokio/src/generated/client_api.bin".into(), described(&descriptors));
    rewrite(&mut descriptors)?;

    let messages = root.join("target/codegen/messages");
    fs::create_dir_all(&messages)?;
    let mut config = prost_build::Config::new();
    config.out_dir(&messages).bytes(["."]).btree_map(["."]);
    for field in BOXED {
        config.boxed(field);
    }
    config.compile_fds(descriptors)?;
    for package in PACKAGES {
        let text = fs::read(messages.join(format!("{package}.rs")))?;
        files.insert(format!("proto/src/generated/{package}.rs").into(), text);
    }
    files.insert(crate::configuration::PAGE.into(), crate::configuration::page(root)?);
    Ok(files)
}

/// The client API as descriptors, which the JSON gateway and the metrics read: names are those of the .proto files,
/// and no comments.
fn described(descriptors: &FileDescriptorSet) -> Vec<u8> {
    let mut chosen = FileDescriptorSet {
        file: descriptors.file.iter().filter(|file| DESCRIBED.contains(&file.package())).cloned().collect(),
    };
    // Messages of the log and the data directory have no JSON form.
    chosen.file.retain(|file| file.syntax() == "proto3" && !file.name().ends_with("raft_internal.proto"));
    for file in &mut chosen.file {
        file.source_code_info = None;
    }
    chosen.encode_to_vec()
}

/// Applies the tables: required labels for what etcd always writes, readable Rust names.
///
/// Only the descriptors change; the .proto files keep etcd's labels and its JSON names.
pub fn rewrite(descriptors: &mut FileDescriptorSet) -> Result<(), Failure> {
    let mut always: Vec<(&str, bool)> = ALWAYS_WRITTEN.iter().map(|field| (*field, false)).collect();
    for file in &mut descriptors.file {
        let package = file.package().to_owned();
        for message in &mut file.message_type {
            rewrite_message(&package, message, &mut always);
        }
    }
    match always.iter().find(|(_, seen)| !seen) {
        Some((field, _)) => Err(format!("ALWAYS_WRITTEN names {field}, which no .proto declares").into()),
        None => Ok(()),
    }
}

fn rewrite_message(scope: &str, message: &mut DescriptorProto, always: &mut [(&str, bool)]) {
    let scope = format!("{scope}.{}", message.name());
    for field in &mut message.field {
        let path = format!("{scope}.{}", field.name());
        if let Some((_, seen)) = always.iter_mut().find(|(name, _)| *name == path) {
            assert_ne!(field.r#type(), Type::Bytes, "{path}: bytes are written only if set");
            field.set_label(Label::Required);
            *seen = true;
        }
        if let Some((_, name)) = RUST_NAMES.iter().find(|(name, _)| *name == field.name()) {
            field.name = Some((*name).to_owned());
        }
    }
    for nested in &mut message.nested_type {
        rewrite_message(&scope, nested, always);
    }
}
