//! The calls with which a server prepares its start, and its log.
use super::host::SimHost;
use detcd_core::{Line, SeededBugs, checkpoint::snap};
use detcd_driver::{
    Level,
    startup::{self, FileSystem as _, Files, Flags, ForceMode, OpenMode, ResolvedIdentity},
};
use detcd_runtime_sim::file_system::{MemoryDataDir, MemoryFileSystem};
use detcd_testkit::shared::Shared;
use std::path::Path;

/// The directories of a member's files.
pub const FOLDERS: [&str; 2] = [snap::SNAP_DIR, "member/wal"];
/// The file of [`lock`]. A power loss can leave it behind.
pub const TOUCHED: &str = ".touch";

#[derive(Default)]
pub struct Log(Shared<Vec<Line>>);

impl Log {
    pub fn sink(&self) -> impl Fn(Level, &Line) + Sync + use<> {
        let lines = self.0.clone();
        move |_, line| lines.lock().push(line.clone())
    }

    pub fn has(&self, text: &str) -> bool {
        self.0.lock().iter().any(|line| format!("{line:?}").contains(text))
    }

    /// Requires each message to be logged if and only if it is due.
    pub fn require(&self, messages: &[(&str, bool)]) -> Result<(), String> {
        match messages.iter().find(|(message, is_due)| self.has(message) != *is_due) {
            Some((message, true)) => Err(format!("the log lacks {message:?}")),
            Some((message, false)) => Err(format!("the log wrongly says {message:?}")),
            None => Ok(()),
        }
    }
}

pub fn files(file_system: &MemoryFileSystem) -> Files<'_> {
    Files { file_system, log: &|_, _| {}, bugs: SeededBugs::NONE, memory_budget: &|| None }
}

pub fn flags<'a>(data_dir: &'a str, wal_dir: Option<&'a str>) -> Flags<'a> {
    let (data_dir, wal_dir) = (Path::new(data_dir), wal_dir.map(Path::new));
    Flags { data_dir, wal_dir, archive_restore: None, force: ForceMode::Never, peer_urls: &[] }
}

/// The steps of a server up to the start of its member.
pub fn admit(
    system: &MemoryFileSystem,
    fs: Files,
    host: &SimHost,
    flags: Flags,
) -> Result<ResolvedIdentity, String> {
    host.run(async {
        let prepared = startup::prepare(fs, host, flags, async { lock(system, flags.data_dir) }).await?;
        startup::resolve_identity(fs, host, flags, prepared.owner, None).await
    })
}

/// Opens the data directory as the server does, which probes each directory for write access.
pub fn lock(system: &MemoryFileSystem, data_dir: &Path) -> Result<MemoryDataDir, String> {
    if system.is_broken() {
        return Err("cannot lock the data directory".into());
    }
    system.reliably(|| {
        for path in FOLDERS.map(|folder| data_dir.join(folder).join(TOUCHED)) {
            // A directory may be missing.
            system.open(&path, OpenMode::Create).and_then(|_| system.unlink(&path)).ok();
        }
    });
    Ok(MemoryDataDir { system: system.clone(), root: data_dir.into() })
}
