//! The property tests of all crates, which `--scenario` names.
use detcd_testkit::property::Property;

pub fn all() -> impl Iterator<Item = &'static Property> {
    let crates = [
        detcd_driver_properties::ALL,
        detcd_archive_properties::ALL,
        detcd_core_properties::ALL,
        detcd_pods_properties::ALL,
    ];
    crates.into_iter().flatten().copied().flatten()
}

pub fn named(name: &str) -> Option<&'static Property> {
    all().find(|property| property.name == name)
}
