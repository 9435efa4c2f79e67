//! The seeded property tests of `detcd-core`. They are a library, so that `etcdsim --scenario` can run them too.
#[macro_use(ensure)]
extern crate detcd_testkit;

pub mod consensus;
mod quorums;
pub mod replicas;
pub mod state;
pub mod stores;
pub mod watches;

detcd_testkit::property_groups!(detcd_core_properties: consensus, replicas, state, stores, watches);
