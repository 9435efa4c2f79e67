//! A recording in memory, for tests and simulated members.
use super::{DeferredRecords, Sink, SinkDemand};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A recording file's name and contents.
pub type NamedFile = (String, Vec<u8>);

/// A [`Sink`] that keeps the files in memory and encodes deferred records immediately. Clones share the files.
#[derive(Clone, Debug)]
pub struct MemorySink {
    files: Arc<Mutex<Vec<NamedFile>>>,
    /// A new file starts once the turns in the current file exceed this many bytes.
    group_bytes: usize,
    /// Size of the header and initial state at the start of the current file.
    state_bytes: usize,
}

impl MemorySink {
    pub fn new(group_bytes: usize) -> MemorySink {
        MemorySink { files: Arc::default(), group_bytes, state_bytes: 0 }
    }

    /// The files so far, one for each group of turns.
    pub fn files(&self) -> Vec<NamedFile> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<NamedFile>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn append(&self, bytes: &[u8]) -> usize {
        let mut files = self.lock();
        let (_, file) = files.last_mut().expect("a group begins the recording");
        file.extend_from_slice(bytes);
        file.len()
    }
}

impl Sink for MemorySink {
    fn append_records(&mut self, records: &[u8]) {
        self.append(records);
    }

    fn append_deferred(&mut self, work: DeferredRecords) {
        let name = work.file_name();
        let is_group = name.is_some();
        self.lock().extend(name.map(|name| (name, Vec::new())));
        let mut len = 0;
        work.write(&mut |bytes| len = self.append(bytes));
        if is_group {
            self.state_bytes = len;
        }
    }

    fn demand(&self) -> SinkDemand {
        let len = self.lock().last().map_or(0, |(_, file)| file.len());
        if len <= self.state_bytes + self.group_bytes { SinkDemand::Records } else { SinkDemand::NewGroup }
    }
}
