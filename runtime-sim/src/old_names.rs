//! The names of version 0.1.0, for programs written against it. The product does not use them.
pub use crate::{
    chance::Rng as Dice,
    choices::{self as tape, RecordedChoices as Tape},
    oneshot::{Receiver as Asked, Sender as Answer, oneshot as answer},
    world::{Violation as Trouble, WorldHandle as Stage},
};
