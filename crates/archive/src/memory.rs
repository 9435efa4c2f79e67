//! A store in memory that never fails, for tests and the simulator.
use crate::{Answer, Listing, Object, Store, StoreError};
use bytes::Bytes;
use std::{
    collections::BTreeMap,
    future::ready,
    sync::{Arc, Mutex, MutexGuard},
};

/// Clones share their objects.
#[derive(Clone, Debug, Default)]
pub struct Memory(Arc<Mutex<BTreeMap<String, Bytes>>>);

impl Memory {
    pub fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }

    /// A store of its own with the objects that this one has now.
    pub fn copy(&self) -> Memory {
        Memory(Arc::new(Mutex::new(self.objects().clone())))
    }

    pub fn listed(&self, listing: &Listing) -> Vec<Object> {
        let objects = self.objects();
        let listed = objects
            .iter()
            .filter(|(name, _)| listing.contains(name))
            .take(listing.limit.unwrap_or(usize::MAX));
        listed.map(|(name, bytes)| Object { name: name.clone(), bytes: bytes.len() as u64 }).collect()
    }
}

impl Store for Memory {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        self.objects().insert(name.to_owned(), bytes);
        Box::pin(ready(Ok(())))
    }

    fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Bytes> {
        Box::pin(ready(self.objects().get(name).cloned().ok_or(StoreError::NotFound)))
    }

    fn list<'a>(&'a self, listing: &'a Listing) -> Answer<'a, Vec<Object>> {
        Box::pin(ready(Ok(self.listed(listing))))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        self.objects().remove(name);
        Box::pin(ready(Ok(())))
    }
}
