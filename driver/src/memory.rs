//! The memory limit as the driver sees it: the memory in use, requests that need much of it, and mapped files.
use crate::{File, Level, Node, Runtime, mailbox::Mailbox};
use detcd_core::{
    ClientError, Config, Input, Line, MemoryBudget, Span,
    store::{Keyspace, MappedFile},
};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The time between two looks at the memory in use.
const INTERVAL: Span = Span::millis(50);

/// Tells the core when the process comes close to its limit, and when that ends.
pub async fn watch<R: Runtime>(node: Node<R>, budget: MemoryBudget, inbox: Mailbox<Input>) {
    let (rt, mut is_tight) = (&node.0.rt, false);
    while let Some(used) = rt.memory_used() {
        if budget.is_tight(used, is_tight) != is_tight {
            is_tight = !is_tight;
            let (level, text) = match is_tight {
                true => (Level::Warn, "memory is close to its limit; writes are refused until there is room"),
                false => (Level::Info, "memory has room again"),
            };
            rt.log(
                level,
                Line::new(text).with("memory-bytes", used).with("memory-limit-bytes", budget.limit),
            );
            inbox.push_completion(Input::MemoryTight { is_tight });
        }
        if node.0.stopping.or_open(rt.sleep_until(rt.now() + INTERVAL)).await.is_none() {
            return;
        }
    }
}

/// Memory that a request is about to use. Other requests cannot count on it until this is dropped.
pub struct Reserved<'a>(Option<(&'a AtomicU64, u64)>);

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        if let Some((all, bytes)) = self.0 {
            all.fetch_sub(bytes, Relaxed);
        }
    }
}

impl<R: Runtime> Node<R> {
    /// Fails if a request of this cost would break the memory limit. `cost` gets the number of records that it may
    /// sample, and is not called without a limit.
    pub(crate) fn reserve(
        &self,
        cost: impl FnOnce(&Keyspace, usize) -> u64,
    ) -> Result<Reserved<'_>, ClientError> {
        let Some(budget) = self.config().memory else { return Ok(Reserved(None)) };
        let keyspace = &self.latest().view.keyspace;
        let bytes = cost(
            keyspace,
            self.config().limits.read_cost_samples.min(self.config().limits.read_inline_records),
        );
        if bytes < budget.small_request() {
            return Ok(Reserved(None));
        }
        let others = self.0.reserved.fetch_add(bytes, Relaxed);
        let reserved = Reserved(Some((&self.0.reserved, bytes)));
        let used = self.memory_used().unwrap_or(keyspace.index_bytes());
        if used + others + bytes > budget.for_requests() {
            self.0.meters.memory_refusals.add(1);
            return Err(ClientError::NoMemory);
        }
        Ok(reserved)
    }

    /// The memory of this process that the system cannot take back, in bytes, if that is known.
    pub fn memory_used(&self) -> Option<u64> {
        self.0.rt.memory_used()
    }
}

/// Maps a file for the values of cold records; `None` if that is impossible.
pub async fn map(file: &mut impl File, config: &Config) -> Option<MappedFile> {
    let mut mapped = MappedFile::from(file.map().await.ok()?);
    // If the file does not fit into memory, reading around each value would push out many others.
    if config.memory.is_some()
        && let Ok(at_random) = file.map_for_random_reads().await
    {
        mapped.at_random = at_random;
    }
    Some(mapped)
}
