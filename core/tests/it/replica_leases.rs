//! Leases of a replica: expiry, renewal, and a change of the leader.
use crate::one_member::ReplicaHarness;
use detcd_core::{ClientError, Config, Input, MemberId, Reply, SeededBugs, Span, Ticket};
use detcd_proto::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest};
use detcd_proto::raftpb::{Entry, Message, MessageType};

impl ReplicaHarness {
    fn boot() -> ReplicaHarness {
        ReplicaHarness::boot_with(1, SeededBugs::NONE)
    }

    /// Holds WAL writes in flight until the test calls `finish_writes`.
    fn hold_writes(&mut self) {
        self.held_writes = Some(Vec::new());
    }

    fn finish_writes(&mut self) {
        let inputs =
            self.held_writes.take().into_iter().flatten().map(|upto| Input::Persisted { upto }).collect();
        self.turn(inputs);
    }

    fn renew(&mut self, lease: i64) {
        self.turn(vec![Input::KeepAlive { ticket: Ticket(4), lease }]);
    }

    /// The TTLs in the keep-alive responses so far.
    fn renewal_ttls(&self) -> Vec<i64> {
        let ttl = |reply: &Reply| match reply {
            Reply::KeepAlive(response) => Some(response.ttl),
            _ => None,
        };
        self.replies.iter().filter_map(ttl).collect()
    }

    fn propose_grant(&mut self, id: i64, ttl: i64) {
        let lease_grant = Some(LeaseGrantRequest { id, ttl });
        let request = Box::new(InternalRaftRequest { lease_grant, ..Default::default() });
        self.turn(vec![Input::Propose { ticket: Ticket(1), request }]);
    }

    fn grant(&mut self, id: i64, ttl: i64) {
        self.propose_grant(id, ttl);
        assert!(matches!(self.replies.pop(), Some(Reply::LeaseGrant(_))));
    }

