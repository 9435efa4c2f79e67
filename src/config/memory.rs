//! `--memory-limit-bytes`.
use super::{Values, gates::Gates};
use detcd_core::{Config, DiskBudget, MemoryBudget};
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
        limits: limits.with(|it| {
            it.reads.slice_bytes = limits.reads.slice_bytes.min(slice);
            it.watch.slice_bytes = limits.watch.slice_bytes.min(slice);
            it.watch.slices_cached = limits.watch.slices_cached.min((hot >> 21).max(1));

            // Each holds a view and its changes.
            it.watch.updates_waiting = limits.watch.updates_waiting.min((hot >> 18).max(8));
        }),
        ..config
    }
}

/// Puts the limits of the protections that are switched off out of reach.
pub fn switched(gates: &Gates, mut config: Config) -> Config {
    if let Some(MemoryBudget { state, writes, unread, .. }) = &mut config.memory {
        let shares =
            [("StateMemoryBudget", state), ("WriteMemoryBudget", writes), ("ResponseMemoryBudget", unread)];
        shares
            .into_iter()
            .filter(|(gate, _)| !gates.is_on(gate))
            .for_each(|(_, share)| *share = MemoryBudget::UNLIMITED);
    }
    config.disk.take_if(|_| !gates.is_on("DiskBudget"));
    if !gates.is_on("FairSharing") {
        config.limits.load.overload_cost = usize::MAX;
    }
    config
}

/// Fits the buffers of the archive's uploader to a limit.
pub fn archive_within(limit: Option<u64>, settings: ArchiveSettings) -> ArchiveSettings {
    let Some(limit) = limit else { return settings };
    ArchiveSettings {
        buffer_bytes: settings.buffer_bytes.min(limit / 24),
        file_bytes: settings.file_bytes.min(limit / 128),
        part_bytes: settings.part_bytes.min(usize::try_from(limit / 128).unwrap_or(usize::MAX)),
        ..settings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_core::{ClusterId, Member, MemberId};

    #[test]
    fn each_gate_turns_off_its_own_protection() {
        const LIMIT: u64 = 1 << 30;
        let gates =
            ["StateMemoryBudget", "WriteMemoryBudget", "ResponseMemoryBudget", "DiskBudget", "FairSharing"];
        for off in gates.into_iter().chain(["AllBeta"]) {
            let (name, peer_urls, client_urls) = Default::default();
            let me = Member { id: MemberId(1), name, peer_urls, client_urls, is_learner: false };
            let usual = within(Some(LIMIT), Config::new(me, ClusterId(1), Vec::new()));
            let config = switched(&Gates::parse(&format!("{off}=false")).unwrap(), usual);
            let MemoryBudget { state, writes, unread, .. } = config.memory.unwrap();
            let is_sharing = config.limits.load.overload_cost < usize::MAX;
            let are_on = [state < LIMIT, writes < LIMIT, unread < LIMIT, config.disk.is_some(), is_sharing];
            assert_eq!(are_on, gates.map(|gate| gate != off), "{off}");
        }
    }
}
