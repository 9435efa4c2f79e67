//! The Debian package: the programs with a systemd service, in place of Debian's own `etcd-server` and `etcd-client`.

use std::path::Path;

use super::binaries::Binaries;
use super::release::Release;
use super::symbols::Symbols;
use super::tree::{Tree, gzip};
use super::{Artifact, read};
use crate::Failure;

const FILES: &str = "packaging/debian";
const UNIT: &str = "docs/examples/etcd.service";

/// Lines of the example unit, and those that settings made for Debian's packages need: the same data directory, and data and
/// certificates anywhere.
const LINES: &[(&str, &str)] = &[
    ("ExecStart=/usr/local/bin/etcd\n", "ExecStart=/usr/bin/etcd $DAEMON_ARGS\n"),
    ("ETCD_NAME=%l ETCD_DATA_DIR=%S/etcd\n", "ETCD_NAME=%H ETCD_DATA_DIR=%S/etcd/default DAEMON_ARGS=\n"),
    (
        "# Only the state directory is writable. Another data directory, or a folder for the archive, needs ReadWritePaths=.\n\
         ProtectSystem=strict\nProtectHome=yes\nPrivateTmp=yes\n",
        "ProtectSystem=full\n",
    ),
    ("WantedBy=multi-user.target\n", "WantedBy=multi-user.target\nAlias=etcd2.service\n"),
];

pub fn package(root: &Path, release: &Release, binaries: &Binaries) -> Result<Artifact, Failure> {
    let text = |path: &str| Ok::<_, Failure>(String::from_utf8_lossy(&read(&root.join(path))?).into_owned());
    let own = |name: &str| text(&format!("{FILES}/{name}"));
    let fields = own("control")?;
    let mut files = Tree::default();
    binaries.put(&mut files, "usr/bin");
    files.file("usr/lib/systemd/system/etcd.service", 0o644, unit(&text(UNIT)?)?);
    files.folder("var/lib/etcd", 0o700);
    files.file("usr/share/detcd/default", 0o644, own("default")?);
    files.file("usr/share/detcd/etcd-server.postrm", 0o755, own("etcd-server.postrm")?);
    files.file("usr/share/lintian/overrides/detcd", 0o644, own("lintian-overrides")?);
    files.file("usr/share/doc/detcd/copyright", 0o644, own("copyright")?);
    files.file("usr/share/doc/detcd/changelog.gz", 0o644, gzip(changelog(release, &fields).as_bytes())?);
    release.put_notices(&mut files, "usr/share/doc/detcd");
    let mut control = Tree::default();
    for script in ["preinst", "postinst", "prerm", "postrm"] {
        control.file(script, 0o755, own(script)?);
    }
    pack(release, "detcd", &fields, control, &files)
}

/// The symbols of the programs, as Debian packages them.
pub fn symbols(root: &Path, release: &Release, binaries: &Binaries) -> Result<Artifact, Failure> {
    let fields = read(&root.join(FILES).join("control-dbgsym"))?;
    let mut files = Tree::default();
    release.put_notices(&mut files, "usr/share/doc/detcd-dbgsym");
    let mut ids = Vec::new();
    for (_, Symbols { build_id, file }) in binaries.symbols() {
        let (folder, name) = build_id.split_at(2);
        files.file(&format!("usr/lib/debug/.build-id/{folder}/{name}.debug"), 0o644, file.clone());
        ids.push(build_id.as_str());
    }
    let (fields, version, ids) = (String::from_utf8_lossy(&fields), &release.version, ids.join(" "));
    let fields = format!("{fields}Depends: detcd (= {version})\nBuild-Ids: {ids}\n");
    pack(release, "detcd-dbgsym", &fields, Tree::default(), &files)
}

/// `control` has the scripts of the package.
fn pack(
    release: &Release,
    name: &str,
    fields: &str,
    mut control: Tree,
    files: &Tree,
) -> Result<Artifact, Failure> {
    let Release { version, arch, time, .. } = release;
    let size = files.size().div_ceil(1024);
    let fields = format!("{fields}Version: {version}\nArchitecture: {arch}\nInstalled-Size: {size}\n");
    control.file("control", 0o644, fields);
    let parts = [
        ("debian-binary", b"2.0\n".to_vec()),
        ("control.tar.gz", gzip(&control.tar("./", *time)?)?),
        ("data.tar.gz", gzip(&files.tar("./", *time)?)?),
    ];
    Ok(Artifact { name: format!("{name}_{version}_{arch}.deb"), bytes: ar(&parts, *time) })
}

/// The example unit without its instructions, for this package.
fn unit(example: &str) -> Result<String, Failure> {
    let start = example.find("[Unit]").unwrap_or(0);
    let mut unit = example[start..].to_owned();
    for (from, to) in LINES {
        if !unit.contains(from) {
            return Err(Failure::new(format!("{UNIT} lacks {from:?}")));
        }
        unit = unit.replace(from, to);
    }
    Ok(unit)
}

fn changelog(release: &Release, fields: &str) -> String {
    let maintainer = fields.lines().find_map(|line| line.strip_prefix("Maintainer: ")).unwrap_or_default();
    let (version, date) = (&release.version, release.rfc2822());
    format!(
        "detcd ({version}) stable; urgency=medium\n\n  * Release {version}.\n\n -- {maintainer}  {date}\n"
    )
}

/// An archive in the format of `ar`, which has a header of 60 bytes for each file.
fn ar(files: &[(&str, Vec<u8>)], time: u64) -> Vec<u8> {
    let mut archive = b"!<arch>\n".to_vec();
    for (name, data) in files {
        let (owner, mode, size) = (0, "100644", data.len());
        let header = format!("{name:<16}{time:<12}{owner:<6}{owner:<6}{mode:<8}{size:<10}`\n");
        archive.extend(header.bytes());
        archive.extend(data);
        // Files begin at even positions.
        archive.extend((size % 2 == 1).then_some(b'\n'));
    }
    archive
}
