//! `--memory-limit-bytes`.
use super::Values;
use detcd_core::{Config, MemoryBudget};
use detcd_runtime_tokio::memory;

/// The program and its buffers alone fill much of a lower limit.
const LEAST_BYTES: u64 = 32 << 20;

/// The memory limit in bytes: the given one, or that of the control group.
pub fn limit(values: &Values) -> Result<Option<u64>, String> {
    match u64::try_from(values.signed("memory-limit-bytes")) {
        Err(_) => Ok(None),
        Ok(0) => Ok(memory::limit()),
        Ok(1..LEAST_BYTES) => {
            Err(format!("--memory-limit-bytes must be at least {LEAST_BYTES}, 0 or negative"))
        }
        Ok(given) => Ok(Some(given)),
    }
}

/// Fits the settings that take memory to a limit.
pub fn within(limit: Option<u64>, config: Config) -> Config {
    let Some(budget) = limit.map(MemoryBudget::of_limit) else { return config };
    let hot = usize::try_from(budget.hot).unwrap_or(usize::MAX);
    Config {
        memory: Some(budget),
        cold_from_bytes: config.cold_from_bytes.min(Some(budget.hot)),
        max_apply_bytes: config.max_apply_bytes.min(hot / 2),
        max_uncommitted_bytes: config.max_uncommitted_bytes.min(budget.limit / 8),
        ..config
    }
}
