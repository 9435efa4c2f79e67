//! Fails a chosen call of the ports `Disk` and `File`, and traces all calls so that a scenario can choose each in turn.
use super::Inode;
use crate::{event::Event, slot::Slot, world::World};
use bytes::Bytes;
use std::io;

/// The message of every injected error.
pub const INJECTED: &str = "injected disk error";

/// Identifies a call across runs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallSite {
    /// The name of the trait's method.
    pub method: &'static str,
    /// The [`path_pattern`] of its file or directory.
    pub path: String,
    /// The number of earlier calls with this method and path.
    pub occurrence: usize,
}

#[derive(Clone, Debug)]
pub struct Injection {
    pub site: CallSite,
    pub error: io::ErrorKind,
    /// How long the method keeps failing for that path; 0 fails one call.
    pub duration_ns: u64,
    /// Methods that fail for every path meanwhile.
    pub spreads_to: &'static [&'static str],
}

#[derive(Clone, Debug, Default)]
pub struct Injector {
    pub injection: Option<Injection>,
    pub has_mmap: bool,
    pub calls: Vec<CallSite>,
    pub failed: Vec<CallSite>,
    /// The mmaps that were opened for random access, without readahead.
    pub random_mappings: Vec<Bytes>,
    /// The world time at which the injection ends. Set by the first injected failure.
    pub ends_at: Option<u64>,
}

impl Injector {
    fn intercept(&mut self, now: u64, method: &'static str, path: &str) -> Option<io::ErrorKind> {
        let path = path_pattern(path);
        let is_alike = |site: &CallSite| site.method == method && site.path == path;
        let occurrence = self.calls.iter().rfind(|site| is_alike(site)).map_or(0, |last| last.occurrence + 1);
        let site = CallSite { method, path: path.clone(), occurrence };
        self.calls.push(site.clone());
        let injection = self.injection.as_ref().filter(|injection| match self.ends_at {
            None => injection.site == site,
            Some(end) => now < end && (is_alike(&injection.site) || injection.spreads_to.contains(&method)),
        })?;
        self.ends_at.get_or_insert(now + injection.duration_ns);
        self.failed.push(site);
        Some(injection.error)
    }
}

/// Replaces the part of `path` from the first decimal digit up to the next dot with `*`.
pub fn path_pattern(path: &str) -> String {
    let Some(at) = path.bytes().position(|byte| byte.is_ascii_digit()) else { return path.to_owned() };
    let (prefix, rest) = path.split_at(at);
    [prefix, "*", &rest[rest.find('.').unwrap_or(rest.len())..]].concat()
}

impl World {
    pub(super) fn intercept_file(
        &mut self,
        member: Slot,
        method: &'static str,
        file: Inode,
    ) -> io::Result<()> {
        if self.disk(member).injector.is_none() {
            return Ok(());
        }
        let path = self.disk_mut(member).written_name(file);
        self.intercept(member, method, &path)
    }

    pub(super) fn intercept(&mut self, member: Slot, method: &'static str, path: &str) -> io::Result<()> {
        let now = self.now();
        let injector = self.disk_mut(member).injector.as_mut();
        let Some(kind) = injector.and_then(|it| it.intercept(now, method, path)) else { return Ok(()) };
        self.record(&Event::Disk { member, what: "fails", name: &format!("{method} {path}: {kind:?}") });
        Err(io::Error::new(kind, INJECTED))
    }
}
