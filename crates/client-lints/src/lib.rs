//! Finds the mistakes of an application in the record of its requests to etcd. `jepsen-like serve` fills the record in its
//! proxies, and `detcd-sim-client` in its calls. The rules read nothing else, and use no clock.

mod answers;
mod causes;
mod finding;
pub mod messages;
pub mod record;
mod rules;

pub use answers::{Answers, Selector};
pub use finding::{Evidence, Finding, Level};
pub use rules::{RULES, check};
