//! The seeded property tests of `detcd-archive`. They are a library, so that `etcdsim --scenario` can run them too.
#[macro_use(ensure)]
extern crate detcd_testkit;

pub mod reads;

detcd_testkit::property_groups!(detcd_archive_properties: reads);
