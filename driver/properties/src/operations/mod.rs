//! Properties of a cluster in operation: lasting faults, planned stops, and peers that do not run this code.

mod clients;
mod cluster;
mod event_loop;
mod fault;
mod lasting_faults;
mod links;
mod peer_requests;
mod planned_stop;
mod watcher;

use detcd_testkit::property::Property;

pub const PROPERTIES: &[Property] = &[
    lasting_faults::PROPERTY,
    planned_stop::PROPERTY,
    event_loop::PROPERTY,
    peer_requests::PROPERTY,
    links::PROPERTY,
];
