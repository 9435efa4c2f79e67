//! The errors that each method of the file system returns, with a counter for each pair.
use detcd_runtime_sim::{
    Rng,
    file_system::{CallError, Errno, MemoryFileSystem, Step},
};
use std::path::Path;

macro_rules! errors {
    ($($method:literal: $($errno:ident)+,)+) => {
        const ERRORS: &[(&str, &[(Errno, &str)])] =
            &[$(($method, &[$((Errno::$errno, errors!($method $errno))),+])),+];

        /// The counters of the property `start-up`.
        pub const EXPECTED: &[&str] = &[
            "start-up: fails again",
            "start-up: fails at a step",
            "start-up: first start",
            "start-up: forced cluster",
            "start-up: import in place",
            "start-up: restore from the archive",
            "start-up: snapshot restore",
            $($(errors!($method $errno)),+),+
        ];
    };
    ($method:literal $errno:ident) => {
        concat!("start-up: ", $method, " fails with ", stringify!($errno))
    };
}

errors! {
    "FileSystem::stat": Io Denied,
    "FileSystem::lstat": Io Denied,
    "FileSystem::realpath": Io Denied,
    "FileSystem::read_link": Io Denied,
    "FileSystem::list": Io Denied,
    "FileSystem::free_bytes": Io Denied,
    "FileSystem::symlink": Io Denied NoSpace,
    "FileSystem::mkdir": Io Denied NoSpace,
    "FileSystem::rename": Io Denied NoSpace,
    "FileSystem::exchange": Io Denied NoSpace,
    "FileSystem::unlink": Io Denied NoSpace,
    "FileSystem::rmdir": Io Denied NoSpace,
    "FileSystem::sync_dir": Io Denied NoSpace,
    "FileSystem::open": Io Denied NoSpace,
    "FileSystem::scratch": Io Denied NoSpace,
    "OpenFile::stat": Io Denied,
    "OpenFile::read_at": Io Denied,
    "OpenFile::mmap": Io Denied,
    "OpenFile::try_lock": Io Denied,
    "OpenFile::append": Io Denied NoSpace,
    "OpenFile::sync": Io Denied NoSpace,
}

/// The calls of a run without errors.
pub struct Trace {
    pub calls: Vec<&'static str>,
    pub steps: Vec<Step>,
}

impl Trace {
    pub fn of(system: &MemoryFileSystem) -> Trace {
        Trace { calls: system.calls(), steps: system.steps() }
    }