    fn leases(&mut self) -> Vec<i64> {
        self.turn(vec![Input::Leases { ticket: Ticket(3) }]);
        match self.replies.pop() {
            Some(Reply::Leases(deadlines)) => deadlines.ids_by_expiry(),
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
    let mut node = ReplicaHarness::boot();
    node.grant(5, 10);
    node.now = node.now + Span::secs(7);
    assert_eq!(node.ttl(5), 3);
    let message = Box::new(Message {
        r#type: MessageType::MsgProp as i32,
        from: 2,
        to: 1,
        entries: vec![Entry::default()],
        ..Message::default()
    });
    node.turn(vec![Input::Receive { from: MemberId(2), message }]);
    assert_eq!(node.ttl(5), 3);
}

#[test]
fn leases_are_listed_in_the_order_of_their_expiry() {
    let mut node = ReplicaHarness::boot();
    for (id, ttl) in [(1, 30), (2, 10), (3, 20)] {
        node.grant(id, ttl);
    }
    assert_eq!(node.leases(), [2, 3, 1]);
    node.now = node.now + Span::secs(5);
    node.turn(vec![Input::KeepAlive { ticket: Ticket(2), lease: 3 }]);
    node.now = node.now + Span::secs(6);
    node.turn(Vec::new());
    assert_eq!(node.leases(), [3, 1], "what has run out is gone");
}

fn leases_after_restart(bugs: SeededBugs) -> Vec<i64> {
    let mut node = ReplicaHarness::boot_with(1, bugs);
    for (id, ttl) in [(i64::MIN, 10), (-5, 20), (5, 30), (i64::MAX, 40)] {
        node.grant(id, ttl);
    }
    node.restart().leases()
}

#[test]
fn leases_with_negative_ids_survive_a_restart() {
    assert_eq!(leases_after_restart(SeededBugs::NONE), [i64::MIN, -5, 5, i64::MAX]);
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn seeded_bug_loses_negative_lease_ids() {
    assert_eq!(leases_after_restart(SeededBugs::only(detcd_core::SeededBug::LeaseIdOrder)), [5, i64::MAX]);
}

/// Deposes a leader and lets a lease that it granted expire. Returns the lease IDs that it asks the new leader to
/// revoke.
fn revocations_by_deposed_leader(bugs: SeededBugs) -> Vec<i64> {
    let mut node = ReplicaHarness::boot_with(3, bugs);
    node.grant(5, 10);
    let heartbeat = || {
        let kind = MessageType::MsgHeartbeat as i32;
        let message = Message { r#type: kind, from: 3, to: 1, term: 9, ..Message::default() };
        Input::Receive { from: MemberId(3), message: Box::new(message) }
    };
    for _ in 0..30 {
        node.turn(vec![heartbeat()]);
        node.now = node.now + Span::millis(500);
    }
    node.forwarded_proposals
        .iter()
        .filter_map(|request| request.lease_revoke.as_ref())
        .map(|revoke| revoke.id)
        .collect()
}

#[test]
fn a_deposed_leader_revokes_no_lease() {
    assert_eq!(revocations_by_deposed_leader(SeededBugs::NONE), [0; 0]);
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn seeded_bug_lets_a_deposed_leader_revoke_a_lease() {
    assert_eq!(revocations_by_deposed_leader(SeededBugs::only(detcd_core::SeededBug::OldLeaderRevokes)), [5]);
}

/// Sends a keep-alive while the revocation of the expired lease is being written to the WAL.
fn renew_during_revocation(bugs: SeededBugs) -> ReplicaHarness {
    let mut node = ReplicaHarness::boot_with(1, bugs);
    node.grant(5, 10);
    node.hold_writes();
    node.now = node.now + Span::secs(11);
    node.turn(Vec::new());
    node.renew(5);
    node
}

#[test]
fn a_renewal_of_an_expired_lease_waits_for_its_revocation() {
    let mut node = renew_during_revocation(SeededBugs::NONE);
    assert_eq!(node.renewal_ttls(), [0; 0]);
    node.finish_writes();
    assert_eq!(node.renewal_ttls(), [0]);
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn seeded_bug_renews_a_lease_that_is_being_revoked() {
    let mut node = renew_during_revocation(SeededBugs::only(detcd_core::SeededBug::KeepaliveLies));
    assert_eq!(node.renewal_ttls(), [10]);
    node.finish_writes();
    assert_eq!(node.leases(), [0; 0]);
}

/// Sends a keep-alive while the lease's grant is being written to the WAL.
fn renew_during_grant(bugs: SeededBugs) -> ReplicaHarness {
    let mut node = ReplicaHarness::boot_with(1, bugs);
    node.hold_writes();
    node.propose_grant(5, 10);
    node.renew(5);
    node
}

#[test]
fn a_renewal_before_the_grant_is_applied_finds_no_lease() {
    let mut node = renew_during_grant(SeededBugs::NONE);
    assert_eq!(node.renewal_ttls(), [0]);
    node.finish_writes();
    assert_eq!(node.ttl(5), 10);
}

#[cfg(feature = "seeded-bugs")]
#[test]
#[should_panic(expected = "counted and not granted")]
fn seeded_bug_panics_on_a_renewal_during_the_grant() {
    renew_during_grant(SeededBugs::only(detcd_core::SeededBug::GrantKeepaliveRace));
}

/// Over quota, the client gets an error but the lease is still created, so it must expire.
#[test]
fn a_lease_granted_over_quota_still_expires() {
    let config = Config { quota_backend_bytes: 1, ..ReplicaHarness::boot().config };
    let mut node = ReplicaHarness::start(config, Vec::new());
    node.propose_grant(5, 10);
    assert_eq!(node.errors, [ClientError::NoSpace]);
    assert_eq!(node.leases(), [5]);
    node.now = node.now + Span::secs(11);
    node.turn(Vec::new());
    assert_eq!(node.leases(), [0; 0]);
    assert!(node.notes.iter().any(|note| note == "lease expired id=5"));
}

/// The remaining TTL of a 1000 s lease when the leader restarts after 700 s.
fn ttl_after_leader_restart(bugs: SeededBugs) -> i64 {
    let mut node = ReplicaHarness::boot_with(1, bugs);
    node.grant(5, 1000);
    for _ in 0..7 {
        node.now = node.now + Span::secs(100);
        node.turn(Vec::new());
    }
    node.restart().ttl(5)
}

#[test]
fn a_new_leader_counts_down_from_the_last_checkpoint() {
    let remaining_ttl = ttl_after_leader_restart(SeededBugs::NONE);
    assert!(
        (390..=401).contains(&remaining_ttl),
        "{remaining_ttl}: noted after 600 s, and an election on top"
    );
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn seeded_bug_resets_the_ttl_on_a_leader_change() {
    assert!(ttl_after_leader_restart(SeededBugs::only(detcd_core::SeededBug::TtlResetOnLeaderChange)) > 990);
}

/// A renewal must first clear the lease's checkpointed TTL, or the next leader would revoke the lease too early.
#[test]
fn a_renewal_waits_until_the_lease_checkpoint_is_cleared() {
    let mut node = ReplicaHarness::boot();
    node.grant(5, 1000);
    node.now = node.now + Span::secs(300);
    node.turn(Vec::new());
    node.hold_writes();
    node.renew(5);
    assert_eq!(node.renewal_ttls(), [0; 0]);
    node.finish_writes();
    // The renewal needs another turn to confirm the leadership again.
    node.turn(Vec::new());
    assert_eq!(node.renewal_ttls(), [1000]);
    node.renew(5);
    assert_eq!(node.renewal_ttls(), [1000, 1000], "once is enough");
    assert!(node.restart().ttl(5) > 990);
}

/// Sends a keep-alive while a checkpoint of the lease's remaining TTL is being written to the WAL.
fn renew_during_lease_checkpoint(bugs: SeededBugs) -> ReplicaHarness {
    let mut node = ReplicaHarness::boot_with(1, bugs);
    node.grant(5, 1000);
    node.hold_writes();
    node.now = node.now + Span::secs(300);
    node.turn(Vec::new());
    node.renew(5);
    node
}

#[cfg(feature = "seeded-bugs")]
#[test]
fn seeded_bug_lets_a_renewal_overtake_a_lease_checkpoint() {
    let mut node = renew_during_lease_checkpoint(SeededBugs::only(
        detcd_core::SeededBug::RenewalOvertakesLeaseCheckpoint,
    ));
    assert_eq!(node.renewal_ttls(), [1000]);
    node.finish_writes();
    assert!(node.restart().ttl(5) < 710);
}

#[test]
fn a_renewal_waits_for_a_checkpoint_that_was_proposed() {
    let mut node = renew_during_lease_checkpoint(SeededBugs::NONE);
    assert_eq!(node.renewal_ttls(), [0; 0]);
    node.finish_writes();
    // The renewal needs another turn to confirm the leadership again.
    node.turn(Vec::new());
    assert_eq!(node.renewal_ttls(), [1000]);
    assert!(node.restart().ttl(5) > 990);
}
