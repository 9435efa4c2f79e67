//! A mutex.

use super::Model;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MutexOp {
    Acquire,
    Release,
}

/// One mutex, which is free at first. Like Jepsen's, it does not check who releases it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mutex;

impl Model for Mutex {
    /// Whether the mutex is held.
    type State = bool;
    type Op = MutexOp;
    type Ret = ();
    type Part = ();

    fn init(&self) -> bool {
        false
    }

    fn step(&self, held: &bool, op: &MutexOp, _ret: Option<&()>) -> impl IntoIterator<Item = bool> {
        match op {
            MutexOp::Acquire => (!held).then_some(true),
            MutexOp::Release => held.then_some(false),
        }
    }

    fn part(&self, _op: &MutexOp) {}

    fn has_few_states(&self) -> bool {
        true
    }

    fn describe(&self, op: &MutexOp, ret: Option<&()>) -> String {
        let name = match op {
            MutexOp::Acquire => "acquire",
            MutexOp::Release => "release",
        };
        format!("{name}{}", if ret.is_some() { "" } else { " -> ?" })
    }

    fn describe_state(&self, held: &bool) -> String {
        if *held { "held" } else { "free" }.into()
    }
}
