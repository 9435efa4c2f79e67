//! `import`: converts the data directory of a stopped etcd member into a new one for detcd.

use std::path::PathBuf;

use clap::Args;
use detcd_core::checkpoint::snap;
use detcd_driver::startup::{import, restored};

use super::{FILES, log, log_folder};
use crate::cli::Exit;

/// Imports the data directory of a stopped etcd member, 3.4 to 3.7
///
/// The member keeps its ID, its log position and its place in the cluster. The source is not modified. `etcd` does the same
/// in place when it starts on such a directory.
#[derive(Args, Debug)]
pub struct ImportArgs {
    /// The data directory of the etcd member
    #[arg(long, value_name = "DIR")]
    from_data_dir: PathBuf,
    /// The member's WAL directory [default: in its data directory]
    #[arg(long, value_name = "DIR")]
    from_wal_dir: Option<PathBuf>,
    /// The new data directory
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
}

impl ImportArgs {
    pub fn run(self) -> Result<(), Exit> {
        self.import().map_err(Exit::error)
    }

    fn import(&self) -> Result<(), String> {
        let (from, to) = (&self.from_data_dir, &self.data_dir);
        restored::require_empty(FILES, to)?;
        let wals = self.from_wal_dir.clone().unwrap_or_else(|| log_folder(from));
        let source = import::read(FILES, &from.join(snap::SNAP_DIR), &wals)?;
        let fields = serde_json::json!({ "from": from, "data-dir": to, "index": source.index() });
        log("info", "importing data directory", &fields);
        source.write_to(FILES, to)?;
        log("info", "imported data directory", &fields);
        Ok(())
    }
}
