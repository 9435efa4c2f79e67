//! Leases of a replica: expiry, renewal, and a change of the leader.
use crate::one_member::OneMember;
use detcd_core::{ClientError, Config, Input, MemberId, Reply, SeededBugs, Span, Ticket};
use detcd_proto::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest};
use detcd_proto::raftpb::{Entry, Message, MessageType};

impl OneMember {
    fn boot() -> OneMember {
        OneMember::boot_with(1, SeededBugs::NONE)
    }

    /// Holds WAL writes in flight until the test calls `finish_writes`.
    fn slow_disk(&mut self) {
        self.waits = Some(Vec::new());
    }

    fn finish_writes(&mut self) {
        let inputs = self.waits.take().into_iter().flatten().map(|upto| Input::Persisted { upto }).collect();
        self.turn(inputs);
    }

    fn renew(&mut self, lease: i64) {
        self.turn(vec![Input::KeepAlive { ticket: Ticket(4), lease }]);
    }

    /// The TTLs in the keep-alive responses so far.
    fn renewed(&self) -> Vec<i64> {
        let ttl = |reply: &Reply| match reply {
            Reply::KeepAlive(response) => Some(response.ttl),
            _ => None,
        };
        self.replies.iter().filter_map(ttl).collect()
    }

    fn ask_for(&mut self, id: i64, ttl: i64) {
        let lease_grant = Some(LeaseGrantRequest { id, ttl });
        let request = Box::new(InternalRaftRequest { lease_grant, ..Default::default() });
        self.turn(vec![Input::Propose { ticket: Ticket(1), request }]);
    }

    fn grant(&mut self, id: i64, ttl: i64) {
        self.ask_for(id, ttl);
        assert!(matches!(self.replies.pop(), Some(Reply::LeaseGrant(_))));
    }

    fn leases(&mut self) -> Vec<i64> {
        self.turn(vec![Input::Leases { ticket: Ticket(3) }]);
        match self.replies.pop() {
            Some(Reply::Leases(ends)) => ends.by_expiry(),
            other => panic!("{other:?}"),
        }
    }

    fn ttl(&mut self, lease: i64) -> i64 {
        self.turn(vec![Input::TimeToLive { ticket: Ticket(2), lease, keys: false }]);
        match self.replies.pop() {
            Some(Reply::TimeToLive(response)) => response.ttl,
            other => panic!("{other:?}"),
        }
    }
}

/// A rejected membership change leaves an empty entry, which must not be mistaken for the no-op entry of a new leader.
#[test]
fn an_empty_entry_in_the_middle_of_a_term_renews_no_lease() {
    let mut one = OneMember::boot();
    one.grant(5, 10);
    one.now = one.now + Span::secs(7);
    assert_eq!(one.ttl(5), 3);
    let message = Box::new(Message {
        r#type: MessageType::MsgProp as i32,
        from: 2,
        to: 1,
        entries: vec![Entry::default()],
        ..Message::default()
    });
    one.turn(vec![Input::Receive { from: MemberId(2), message }]);
    assert_eq!(one.ttl(5), 3);
}

#[test]
fn leases_are_listed_in_the_order_of_their_expiry() {
    let mut one = OneMember::boot();
    for (id, ttl) in [(1, 30), (2, 10), (3, 20)] {
        one.grant(id, ttl);
    }
    assert_eq!(one.leases(), [2, 3, 1]);
    one.now = one.now + Span::secs(5);
    one.turn(vec![Input::KeepAlive { ticket: Ticket(2), lease: 3 }]);
    one.now = one.now + Span::secs(6);
    one.turn(Vec::new());
    assert_eq!(one.leases(), [3, 1], "what has run out is gone");
}

fn after_a_restart(bugs: SeededBugs) -> Vec<i64> {
    let mut one = OneMember::boot_with(1, bugs);
    for (id, ttl) in [(i64::MIN, 10), (-5, 20), (5, 30), (i64::MAX, 40)] {
        one.grant(id, ttl);
    }
    one.boot_again().leases()
}

