//! Temporary files that are unlinked on creation, so they cannot outlive the process.
use super::mmap;
use bytes::Bytes;
use detcd_core::MemoryBudget;
use detcd_driver::startup::Scratch;
use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufWriter, Read as _, Seek as _, Write},
    mem,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    process,
};

pub struct ScratchFiles {
    directory: PathBuf,
    file: BufWriter<File>,
    memory: Option<MemoryBudget>,
}

impl ScratchFiles {
    pub fn new(directory: &Path, memory: Option<MemoryBudget>) -> io::Result<ScratchFiles> {
        Ok(ScratchFiles { directory: directory.into(), file: create_unlinked(directory)?, memory })
    }
}

fn create_unlinked(directory: &Path) -> io::Result<BufWriter<File>> {
    let mut number = 1_u64;
    loop {
        let path = directory.join(format!(".detcd-scratch-{}.{number}", process::id()));
        match OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path) {
            Ok(file) => return fs::remove_file(&path).map(|()| BufWriter::with_capacity(1 << 20, file)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            Err(error) => return Err(error),
        }
    }
}

impl Write for ScratchFiles {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Scratch for ScratchFiles {
    fn seal(&mut self) -> io::Result<Bytes> {
        let mut file = mem::replace(&mut self.file, create_unlinked(&self.directory)?).into_inner()?;
        mmap::map(&file, &self.directory).or_else(|_| {
            let mut bytes = Vec::new();
            file.rewind()?;
            file.read_to_end(&mut bytes).map(|_| bytes.into())
        })
    }

    fn memory(&self) -> Option<MemoryBudget> {
        self.memory
    }
}
