//! Seeded bugs of the tokio runtime, which check that tests detect them. They need the feature `seeded-bugs`.
use std::{env, fs, io, io::Write as _, sync::OnceLock, thread, time::Duration};

/// If this environment variable is set, members ignore `--peer-cert-allowed-cn` and the related flags, and accept any
/// name in a certificate.
const ALLOWS_EVERY_NAME_ENV: &str = "DETCD_ALLOWS_EVERY_NAME";

pub fn allows_every_name() -> bool {
    cfg!(feature = "seeded-bugs") && env::var_os(ALLOWS_EVERY_NAME_ENV).is_some()
}

/// If this environment variable is set, unsynced writes stay in process memory, so `kill -9` acts like a power loss.
/// Its value is an extra delay for each fsync, in milliseconds.
const DISK_FORGETS_ENV: &str = "DETCD_DISK_FORGETS";

fn sync_delay() -> Option<Duration> {
    if !cfg!(feature = "seeded-bugs") {
        return None;
    }
    static SYNC_DELAY: OnceLock<Option<Duration>> = OnceLock::new();
    *SYNC_DELAY.get_or_init(|| {
        let millis = env::var(DISK_FORGETS_ENV).ok()?;
        Some(Duration::from_millis(millis.parse().expect("DETCD_DISK_FORGETS is a number of milliseconds")))
    })
}

/// The bytes that were written and not yet synced.
#[derive(Default)]
pub struct UnsyncedWrites(Vec<u8>);

impl UnsyncedWrites {
    /// Buffers `bytes` if `DETCD_DISK_FORGETS` is set; returns whether it did.
    pub fn try_buffer(&mut self, bytes: &[u8]) -> bool {
        let is_enabled = sync_delay().is_some();
        if is_enabled {
            self.0.extend_from_slice(bytes);
        }
        is_enabled
    }

    pub fn write_to(&mut self, file: &mut fs::File) -> io::Result<()> {
        let written = file.write_all(&self.0);
        self.0.clear();
        written
    }

    pub fn sync_to(&mut self, file: &mut fs::File) -> io::Result<()> {
        if let Some(span) = sync_delay() {
            thread::sleep(span);
        }
        self.write_to(file)
    }
}
