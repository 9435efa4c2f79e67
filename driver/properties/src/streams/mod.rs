//! Watch hubs, and the queues between tasks.
mod delivery;
mod executor;
mod queues;

use detcd_testkit::property::Property;

pub const PROPERTIES: &[Property] = &[delivery::PROPERTY, queues::PROPERTY];
