//! The simulated world: the driver's ports over madsim's tasks and time, and over disks, links and clocks of our own.
//!
//! madsim supplies a deterministic executor, nodes whose tasks can be killed and paused, and simulated time. Everything
//! that can fail lives in here and outlives the member's process: disks lose what was not synced; links lose,
//! duplicate, delay and cut; clocks disagree. Random choices come from one generator per concern, all split from the
//! seed, and every event goes into the transcript, so two runs of one seed can be compared byte by byte.
//!
//! Not in here: which faults happen when, and the checkers. They belong to a run (`simtests`).
//!
//! This crate is internal to detcd: its API can change in any release.
#![forbid(unsafe_code)]

pub mod chance;
mod checker;
pub mod choices;
pub mod clock;
mod counters;
mod direct;
pub mod disk;
mod engine;
pub mod event;
pub mod file_system;
pub mod fuse;
pub mod links;
mod mailbox;
mod net;
mod nodes;
mod old_names;
mod oneshot;
pub mod overrides;
mod panics;
mod runtime;
mod sleep;
mod slot;
mod timers;
pub mod transcript;
pub mod world;

pub use chance::{Concern, Latency, Rng};
pub use checker::Milestone;
pub use choices::RecordedChoices;
pub use engine::{HAS_MADSIM, perform, perform_queued, perform_tasks};
pub use event::{Event, WorldEvent};
pub use net::SimNet;
pub use nodes::{Nodes, client_url, founder, peer_url};
pub use oneshot::{Receiver, Sender, oneshot};
pub use panics::{catch_panic, note_panics, panic_text};
pub use runtime::{Boot, Sim, wall_nanos};
pub use sleep::unless;
pub use slot::Slot;
pub use transcript::{Digest, Keep, Recorded, Transcript};
pub use world::{MakeRecording, Observer, Setup, Task, Thread, Violation, World, WorldHandle};

#[doc(hidden)]
pub use old_names::*;
