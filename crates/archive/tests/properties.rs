//! Runs the seeded tests of the directory `properties`.
detcd_archive_properties::tests!();
