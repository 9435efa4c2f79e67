//! The sampling CPU and heap profilers behind `--enable-pprof`.
mod allocator;
pub(crate) mod cpu;
pub(crate) mod encode;
pub(crate) mod heap;

pub use allocator::SamplingAllocator;
pub use heap::start;

use std::collections::BTreeMap;

/// Return addresses, innermost first.
pub(crate) type Stack = Vec<usize>;
/// The sampled values of each call stack, one per sample type.
pub(crate) type Samples = BTreeMap<Stack, Vec<i64>>;

pub(crate) const PATH_PREFIX: &str = "/debug/pprof/";

/// Whether `api::pprof` serves `path`. Always false before [`start`].
pub fn serves_path(path: &str) -> bool {
    heap::is_enabled() && path.starts_with(PATH_PREFIX)
}

/// Whether profiling is enabled and `path` is `/debug/pprof`, without the trailing slash.
pub fn is_subtree_root(path: &str) -> bool {
    heap::is_enabled() && PATH_PREFIX.strip_suffix('/') == Some(path)
}
