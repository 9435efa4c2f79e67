//! Events that clients report. A client checks nothing itself: checkers observe these events, as invariants observe
//! those of the world.
use super::auth_call::{AuthCall, AuthResult, Command, User};
use crate::world::{
    cluster::Cluster,
    membership_log::{Acknowledged, Change},
};
use detcd_core::{ClientError, MemberId, Moment, Span, StateUpdate, meter};
use detcd_jepsen_like::{
    check::lock::Granted,
    history::{Outcome, Request},
};
use detcd_proto::etcdserverpb::{LeaseTimeToLiveResponse, StatusResponse, WatchResponse};
use detcd_runtime_sim::Slot;
use std::sync::Arc;

/// A call of a member's API.
#[derive(Clone)]
pub enum Call {
    Request(Arc<Request>),
    /// Renews this lease.
    KeepAlive(i64),
}

#[derive(Clone, Copy)]
pub enum ClientEvent<'a> {
    /// A client is about to send a call.
    Sending(&'a Call),
    /// A member is about to send its answer to a call. The answer may still be lost.
    Answering(&'a Answer<'a>),
    /// A client has the answer to a call, or has given up. `clocks` are those of the members at `sent_ns`.
    Ended { call: &'a Call, sent_ns: u64, clocks: &'a [Moment], outcome: &'a Outcome },
    /// A member has answered that a lease is gone, although its client has renewed it four times per time to live.
    LeaseLost { member: Slot, lease: i64 },
    /// A client is about to ask for a leadership transfer.
    TransferringLeadership,
    /// A member has told its status, in this life.
    Status { member: Slot, life: u64, status: &'a StatusResponse },
    /// A member has told the remaining time of a lease.
    TimeToLive { lease: i64, sent_ns: u64, response: &'a LeaseTimeToLiveResponse },
    /// The leader of a term has told the whole seconds left of a lease that is never renewed, between these times of its clock.
    Countdown { member: Slot, term: u64, lease: i64, ttl: i64, between: (Moment, Moment) },
    /// All clocks have just skipped this time, without any call.
    Idled(Span),
    /// A service has refused a turn, and a later read has found the key of that call.
    RefusedKeyFound { member: Slot, key: &'a [u8], error: &'a ClientError },
    /// The Lock or Election service has granted a turn to a lock client.
    TurnGranted(&'a Granted),
    /// The Election service has named the leader to a client that only observes.
    LeaderNamed(&'a Granted),
    /// A member has accepted a login.
    LoggedIn { user: &'a str, is_right_password: bool },
    /// A change of users or roles has reached a member that has applied so many entries.
    ChangeArrived { command: &'a Command, applied: u64 },
    /// A member is about to send its answer to a login, a change of users or roles, or a probe.
    AuthAnswering(&'a AuthAnswer<'a>),
    /// A watcher has taken a reply from a member's stream with `watches` watches. `waiting` more replies are in it.
    StreamRead { watcher: usize, watches: usize, waiting: usize },
    /// A reply has arrived for a watch.
    WatchReply(&'a WatchResponse),
    /// A watcher leaves its stream, because a reply does not follow from those before it.
    WatchBroken { watcher: usize, why: &'a str },
    /// A member that had applied so many entries has sent a snapshot, which ends with its checksum.
    SnapshotSaved { member: Slot, applied: u64, file: &'a [u8] },
    /// The operator is about to ask for a membership change.
    ChangeAsked(&'a Change),
    /// The operator has the answer to a membership change.
    ChangeAnswered { change: &'a Change, error: Option<&'a ClientError> },
    /// A member has acknowledged a membership change to the operator.
    MembershipChanged(Acknowledged),
    /// The operator has added one peer URL several times at once, and these additions were acknowledged.
    AddedAtOnce { url: &'a str, added: &'a [Acknowledged] },
    /// The promotion of a learner was acknowledged, before the operator started it.
    PromotedBeforeStart(MemberId),
    /// The operator has promoted several learners at once that it never starts, and these promotions were acknowledged.
    PromotedAtOnce(&'a [Acknowledged]),
}

/// A member's answer to a call.
pub struct Answer<'a> {
    pub member: Slot,
    pub life: u64,
    pub call: &'a Call,
    /// When the call reached the member.
    pub arrived_ns: u64,
    pub outcome: &'a Outcome,
    /// The member's state at the answer.
    pub state: &'a StateUpdate,
    /// The call was a write that succeeded, and the member has led since it arrived.
    pub led_write: bool,
    /// The caller and the member's state when the call arrived, unless the caller is root.
    pub user: Option<(&'a User, &'a StateUpdate)>,
}

/// A member's answer to a call that the history does not record.
pub struct AuthAnswer<'a> {
    pub member: Slot,
    /// The caller, unless it is root.
    pub user: Option<&'a User>,
    pub call: &'a AuthCall,
    pub arrived_ns: u64,
    /// The member's applied index at the arrival and at the answer.
    pub applied: (u64, u64),
    pub result: &'a AuthResult,
}

/// The name of a broken rule, and how it was broken.
pub type Finding = (&'static str, String);

pub trait ClientObserver: Send + Sync {
    /// Takes note of an event. Returns the violation that it shows, if any.
    fn observe(&self, event: ClientEvent<'_>, cluster: &Cluster) -> Option<Finding>;
}

/// The observers of a client, in the order in which they see each event.
#[derive(Clone)]
pub struct ClientObservers(pub Arc<[Box<dyn ClientObserver>]>);

impl ClientObservers {
    pub fn report(&self, event: ClientEvent<'_>, cluster: &Cluster) {
        // Some events are reported in tasks of members, which must not pay for the checkers.
        let observe = |at: usize| meter::unmetered(|| self.0[at].observe(event, cluster));
        for (rule, text) in (0..self.0.len()).filter_map(observe) {
            cluster.handle().enter(|world| world.report_violation(rule, text));
        }
    }
}
