//! `--memory-limit-bytes`.
use super::Values;
use detcd_core::{Config, DiskBudget, Limits, MemoryBudget};
use detcd_driver::ArchiveSettings;

/// The program and its buffers alone fill much of a lower limit.
const LEAST_BYTES: u64 = 32 << 20;

/// The memory limit in bytes: the given one, or that of the control group.
pub fn limit(values: &Values) -> Result<Option<u64>, String> {
    match u64::try_from(values.signed("memory-limit-bytes")) {
        Err(_) => Ok(None),
        Ok(0) => Ok(detcd_platform::memory_limit()),
        Ok(1..LEAST_BYTES) => {
            Err(format!("--memory-limit-bytes must be at least {LEAST_BYTES}, 0 or negative"))
        }
        Ok(given) => Ok(Some(given)),
    }
}

/// Fits the settings that take memory to a limit.
pub fn within(limit: Option<u64>, config: Config) -> Config {
    let config = Config { disk: Some(DiskBudget::default()), ..config };
    let Some(budget) = limit.map(MemoryBudget::from_limit) else { return config };
    let hot = usize::try_from(budget.hot).unwrap_or(usize::MAX);
    // Forty responses share the budget of those that are not read.
    let (limits, slice) =
        (config.limits, usize::try_from(budget.unread / 40).unwrap_or(usize::MAX).max(32 << 10));
    Config {
        memory: Some(budget),
        cold_from_bytes: config.cold_from_bytes.min(Some(budget.hot / 4)),
        max_apply_bytes: config.max_apply_bytes.min(hot / 2),
        // Messages to a slow follower keep their entries after the log has dropped them.
        max_inflight_messages: config.max_inflight_messages.min((hot / config.max_message_bytes).max(4)),
        limits: Limits {
            range_slice_bytes: limits.range_slice_bytes.min(slice),
            watch_slice_bytes: limits.watch_slice_bytes.min(slice),
            watch_slices_cached: limits.watch_slices_cached.min((hot >> 21).max(1)),
            // Each holds a view and its changes.
            watch_updates_waiting: limits.watch_updates_waiting.min((hot >> 18).max(8)),
            ..limits
        },
        ..config
    }
}

/// The same for the buffers of the archive's uploader.
pub fn archive_within(limit: Option<u64>, settings: ArchiveSettings) -> ArchiveSettings {
    let Some(limit) = limit else { return settings };
    ArchiveSettings {
        buffer_bytes: settings.buffer_bytes.min(limit / 24),
        file_bytes: settings.file_bytes.min(limit / 128),
        part_bytes: settings.part_bytes.min(usize::try_from(limit / 128).unwrap_or(usize::MAX)),
        ..settings
    }
}
