//! Lets a leak check read the sizes of collections that are owned by the event loop or a watch hub.
use detcd_core::saved::CollectionSizes;
use std::sync::{
    Arc, Mutex, MutexGuard,
    atomic::{AtomicBool, Ordering},
};

#[derive(Clone, Default)]
pub struct SizeProbe(Arc<ProbeState>);

#[derive(Default)]
struct ProbeState {
    is_requested: AtomicBool,
    sizes: Mutex<Option<CollectionSizes>>,
}

impl SizeProbe {
    /// Requests a measurement after the owning loop's next turn, and discards the previous result.
    pub fn request(&self) {
        *self.lock() = None;
        self.0.is_requested.store(true, Ordering::Relaxed);
    }

    /// Called by the owning loop after every turn. Costs one atomic load unless a measurement was requested.
    pub fn measure_if_requested(&self, measure: impl FnOnce() -> CollectionSizes) {
        if self.0.is_requested.load(Ordering::Relaxed) {
            self.0.is_requested.store(false, Ordering::Relaxed);
            let sizes = measure();
            *self.lock() = Some(sizes);
        }
    }

    pub fn sizes(&self) -> Option<CollectionSizes> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Option<CollectionSizes>> {
        self.0.sizes.lock().expect("nothing panics while it holds this lock")
    }
}
