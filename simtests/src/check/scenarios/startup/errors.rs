//! The errors that each method of the file system returns, with a counter for each pair.
use detcd_runtime_sim::{
    Rng,
    file_system::{CallError, Errno},
};

macro_rules! errors {
    ($($method:literal: $($errno:ident)+,)+) => {
        const ERRORS: &[(&str, &[(Errno, &str)])] =
            &[$(($method, &[$((Errno::$errno, errors!($method $errno))),+])),+];

        /// The counters of the scenario `start-up`.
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

/// An error at a random call of each method in `calls`: its counter, and whether a start must report it.
pub fn in_each_method(calls: &[&str], rng: &mut Rng) -> Vec<(&'static str, CallError, bool)> {
    let draw = |&(method, errors): &(&'static str, &[(Errno, &'static str)])| {
        let places: Vec<usize> = (0..calls.len()).filter(|at| calls[*at] == method).collect();
        places.first()?;
        let (after, (errno, counter)) = (rng.index(places.len()), *rng.pick(errors));
        let is_vital = match method {
            // These have fallbacks.
            "FileSystem::exchange" | "FileSystem::open" => false,
            // The parent of a directory that already exists is fsynced only as a precaution.
            "FileSystem::sync_dir" => !calls[..places[after]].ends_with(&["FileSystem::stat"]),
            _ => errors.iter().any(|(errno, _)| *errno == Errno::NoSpace),
        };
        Some((counter, CallError { method, after, errno }, is_vital))
    };
    ERRORS.iter().filter_map(draw).collect()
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
    use super::super::SCENARIOS;

    const TRAITS: &str = include_str!("../../../../../driver/src/startup/traits.rs");
    const INFALLIBLE: [&str; 3] = ["Host::wall_ms", "Host::format_time", "Host::sleep"];

    #[test]
    fn every_method_of_every_port_is_expected_to_fail() {
        let name = |text: &'static str| text.split([':', '(', '<', ' ']).next().unwrap();
        let counters: Vec<_> = SCENARIOS.iter().flat_map(|scenario| scenario.expected).collect();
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
