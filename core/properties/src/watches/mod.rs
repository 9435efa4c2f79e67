//! The watch hub.
mod clients;
pub mod history;
pub mod hub;

pub const PROPERTIES: &[detcd_testkit::property::Property] = &[hub::PROPERTY];
