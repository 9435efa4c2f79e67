//! Generates IDs that are unique across members and restarts.
use crate::{MemberId, Rng};

/// Generates IDs in etcd's request ID format: the low 16 bits of the member ID, followed by a 48-bit counter with a
/// random start.
#[derive(Clone, Debug)]
pub struct IdGenerator {
    member_prefix: u64,
    next: u64,
}

// Not in `Limits`: part of a format, or a unit.
const COUNTER_MASK: u64 = (1 << 48) - 1;

impl IdGenerator {
    pub fn new(me: MemberId, rng: &mut Rng) -> IdGenerator {
        // The counter's lowest byte starts at zero, as in etcd.
        IdGenerator { member_prefix: me.0 << 48, next: rng.u64() & COUNTER_MASK & !0xff }
    }

    pub fn next(&mut self) -> u64 {
        loop {
            self.next = (self.next + 1) & COUNTER_MASK;
            let id = self.member_prefix | self.next;
            // Not simulated: an ID of 0, which needs both the member's prefix and the counter to be 0.
            if id != 0 {
                return id;
            }
        }
    }
}

crate::saved::saved!(struct IdGenerator { member_prefix, next });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_contain_their_member_and_count_up() {
        let mut ids = IdGenerator::new(MemberId(0xabcd_1234), &mut Rng::from_seed(7));
        let first = ids.next();
        assert_eq!(first >> 48, 0x1234);
        assert_eq!(first & 0xff, 1);
        assert_eq!(ids.next(), first + 1);
        ids.next = COUNTER_MASK;
        assert_eq!(ids.next(), 0x1234 << 48, "the count stays below the member's bits");
    }

    #[test]
    fn no_id_is_zero() {
        let mut ids = IdGenerator { member_prefix: 0, next: COUNTER_MASK };
        assert_eq!(ids.next(), 1);
    }
}
