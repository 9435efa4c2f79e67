//! Lets a leak check read the sizes of collections that are owned by the event loop or a watch hub.
use crate::sync::lock;
use detcd_core::saved::CollectionSizes;
use std::sync::{
    Mutex,
    atomic::{AtomicBool, Ordering},
};

#[derive(Default)]
pub struct SizeProbe {
    is_requested: AtomicBool,
    sizes: Mutex<Option<CollectionSizes>>,
}

impl SizeProbe {
    /// Requests a measurement after the owning loop's next turn, and discards the previous result.
    pub fn request(&self) {
        *lock(&self.sizes) = None;
        self.is_requested.store(true, Ordering::Relaxed);
    }

    /// Called by the owning loop after every turn. Costs one atomic load unless a measurement was requested.
    pub fn measure_if_requested(&self, measure: impl FnOnce() -> CollectionSizes) {
        if self.is_requested.load(Ordering::Relaxed) {
            self.is_requested.store(false, Ordering::Relaxed);
            let sizes = measure();
            *lock(&self.sizes) = Some(sizes);
        }
    }

    pub fn sizes(&self) -> Option<CollectionSizes> {
        lock(&self.sizes).clone()
    }
}
