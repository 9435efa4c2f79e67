//! Seeded bugs: defects compiled in on purpose, to prove that random seeds find them.
pub mod hunt;
pub mod impossible;
pub mod page;
