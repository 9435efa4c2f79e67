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
    Input, meter,
    saved::{Reader, Saved, Writer},
    store::ColdRecords,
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

/// The records of a checkpoint or spill file as a replay has them: only their number.
pub fn cold_records(is_mapped: bool, len: usize) -> Option<ColdRecords> {
    let kind = saved(&Input::Spilled { cold: None })[0];
    let Ok(Input::Spilled { cold }) = Input::load(&mut Reader::new(&saved(&(kind, is_mapped, len)))) else {
        panic!("the result of a spill loads")
    };
    cold
}
