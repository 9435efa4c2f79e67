//! The names of version 0.1.0, for programs written against it. The product does not use them.
pub use crate::{PolledNode as Seat, start_polled as seat, start_polled_with as seat_with};
