//! Lets a check for leaks read the sizes of collections that only one of the member's loops may touch.
use detcd_core::saved::Sizes;
use std::sync::{
    Arc, Mutex, MutexGuard,
    atomic::{AtomicBool, Ordering},
};

#[derive(Clone, Default)]
pub struct SizeProbe(Arc<Shared>);

#[derive(Default)]
struct Shared {
    is_asked: AtomicBool,
    answer: Mutex<Option<Sizes>>,
}

impl SizeProbe {
    /// Asks the loop to measure after its next turn, and drops an earlier answer.
    pub fn ask(&self) {
        *self.lock() = None;
        self.0.is_asked.store(true, Ordering::Relaxed);
    }

    /// The loop calls this after every turn. It costs one load unless sizes were asked for.
    pub fn answer(&self, measure: impl FnOnce() -> Sizes) {
        if self.0.is_asked.load(Ordering::Relaxed) {
            self.0.is_asked.store(false, Ordering::Relaxed);
            let sizes = measure();
            *self.lock() = Some(sizes);
        }
    }

    pub fn sizes(&self) -> Option<Sizes> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Sizes>> {
        self.0.answer.lock().expect("nothing panics while it holds this lock")
    }
}
