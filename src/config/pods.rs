//! The file that `--pods-file` names.
use super::Settings;
use detcd_pods::Spec;
use std::path::Path;

/// The spec, and this member's ordinal in it.
pub fn read_spec(path: &Path, settings: &Settings) -> Result<(Spec, u8), String> {
    let failed = |reason: &dyn std::fmt::Display| format!("--pods-file {}: {reason}", path.display());
    let text = std::fs::read_to_string(path).map_err(|error| failed(&error))?;
    let spec: Spec =
        serde_json::from_str(text.trim_start_matches('\u{feff}')).map_err(|error| failed(&error))?;
    let ordinal = spec.peer_url.ordinal(&settings.advertise_peer_urls);
    Ok((spec, ordinal.ok_or_else(|| failed(&"its peerURL does not match --initial-advertise-peer-urls"))?))
}

/// Fails for the flags that also decide a member's identity or move its data.
pub(super) fn check(settings: &Settings) -> Result<(), String> {
    let conflicts = [
        ("--wal-dir", settings.wal_dir.is_some()),
        ("--force-new-cluster", settings.force_new_cluster || settings.force_new_cluster_once),
        ("--archive-restore", settings.archive.as_ref().is_some_and(|archive| archive.restores())),
        ("discovery", settings.discovery.is_given()),
    ];
    match conflicts.iter().find(|(_, is_set)| *is_set && settings.pods_file.is_some()) {
        Some((flag, _)) => Err(format!("--pods-file cannot be combined with {flag}")),
        None => Ok(()),
    }
}
