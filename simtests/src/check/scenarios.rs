//! The property tests of all crates, which `--scenario` names.
use detcd_core::{SeededBug::*, SeededBugs};
use detcd_testkit::property::Property;

pub fn all() -> impl Iterator<Item = &'static Property> {
    let crates = [detcd_driver_properties::ALL, detcd_archive_properties::ALL, detcd_core_properties::ALL];
    crates.into_iter().flatten().copied().flatten()
}

pub fn named(name: &str) -> Option<&'static Property> {
    all().find(|property| property.name == name)
}

/// Whether this seeded bug is left to the properties, which a run with it therefore includes.
pub fn are_needed_for(bugs: SeededBugs) -> bool {
    [
        ArchiveIgnoresClaims,
        ArchiveRetryOverwrites,
        AuditIgnoresHoles,
        CatchUpByStream,
        DeletionNotAdmitted,
        EndedCallStaysInFlight,
        ForcedMarkNotSynced,
        ImportNoDirsync,
        JobsInArrivalOrder,
        LogWaitsForSlowFollower,
        MemoryAlarmStays,
        RestoreWritesWalFirst,
        SnapshotForAnyUser,
        UndoRetriesUnguarded,
        UnreadWithoutBound,
        WalTakesCheckpointRoom,
        WritesInArrivalOrder,
    ]
    .into_iter()
    .any(|bug| bugs.has(bug))
}
