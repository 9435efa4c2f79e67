//! Each mistake, the same application without it, and correct applications that resemble it.

mod invariants;
mod leases;
mod locks;
mod scene;
mod updates;
mod watches;
mod writes;
