//! The sampling CPU and heap profilers behind `--enable-pprof`.
pub(crate) mod cpu;
pub(crate) mod encode;
pub(crate) mod heap;
mod probe;

pub use heap::start;
pub use probe::Sampled;

use std::collections::BTreeMap;

/// Return addresses, innermost first.
pub(crate) type Stack = Vec<usize>;
/// The sampled values of each call stack, one per sample type.
pub(crate) type Samples = BTreeMap<Stack, Vec<i64>>;

pub(crate) const ROOT: &str = "/debug/pprof/";

/// Whether `api::pprof` serves `path`. Always false before [`start`].
pub fn serves(path: &str) -> bool {
    heap::is_on() && path.starts_with(ROOT)
}

/// Whether profiling is enabled and `path` is `/debug/pprof`, without the trailing slash.
pub fn is_subtree(path: &str) -> bool {
    heap::is_on() && ROOT.strip_suffix('/') == Some(path)
}