    /// Errors at a random call of most methods: each with its counter, and whether a start must report it.
    pub fn errors_by_method(&self, rng: &mut Rng) -> Vec<(&'static str, CallError, bool)> {
        let draw = |&(method, errors): &(&'static str, &[(Errno, &'static str)])| {
            let places: Vec<usize> = (0..self.calls.len()).filter(|at| self.calls[*at] == method).collect();
            // Frequent methods occur in every procedure, and reach their counters with half of the seeds.
            places.first().filter(|_| places.len() < 3 || rng.coin())?;
            let (after, (errno, counter)) = (rng.index(places.len()), *rng.pick(errors));
            let is_vital = match self.steps.iter().find(|step| step.call == places[after]) {
                Some(step) => self.is_vital(step),
                None => matches!(method, "FileSystem::unlink" | "FileSystem::rmdir" | "FileSystem::scratch"),
            };
            Some((counter, CallError { method, after, errno }, is_vital))
        };
        ERRORS.iter().filter_map(draw).collect()
    }

    /// `EIO` at each step whose failure must be reported, in random order. Omits the steps that `known` has too.
    pub fn vital_errors(
        &self,
        known: Option<&Trace>,
        rng: &mut Rng,
    ) -> impl Iterator<Item = CallError> + use<'_> {
        let known = Vec::from_iter(known.into_iter().flat_map(Trace::sites));
        let steps = self.steps.iter().zip(self.sites());
        let new = steps.filter(|(step, site)| self.is_vital(step) && !known.contains(site));
        rng.shuffled(new.map(|(step, _)| step.call).collect()).into_iter().map(|call: usize| {
            let method = self.calls[call];
            let after = self.calls[..call].iter().filter(|earlier| **earlier == method).count();
            CallError { method, after, errno: Errno::Io }
        })
    }

    /// The path of a step and the methods that lead to it approximate its place in the code.
    fn sites(&self) -> impl Iterator<Item = (&std::ffi::OsStr, &[&'static str])> {
        self.steps
            .iter()
            .map(|step| (step.path.as_os_str(), &self.calls[step.call.saturating_sub(1)..=step.call]))
    }

    fn is_vital(&self, step: &Step) -> bool {
        match self.calls[..=step.call] {
            // Two renames are the fallback.
            [.., "FileSystem::exchange"] => false,
            // The parent of a directory that already exists is fsynced only as a precaution.
            [.., "FileSystem::stat", "FileSystem::sync_dir"] => {
                step.last_stat.parent().unwrap_or(Path::new(".")) != step.path
            }
            _ => true,
        }
    }

    /// The steps that may follow the change of a name.
    pub fn steps_after_changes(&self) -> impl Iterator<Item = u64> {
        (1..).zip(&self.steps).filter_map(|(next, step)| {
            let keeps_names = matches!(
                self.calls[step.call],
                "FileSystem::sync_dir" | "OpenFile::sync" | "OpenFile::append"
            );
            (!keeps_names).then_some(next)
        })
    }

    /// All steps in random order. Steps that follow the change of a name tend to come first, because it is not durable yet.
    pub fn crash_points(&self, rng: &mut Rng) -> Vec<u64> {
        let mut points = Vec::from_iter(0..self.steps.len() as u64);
        points.sort_by_cached_key(|point| {
            let calls =
                self.steps[..*point as usize].last().map_or(&[][..], |step| &self.calls[..=step.call]);
            let weight = match *calls {
                // The end of an atomic write, which is frequent.
                [.., "OpenFile::sync", "FileSystem::rename"] => 3,
                [.., "FileSystem::rename" | "FileSystem::exchange"] => 12,
                [.., "FileSystem::sync_dir" | "OpenFile::sync" | "OpenFile::append"] => 1,
                _ => 3,
            };
            rng.below(1 << 20) / weight
        });
        points
    }
}

/// `EIO` at an early lookup of a path.
pub fn in_lookup(rng: &mut Rng) -> CallError {
    let (method, calls) =
        *rng.pick(&[("FileSystem::stat", 40), ("FileSystem::realpath", 12), ("FileSystem::list", 6)]);
    CallError { method, after: rng.index(calls), errno: Errno::Io }
}

/// `EIO` at a random one of these calls.
pub fn in_any(calls: &[&'static str], rng: &mut Rng) -> CallError {
    // Half of the draws are by method, because most calls are `stat`.
    let method = if rng.coin() { rng.pick(ERRORS).0 } else { "" };
    let method = if calls.contains(&method) { method } else { *rng.pick(calls) };
    let after = rng.index(calls.iter().filter(|call| **call == method).count());
    CallError { method, after, errno: Errno::Io }
}

#[cfg(test)]
mod tests {
    use super::super::PROPERTIES;

    const TRAITS: &str = include_str!("../../../src/startup/traits.rs");
    const INFALLIBLE: [&str; 3] = ["Host::wall_ms", "Host::format_time", "Host::sleep"];

    #[test]
    fn every_method_of_every_port_is_expected_to_fail() {
        let name = |text: &'static str| text.split([':', '(', '<', ' ']).next().unwrap();
        let counters: Vec<_> = PROPERTIES.iter().flat_map(|property| property.expected).collect();
        let mut methods = 0;
        for port in TRAITS.split("\npub trait ").skip(1) {
            for signature in port.split("\n}").next().unwrap().split("\n    fn ").skip(1) {
                let method = format!("{}::{}", name(port), name(signature));
                let is_io = signature.split(';').next().unwrap().contains("io::Result");
                for class in if is_io { &[" with Io", " with Denied"][..] } else { &[""] } {
                    let pair = format!("{method} fails{class}");
                    let is_expected = counters.iter().any(|counter| counter.ends_with(&pair));
                    assert_ne!(is_expected, INFALLIBLE.contains(&&*method), "{pair}");
                }
                methods += 1;
            }
        }
        assert!(methods > super::ERRORS.len());
    }
}
