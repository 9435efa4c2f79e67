//! Reports. Of many runs: progress, one line per failure, and a summary. Of one recorded run: a page, exports, a
//! comparison or an explanation.
pub mod diff;
pub(crate) mod explain;
pub mod export;
mod failure;
pub(crate) mod files;
mod fingerprint;
mod flags;
mod junit;
mod never;
mod outputs;
pub mod page;
mod pairs;
mod progress;
mod summary;
mod text;

pub use failure::{Failure, SavedRun, difference};
pub use flags::{RunFlags, seeded};
pub use never::{FAULTS, OF_ALL, SEEN};
pub use outputs::Outputs;
pub use progress::{Mode, Progress};
pub use summary::{Shards, Summary, is_fault};
