//! The Python wheel: the programs as scripts of the environment, and the package in `packaging/python`.

use std::io::{Cursor, Write as _};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use object::{Object as _, ObjectSection as _};
use sha2::{Digest as _, Sha256};
use zip::write::{SimpleFileOptions, ZipWriter};

use super::binaries::Binaries;
use super::release::Release;
use super::{Artifact, read};
use crate::Failure;

pub const SUMMARY: &str = "etcd, and a tool that tests your application against an etcd that fails";

const MODULES: [&str; 4] = ["__init__.py", "callers.py", "plugin.py", "py.typed"];
/// The oldest glibc that pip has a tag for on both processors.
const GLIBC_MINOR_MIN: u32 = 17;

pub fn wheel(root: &Path, release: &Release, binaries: &Binaries) -> Result<Artifact, Failure> {
    let (name, platforms) = (format!("detcd-{}", release.version), platforms(release, binaries));
    let metadata = format!(
        "Metadata-Version: 2.1\nName: detcd\nVersion: {}\nSummary: {SUMMARY}\nLicense: {}\nRequires-Python: >=3.10\n\
         Description-Content-Type: text/markdown\n\n{}",
        release.version,
        env!("CARGO_PKG_LICENSE"),
        String::from_utf8_lossy(&read(&root.join("docs/testing/applications.md"))?)
    );
    let tags: String = platforms.iter().map(|platform| format!("Tag: py3-none-{platform}\n")).collect();
    let described = [
        ("METADATA", metadata.into_bytes()),
        (
            "WHEEL",
            format!("Wheel-Version: 1.0\nGenerator: xtask\nRoot-Is-Purelib: false\n{tags}").into_bytes(),
        ),
        ("entry_points.txt", b"[pytest11]\ndetcd = detcd.plugin\n".to_vec()),
        (super::notices::NAME, release.notices.clone().into_bytes()),
        ("LICENSE", read(&root.join("LICENSE"))?),
    ];
    let mut files = Vec::new();
    for module in MODULES {
        files.push((
            format!("detcd/{module}"),
            0o644,
            read(&root.join("packaging/python/detcd").join(module))?,
        ));
    }
    files.extend(
        binaries
            .all()
            .map(|(program, code)| (format!("{name}.data/scripts/{program}"), 0o755, code.to_vec())),
    );
    files.extend(described.map(|(file, bytes)| (format!("{name}.dist-info/{file}"), 0o644, bytes)));
    let row = |(path, _, bytes): &(String, u32, Vec<u8>)| {
        format!("{path},sha256={},{}\n", URL_SAFE_NO_PAD.encode(Sha256::digest(bytes)), bytes.len())
    };
    let (rows, record) = (files.iter().map(row).collect::<String>(), format!("{name}.dist-info/RECORD"));
    files.push((record.clone(), 0o644, format!("{rows}{record},,\n").into_bytes()));

    let failed = |error: zip::result::ZipError| Failure::new(format!("the wheel: {error}"));
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (path, mode, bytes) in files {
        let options =
            SimpleFileOptions::default().unix_permissions(mode).last_modified_time(release.zip_time());
        zip.start_file(path, options).map_err(failed)?;
        zip.write_all(&bytes)?;
    }
    let bytes = zip.finish().map_err(failed)?.into_inner();
    Ok(Artifact { name: format!("{name}-py3-none-{}.whl", platforms.join(".")), bytes })
}

/// Static programs run with any C library. Others need the newest glibc whose symbols they name.
fn platforms(release: &Release, binaries: &Binaries) -> Vec<String> {
    let arch = if release.arch == "amd64" { "x86_64" } else { "aarch64" };
    match binaries.all().filter_map(|(_, code)| needed_glibc(code)).max() {
        Some(minor) => vec![format!("manylinux_2_{}_{arch}", minor.max(GLIBC_MINOR_MIN))],
        None => vec![format!("manylinux_2_{GLIBC_MINOR_MIN}_{arch}"), format!("musllinux_1_1_{arch}")],
    }
}

/// The minor version of glibc 2, if the program is linked against it.
pub fn needed_glibc(program: &[u8]) -> Option<u32> {
    let program = object::File::parse(program).ok()?;
    let names = program.section_by_name(".dynstr")?.data().ok()?.split(|byte| *byte == 0);
    let versions = names.filter_map(|name| std::str::from_utf8(name.strip_prefix(b"GLIBC_2.")?).ok());
    versions.filter_map(|version| version.split('.').next()?.parse().ok()).max()
}
