//! The seeded property test of `detcd-pods`. It is a library, so that `etcdsim --scenario` can run it too.
#[macro_use(ensure)]
extern crate detcd_testkit;

pub mod pods;

detcd_testkit::property_groups!(detcd_pods_properties: pods);
