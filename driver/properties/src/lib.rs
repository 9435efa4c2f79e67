//! The seeded property tests of `detcd-driver`. They are a library, so that `etcdsim --scenario` can run them too.
#[macro_use(ensure)]
extern crate detcd_testkit;

pub mod api;
pub mod archives;
pub mod budgets;
pub mod disks;
pub mod operations;
pub mod recordings;
pub mod startup;
pub mod streams;

detcd_testkit::property_groups!(detcd_driver_properties: api, archives, budgets, disks, operations, recordings, startup, streams);
