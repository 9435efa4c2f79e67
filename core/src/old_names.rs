//! The names of version 0.1.0, for programs written against it. The product does not use them.
pub use crate::{
    error as refusal, error::ClientError as Refusal, seeded_bug as plant, seeded_bug::SeededBug as Plant,
    seeded_bug::SeededBugs as Plants, view::RaftStatus as Standing, view::StateUpdate as Edition,
};
