//! Runs the seeded tests of the directory `properties`.
detcd_core_properties::tests!();
