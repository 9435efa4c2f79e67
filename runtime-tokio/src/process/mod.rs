//! Process-wide services: clocks, threads, logging, memory, profiling and file reloading.
pub mod arguments;
pub mod clock;
pub(crate) mod handoff;
pub mod log;
pub mod memory;
pub(crate) mod passwords;
pub mod profile;
pub mod recorder;
pub mod reload;
pub(crate) mod seeded_bugs;
pub(crate) mod steps;
pub mod stop;
pub mod threads;
pub(crate) mod wake_relay;
pub mod workers;

use std::pin::Pin;

/// A boxed future. Type erasure lets its code be compiled once, in this crate, instead of in every caller.
pub type BoxedFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
