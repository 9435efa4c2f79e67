//! The simulator and the property tests share these oracles, generated data, and the runner of properties.
//!
//! This crate is internal to detcd: its API may change in any release.
#[macro_use]
pub mod property;

pub mod difference;
pub mod flag;
pub mod invariants;
pub mod keys;
pub mod origin;
pub mod quoted;
pub mod reference;
pub mod requests;
pub mod salvage;
pub mod shared;
pub mod source;
pub mod wal;

use detcd_core::{
    meter,
    saved::{Saved, Writer},
};
use std::{
    pin::pin,
    task::{Context, Poll, Waker},
};

/// The result of a future that only uses a store in memory.
pub fn at_once<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(done) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return done;
        }
    }
}

/// Only retention lists the entry files of a whole cluster.
pub fn begins_retention(directory: &str) -> bool {
    directory.strip_prefix("log/").is_some_and(|cluster| !cluster.contains('/'))
}

/// Returns the result of `run`, and the number of records that it visited.
pub fn metered<T>(run: impl FnOnce() -> T) -> (T, usize) {
    let outer = meter::replace(meter::Work::default());
    (run(), meter::replace(outer).records as usize)
}

pub fn saved(value: &impl Saved) -> Vec<u8> {
    let mut writer = Writer::default();
    value.save(&mut writer);
    writer.finish()
}
