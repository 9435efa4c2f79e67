//! Runs the seeded tests of the directory `properties`.
detcd_driver_properties::tests!();
