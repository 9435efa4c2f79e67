//! Reports. Of many runs: progress, one line per failure, and a summary. Of one run: a page, exports, an explanation
//! or a comparison, made from its [`Recording`](crate::run::recording::Recording).
pub mod diff;
pub(crate) mod explain;
pub mod export;
mod failure;
mod fingerprint;
mod junit;
mod never;
mod outputs;
pub mod page;
mod progress;
mod summary;
mod text;

pub use failure::{Failure, How, Kind, Stored, difference};
pub use fingerprint::{fingerprint, shape};
pub use never::{FAULTS, RARE, SEEN, never};
pub use outputs::Outputs;
pub use progress::{Mode, Progress, Status};
pub use summary::{Count, Group, Summary, is_fault};