#[test]
fn leases_with_negative_ids_survive_a_restart() {
    assert_eq!(after_a_restart(SeededBugs::NONE), [i64::MIN, -5, 5, i64::MAX]);
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn lease_id_order_loses_negative_ids() {
    assert_eq!(after_a_restart(SeededBugs::only(detcd_core::SeededBug::LeaseIdOrder)), [5, i64::MAX]);
}

/// Deposes a leader and lets a lease that it granted expire. Returns the lease IDs that it asks the new leader to
/// revoke.
fn deposed(bugs: SeededBugs) -> Vec<i64> {
    let mut one = OneMember::boot_with(3, bugs);
    one.grant(5, 10);
    let heartbeat = || {
        let kind = MessageType::MsgHeartbeat as i32;
        let message = Message { r#type: kind, from: 3, to: 1, term: 9, ..Message::default() };
        Input::Receive { from: MemberId(3), message: Box::new(message) }
    };
    for _ in 0..30 {
        one.turn(vec![heartbeat()]);
        one.now = one.now + Span::millis(500);
    }
    one.forwarded.iter().filter_map(|request| request.lease_revoke.as_ref()).map(|revoke| revoke.id).collect()
}

#[test]
fn a_deposed_leader_revokes_no_lease() {
    assert_eq!(deposed(SeededBugs::NONE), [0; 0]);
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn old_leader_revokes_by_way_of_the_new_one() {
    assert_eq!(deposed(SeededBugs::only(detcd_core::SeededBug::OldLeaderRevokes)), [5]);
}

/// Sends a keep-alive while the revocation of the expired lease is being written to the WAL.
fn renewed_too_late(bugs: SeededBugs) -> OneMember {
    let mut one = OneMember::boot_with(1, bugs);
    one.grant(5, 10);
    one.slow_disk();
    one.now = one.now + Span::secs(11);
    one.turn(Vec::new());
    one.renew(5);
    one
}

#[test]
fn a_renewal_of_an_expired_lease_waits_for_its_revocation() {
    let mut one = renewed_too_late(SeededBugs::NONE);
    assert_eq!(one.renewed(), [0; 0]);
    one.finish_writes();
    assert_eq!(one.renewed(), [0]);
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn keepalive_lies_renews_a_lease_that_is_being_revoked() {
    let mut one = renewed_too_late(SeededBugs::only(detcd_core::SeededBug::KeepaliveLies));
    assert_eq!(one.renewed(), [10]);
    one.finish_writes();
    assert_eq!(one.leases(), [0; 0]);
}

/// Sends a keep-alive while the lease's grant is being written to the WAL.
fn renewed_too_early(bugs: SeededBugs) -> OneMember {
    let mut one = OneMember::boot_with(1, bugs);
    one.slow_disk();
    one.ask_for(5, 10);
    one.renew(5);
    one
}

#[test]
fn a_renewal_before_the_grant_is_applied_finds_no_lease() {
    let mut one = renewed_too_early(SeededBugs::NONE);
    assert_eq!(one.renewed(), [0]);
    one.finish_writes();
    assert_eq!(one.ttl(5), 10);
}

#[cfg(feature = "seeded-bugs")]
#[test]
#[should_panic(expected = "counted and not granted")]
fn grant_keepalive_race_brings_the_leader_down() {
    renewed_too_early(SeededBugs::only(detcd_core::SeededBug::GrantKeepaliveRace));
}

/// Over quota, the client gets an error but the lease is still created, so it must expire.
#[test]
fn a_lease_that_was_granted_without_space_expires_too() {
    let config = Config { quota_backend_bytes: 1, ..OneMember::boot().config };
    let mut one = OneMember::start(config, Vec::new());
    one.ask_for(5, 10);
    assert_eq!(one.errors, [ClientError::NoSpace]);
    assert_eq!(one.leases(), [5]);
    one.now = one.now + Span::secs(11);
    one.turn(Vec::new());
    assert_eq!(one.leases(), [0; 0]);
    assert!(one.notes.iter().any(|note| note == "lease expired id=5"));
}

/// The remaining TTL of a 1000 s lease when the leader restarts after 700 s.
fn left_to_the_next(bugs: SeededBugs) -> i64 {
    let mut one = OneMember::boot_with(1, bugs);
    one.grant(5, 1000);
    for _ in 0..7 {
        one.now = one.now + Span::secs(100);
        one.turn(Vec::new());
    }
    one.boot_again().ttl(5)
}

#[test]
fn a_new_leader_counts_down_from_the_last_checkpoint() {
    let left = left_to_the_next(SeededBugs::NONE);
    assert!((390..=401).contains(&left), "{left}: noted after 600 s, and an election on top");
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn ttl_reset_on_leader_change_restores_the_whole_time() {
    assert!(left_to_the_next(SeededBugs::only(detcd_core::SeededBug::TtlResetOnLeaderChange)) > 990);
}

/// A renewal must first clear the lease's checkpointed TTL, or the next leader would revoke the lease too early.
#[test]
fn a_renewal_is_answered_once_the_checkpoint_is_cleared() {
    let mut one = OneMember::boot();
    one.grant(5, 1000);
    one.now = one.now + Span::secs(300);
    one.turn(Vec::new());
    one.slow_disk();
    one.renew(5);
    assert_eq!(one.renewed(), [0; 0]);
    one.finish_writes();
    // The renewal needs another turn to confirm the leadership again.
    one.turn(Vec::new());
    assert_eq!(one.renewed(), [1000]);
    one.renew(5);
    assert_eq!(one.renewed(), [1000, 1000], "once is enough");
    assert!(one.boot_again().ttl(5) > 990);
}

/// Sends a keep-alive while a checkpoint of the lease's remaining TTL is being written to the WAL.
fn renewed_during_a_checkpoint(bugs: SeededBugs) -> OneMember {
    let mut one = OneMember::boot_with(1, bugs);
    one.grant(5, 1000);
    one.slow_disk();
    one.now = one.now + Span::secs(300);
    one.turn(Vec::new());
    one.renew(5);
    one
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn renewal_overtakes_lease_checkpoint_leaves_the_next_leader_too_little() {
    let mut one =
        renewed_during_a_checkpoint(SeededBugs::only(detcd_core::SeededBug::RenewalOvertakesLeaseCheckpoint));
    assert_eq!(one.renewed(), [1000]);
    one.finish_writes();
    assert!(one.boot_again().ttl(5) < 710);
}

#[test]
fn a_renewal_waits_for_a_checkpoint_that_was_proposed() {
    let mut one = renewed_during_a_checkpoint(SeededBugs::NONE);
    assert_eq!(one.renewed(), [0; 0]);
    one.finish_writes();
    // The renewal needs another turn to confirm the leadership again.
    one.turn(Vec::new());
    assert_eq!(one.renewed(), [1000]);
    assert!(one.boot_again().ttl(5) > 990);
}
