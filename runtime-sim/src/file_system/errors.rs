//! Errors that are injected into single calls, reads included.
use std::{
    io::{self, ErrorKind},
    path::PathBuf,
};

/// Errors that can be injected. Unlike `ENOENT`, they do not follow from the state of the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Errno {
    /// `EIO`, for one call, as when a network file system times out.
    Io,
    /// `ENOSPC`, for one call.
    NoSpace,
    /// `EACCES`, for all later calls too: the volume has a new owner.
    Denied,
}

impl Errno {
    pub fn error(self) -> io::Error {
        match self {
            Errno::Io => io::Error::other("input/output error"),
            Errno::NoSpace => ErrorKind::StorageFull.into(),
            Errno::Denied => ErrorKind::PermissionDenied.into(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallError {
    /// `Trait::method`
    pub method: &'static str,
    /// The number of calls of the method that succeed first.
    pub after: usize,
    pub errno: Errno,
}

/// A mutating call, whether or not it succeeds.
#[derive(Clone, Debug)]
pub struct Step {
    /// The position among all calls.
    pub call: usize,
    pub path: PathBuf,
    /// The path of the latest `stat` before the step.
    pub last_stat: PathBuf,
}

#[derive(Clone, Default)]
pub(super) struct Calls {
    pub trace: Vec<&'static str>,
    pub steps: Vec<Step>,
    pub last_stat: PathBuf,
    pub planned: Option<CallError>,
    pub is_denied: bool,
    pub peak_bytes: u64,
}

impl Calls {
    pub fn trace_step(&mut self, path: PathBuf) {
        self.steps.push(Step { call: self.trace.len() - 1, path, last_stat: self.last_stat.clone() });
    }

    pub fn enter(&mut self, method: &'static str) -> Result<(), Errno> {
        self.trace.push(method);
        match &mut self.planned {
            _ if self.is_denied => return Err(Errno::Denied),
            Some(planned) if planned.method == method && planned.after > 0 => planned.after -= 1,
            Some(planned) if planned.method == method => {
                let errno = planned.errno;
                (self.planned, self.is_denied) = (None, errno == Errno::Denied);
                return Err(errno);
            }
            _ => {}
        }
        Ok(())
    }
}
