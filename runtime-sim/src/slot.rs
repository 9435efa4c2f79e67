//! Names a member's machine.

/// The index of a machine, from 0. Printed names count from 1: slot 0 is m1.
pub type Slot = usize;
