//! Options for the output of a recorded run: a page, a comparison, an export.
use super::{
    diff::{self, diverge},
    export::{self, Format},
    files,
    page::page,
};
use crate::run::recording::Recording;
use clap::Args;
use std::path::{Path, PathBuf};

#[derive(Args, Clone, Debug, Default)]
pub struct Outputs {
    /// Write the run as a self-contained HTML page
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Show the first event that differs from another run: a seed, run without seeded bugs, or a file with a recording,
    /// a page or the output of `replay --trace`
    #[arg(long, value_name = "SEED|FILE")]
    pub diff: Option<String>,
    /// Export the run in the format of another tool
    #[arg(long, value_enum, value_name = "FORMAT", requires = "out")]
    pub export: Option<Format>,
    /// The output file; for `robustness` and `members` a directory
    #[arg(long, value_name = "PATH", requires = "export")]
    pub out: Option<PathBuf>,
}

impl Outputs {
    pub fn is_any(&self) -> bool {
        self.html.is_some() || self.diff.is_some() || self.export.is_some()
    }

    /// Makes all outputs and returns the text to print. `run_other` runs the argument of `--diff`, if that
    /// names a run.
    pub fn make(
        &self,
        recording: &Recording,
        run_other: impl FnOnce(&str) -> Option<Recording>,
    ) -> Result<String, String> {
        let mut printed = String::new();
        if let Some(path) = &self.html {
            files::write(path, page(recording))?;
            printed += &format!("page {}\n", path.display());
        }
        if let (Some(format), Some(out)) = (self.export, &self.out) {
            let remark = export::write(recording, format, out)?;
            printed += &format!("export {}\n", out.display());
            printed += &remark.map_or_else(String::new, |remark| remark + "\n");
        }
        if let Some(other) = &self.diff {
            let right = match run_other(other) {
                Some(other) => diff::lines(&other),
                None => diff::lines_of_file(&files::read(Path::new(other))?)
                    .map_err(|why| format!("{other}: {why}"))?,
            };
            printed += &match diverge(&diff::lines(recording), &right) {
                Some(divergence) => divergence.to_string(),
                None => format!("{} events, all the same\n", right.len()),
            };
        }
        Ok(printed)
    }
}
