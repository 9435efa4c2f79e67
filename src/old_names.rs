//! Names of version 0.1.0 that keep working.

/// The earlier name of `DETCD_SEEDED_BUG`.
pub const SEEDED_BUG_VARIABLE: &str = "DETCD_PLANT";
