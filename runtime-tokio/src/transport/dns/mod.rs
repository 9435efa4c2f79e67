//! Name lookups with the rules of Go's own resolver, which etcd's releases use.
//!
//! The C library's resolver blocks a thread for each lookup, and musl's differs from Go's in the search list. Here all
//! lookups are tasks on one thread, and nothing is cached that a name server could have changed since the last dial.
mod exchange;
mod hosts;
mod order;
mod resolv_conf;
mod resolver;
#[cfg(test)]
mod tests;

pub use order::SrvRecord;
pub use resolv_conf::ResolvConf;
pub use resolver::{LookupSources, Resolver};
