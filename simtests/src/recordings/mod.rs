//! Replays the recordings of members (`etcd --record`) with the core of this version.
//!
//! `folder` finds the files of a member. `replay` runs its turns and compares them with the recording, `rules` checks
//! them, `events` collects them for a page, and `show` prints one moment. `incident` replays several members together.
mod events;
mod folder;
mod incident;
mod replay;
mod rules;
mod show;
mod time;

pub use events::Events;
pub use folder::{Folder, is_recording};
pub use incident::Incident;
pub use replay::{Ending, Replay, ReplaySummary, Stop};
pub use rules::Violation;
pub use show::{effect, input, state};
pub use time::{format as format_time, parse as parse_time};
