//! Exports of a recorded run in the formats of other tools.
mod edn;
mod perfetto;
mod robustness;
mod shiviz;
mod tla;

use edn::edn;
use perfetto::perfetto;
use robustness::robustness;
use shiviz::shiviz;
use tla::{RaftTrace, raft_trace};

use crate::run::recording::{MemberFile, Recording};
use bytes::Bytes;
use clap::ValueEnum;
use detcd_driver::recorder::read_header;
use std::{
    fs,
    path::{Path, PathBuf},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// A log with vector clocks for ShiViz
    Shiviz,
    /// A trace for Perfetto or chrome://tracing
    Perfetto,
    /// The history for Jepsen's checkers, as registers by key
    Edn,
    /// A report directory for the validators of etcd's robustness tests
    Robustness,
    /// The whole recording as JSON
    Recording,
    /// A directory for each member with the recording of its core, as `etcd --record` writes it
    Members,
    /// Raft steps, for etcd-io/raft's trace validation with TLC
    Tla,
}

/// One file of an export. Its path is relative to the output path, or empty for that path itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportFile {
    pub path: PathBuf,
    pub content: Vec<u8>,
}

/// The files of an export, and a remark on what is left out.
pub fn files(recording: &Recording, format: Format) -> (Vec<ExportFile>, Option<String>) {
    let (text, remark) = match format {
        Format::Shiviz => (shiviz(recording), None),
        Format::Perfetto => (perfetto(recording), None),
        Format::Edn => edn(recording),
        Format::Recording => {
            (serde_json::to_string(recording).expect("a recording holds nothing that JSON cannot"), None)
        }
        Format::Tla => {
            let RaftTrace { text, end } = raft_trace(&recording.raft_steps.0);
            (text, (!end.is_empty()).then_some(end))
        }
        Format::Members => return (recording.lives.iter().map(member_file).collect(), None),
        Format::Robustness => {
            let (files, left_out) = robustness(recording);
            return (files, robustness::remark(left_out));
        }
    };
    (vec![ExportFile { path: PathBuf::new(), content: text.into_bytes() }], remark)
}

/// Puts a file of a recording into its member's directory. The name has the ID, since a machine can run several members
/// in turn.
fn member_file(file: &MemberFile) -> ExportFile {
    let member = read_header(&Bytes::copy_from_slice(&file.content)).map_or(0, |(head, _)| head.member.0);
    let folder = format!("m{}-{member:x}", file.member + 1);
    ExportFile { path: Path::new(&folder).join(&file.name), content: file.content.clone() }
}

/// Writes an export, and returns a remark on what is left out.
pub fn write(recording: &Recording, format: Format, out: &Path) -> Result<Option<String>, String> {
    let (files, remark) = files(recording, format);
    if format == Format::Edn && files.iter().all(|file| file.content.is_empty()) {
        return Err(
            "nothing to export: this run did something to each key for which registers have no words".into(),
        );
    }
    for ExportFile { path, content } in files {
        let path = if path.as_os_str().is_empty() { out.to_owned() } else { out.join(path) };
        let wrong = |error: std::io::Error| format!("{}: {error}", path.display());
        if let Some(folder) = path.parent() {
            fs::create_dir_all(folder).map_err(wrong)?;
        }
        fs::write(&path, content).map_err(wrong)?;
    }
    Ok(remark)
}

#[cfg(test)]
mod tests;
