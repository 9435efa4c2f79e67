//! Lease renewals in flight together.
use detcd_core::Limits;

pub struct Renewals;

impl Renewals {
    pub fn new(_limits: &Limits) -> Renewals {
        Renewals
    }
}
