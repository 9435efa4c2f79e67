//! Stubs for madsim in a build without `--cfg madsim`, such as that of `cargo install`: the queue runs every scenario.
use super::{Engine, Time};
use crate::slot::Slot;
use std::{future::Future, task::Waker};

pub use super::queue::perform_tasks as perform;

/// An uninhabited stub for the engine.
#[derive(Clone)]
pub(crate) enum Madsim {}

/// An uninhabited stub for madsim's clock.
pub(crate) enum Clock {}

impl Clock {
    pub fn now(&self) -> u64 {
        match *self {}
    }

    pub fn forget(&self) {
        match *self {}
    }

    pub fn wake_after(&self, _: u64, _: &Waker) -> bool {
        match *self {}
    }
}

impl Madsim {
    pub fn engine(_: usize) -> Engine {
        panic!("a world is created inside a scenario")
    }

    pub fn time(&self) -> Time {
        match *self {}
    }

    pub fn spawn(&self, _: Option<Slot>, _: impl Future<Output = ()> + Send + 'static) {
        match *self {}
    }

    pub fn kill(&self, _: Slot) {
        match *self {}
    }

    pub fn restart(&self, _: Slot) {
        match *self {}
    }

    pub fn pause(&self, _: Slot) {
        match *self {}
    }

    pub fn resume(&self, _: Slot) {
        match *self {}
    }

    pub fn kill_all(&self) {
        match *self {}
    }

    pub async fn settle(&self) {
        match *self {}
    }
}
