//! Keeps the values of a restore in temporary files, so that only keys and revisions take memory.
use crate::Error;
use bytes::Bytes;
use detcd_core::{MemoryBudget, checkpoint::Replay, store::BlockPacker};
use std::io::{self, Write};

// Not in `Limits`: the default of a setting.
/// The values that a replay keeps on the heap, in bytes.
const HOT_BYTES: u64 = 32 << 20;

/// A sequence of temporary files.
pub trait Scratch: Write + Send {
    /// Maps what was written since the last call. Its space is free when the result is dropped.
    fn seal(&mut self) -> io::Result<Bytes>;

    /// A state that does not fit is refused.
    fn memory(&self) -> Option<MemoryBudget> {
        None
    }

    fn hot_bytes(&self) -> u64 {
        self.memory().map_or(HOT_BYTES, |budget| budget.hot.min(HOT_BYTES))
    }
}

/// For tests and the simulator, whose small states must spill too.
impl Scratch for Vec<u8> {
    fn seal(&mut self) -> io::Result<Bytes> {
        Ok(std::mem::take(self).into())
    }

    fn hot_bytes(&self) -> u64 {
        8 << 10
    }
}

pub fn failed(error: io::Error) -> Error {
    Error::Io(format!("cannot keep a full copy in a temporary file: {error}"))
}

/// Moves the values that a replay has gathered to a file, if they are many.
pub fn spill_if_due(replay: &mut Replay, scratch: &mut dyn Scratch) -> Result<(), Error> {
    let keyspace = replay.keyspace();
    if keyspace.heap_usage().value_bytes < scratch.hot_bytes() {
        return Ok(());
    }
    if let Some(budget) = scratch.memory().filter(|budget| keyspace.heap_usage().index_bytes > budget.state) {
        return Err(Error::Io(budget.over_limit_message(keyspace.heap_usage())));
    }
    let (mut packer, mut row, mut offset) =
        (BlockPacker::new(true).sharing_keys_with(keyspace.clone()), Vec::new(), 0);
    for record in keyspace.hot_records() {
        row.clear();
        record.write_backend_value(&mut row);
        scratch.write_all(&row).map_err(failed)?;
        packer.add(record, &row, offset);
        offset += row.len() as u64;
    }
    replay.relocate(packer.finish(scratch.seal().map_err(failed)?.into()));
    Ok(())
}
