//! This crate is only its manifest. Cargo compiles a dependency again, and everything above it, for each set of features.
//! The server, the simulator and `jepsen-like` depend on this crate, which enables the union. `cargo xtask purity` names
//! the features that differ.
