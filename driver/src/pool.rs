//! The worker pool: heavy work of requests, off the serving threads.
use detcd_core::Limits;

pub struct Pool;

impl Pool {
    pub fn new(_limits: &Limits) -> Pool {
        Pool
    }
}
