//! `jepsen-like convert`: writes a history in another format.

use std::{
    error::Error,
    io::{self, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::{Args, ValueEnum};
use detcd_jepsen_like::formats::{
    Recorded, jsonl,
    writer::{self, Form, Written},
};

use crate::histories::{self, Loaded};
use crate::util::at_path;

/// Writes a recorded history in another format
#[derive(Args)]
#[command(after_help = "\
Examples:
  jepsen-like convert etcd_002.log --to edn                 for Knossos
  jepsen-like convert history.edn --to json --out h.json    for elle-cli
  jepsen-like convert report/ --to jsonl --out h.jsonl      with its watches

Operations that the format cannot express are omitted and counted on stderr
if a verdict on the rest still holds; otherwise nothing is written, and the
operation's line is reported.")]
pub struct ConvertArgs {
    /// A history in any format that `check` reads
    #[arg(value_name = "FILE|DIR")]
    path: PathBuf,
    /// The format to write
    #[arg(long, value_name = "FORMAT")]
    to: Format,
    /// The file to write [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// EDN maps: Jepsen, Knossos, Elle
    Edn,
    /// The same maps as JSON: elle-cli
    Json,
    /// etcd operations, one JSON object per line
    Jsonl,
    /// The format of Porcupine's tests
    Porcupine,
}

pub fn run(args: &ConvertArgs) -> Result<ExitCode, String> {
    let written = convert(&args.path, args.to).map_err(at_path(&args.path))?;
    written.left_out.iter().for_each(|what| eprintln!("left out: {what}"));
    match &args.out {
        Some(path) => std::fs::write(path, &written.text).map_err(at_path(path))?,
        None => io::stdout()
            .write_all(written.text.as_bytes())
            .map_err(|error| format!("standard output: {error}"))?,
    }
    Ok(ExitCode::SUCCESS)
}

fn convert(path: &Path, to: Format) -> Result<Written, Box<dyn Error>> {
    let Loaded { recorded, log, incomplete, .. } = histories::read(path)?;
    let form = match to {
        Format::Edn => Form::Edn,
        Format::Json => Form::Json,
        Format::Porcupine => Form::Porcupine,
        Format::Jsonl => {
            let Recorded::Etcd(history) = recorded else {
                return Err("operations of etcd have revisions, and there are none in this history".into());
            };
            let mut text = Vec::new();
            if let Some(why) = &incomplete {
                jsonl::write_incomplete(why, &mut text)?;
            }
            jsonl::write(&history, &mut text)?;
            let text = String::from_utf8(text)?;
            let left_out = log.map(|log| format!("the members' logs, {} requests", log.len()));
            return Ok(Written { text, left_out: left_out.into_iter().collect() });
        }
    };
    if let Some(why) = incomplete {
        return Err(format!("only jsonl can say that writes may be missing, and they may: {why}").into());
    }
    let (recording, reads) = match recorded {
        Recorded::Jepsen(recording) => (recording, 0),
        Recorded::Etcd(history) => {
            let (recording, reads) = writer::registers(&history)?;
            let recording = if form == Form::Porcupine { writer::strings(recording) } else { recording };
            (recording, reads)
        }
    };
    let mut written = writer::write(&recording, form)?;
    if reads > 0 {
        written.left_out.push(format!("{reads} operations that are more than reading one key"));
    }
    Ok(written)
}
