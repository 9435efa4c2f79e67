//! Lets a leak check read the sizes of collections that are owned by the event loop or a watch hub.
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
    /// Requests a measurement after the owning loop's next turn, and discards the previous result.
    pub fn ask(&self) {
        *self.lock() = None;
        self.0.is_asked.store(true, Ordering::Relaxed);
    }

    /// Called by the owning loop after every turn. Costs one atomic load unless a measurement was requested.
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
