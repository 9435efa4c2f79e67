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
    /// A member is about to send its response to a call. The response may still be lost.
    Answering(&'a Answer<'a>),
    /// A client has the response to a call, or has given up. `clocks` are those of the members at `sent_ns`.
    Ended { call: &'a Call, sent_ns: u64, clocks: &'a [Moment], outcome: &'a Outcome },
    /// A member has answered that a lease is gone, although its client has renewed it four times per TTL.
    LeaseLost { member: Slot, lease: i64 },
    /// A client is about to ask for a leadership transfer.
    TransferringLeadership,
    /// A member has returned its status, in this life.
    Status { member: Slot, life: u64, status: &'a StatusResponse },
    /// A member has returned a lease's remaining TTL.
    TimeToLive { lease: i64, sent_ns: u64, response: &'a LeaseTimeToLiveResponse },
    /// The leader of `term` has returned the remaining TTL, in whole seconds, of a lease that is never renewed. The
    /// call lay between the two given readings of the leader's clock.
    Countdown { member: Slot, term: u64, lease: i64, ttl: i64, between: (Moment, Moment) },
    /// All clocks have just skipped this time, without any call.
    Idled(Span),
    /// A Lock or Campaign call was refused, but a later read has found its key.
    RefusedKeyFound { member: Slot, key: &'a [u8], error: &'a ClientError },
    /// The Lock or Election service has granted a turn to a lock client.
    TurnGranted(&'a Granted),
    /// The Election service has named the leader to a client that only observes.
    LeaderNamed(&'a Granted),
    /// A member has accepted a login.
    LoggedIn { user: &'a str, is_right_password: bool },
    /// A change of users or roles has reached a member whose applied index is `applied`.
    ChangeArrived { command: &'a Command, applied: u64 },
    /// A member is about to send its response to a login, a change of users or roles, or a probe.
    AuthAnswering(&'a AuthAnswer<'a>),
    /// A watcher has taken a reply from a member's stream with `watches` watches. `waiting` more replies are in it.
    StreamRead { watcher: usize, watches: usize, waiting: usize },
    /// A reply has arrived for a watch.
    WatchReply(&'a WatchResponse),
    /// A watcher abandons its stream, because a reply is inconsistent with the earlier replies.
    WatchBroken { watcher: usize, why: &'a str },
    /// A member whose applied index was `applied` has sent a snapshot. `file` ends with its checksum.
    SnapshotSaved { member: Slot, applied: u64, file: &'a [u8] },
    /// The operator is about to ask for a membership change.
    ChangeAsked(&'a Change),
    /// The operator has the response to a membership change.
    ChangeAnswered { change: &'a Change, error: Option<&'a ClientError> },
    /// A member has acknowledged a membership change to the operator.
    MembershipChanged(Acknowledged),
    /// The operator has added one peer URL several times concurrently, and these additions were acknowledged.
    AddedAtOnce { url: &'a str, added: &'a [Acknowledged] },
    /// The promotion of a learner was acknowledged, before the operator started it.
    PromotedBeforeStart(MemberId),
    /// The operator has concurrently promoted several learners that it never starts, and these promotions were
    /// acknowledged.
    PromotedAtOnce(&'a [Acknowledged]),
}

/// A member's response to a call.
pub struct Answer<'a> {
    pub member: Slot,
    pub life: u64,
    pub call: &'a Call,
    /// When the call reached the member.
    pub arrived_ns: u64,
    pub outcome: &'a Outcome,
    /// The member's state at the response.
    pub state: &'a StateUpdate,
    /// The call was a write that succeeded, and the member has led since it arrived.
    pub led_write: bool,
    /// The caller and the member's state when the call arrived, unless the caller is root.
    pub user: Option<(&'a User, &'a StateUpdate)>,
}

/// A member's response to a call that the history does not record.
pub struct AuthAnswer<'a> {
    pub member: Slot,
    /// The caller, unless it is root.
    pub user: Option<&'a User>,
    pub call: &'a AuthCall,
    pub arrived_ns: u64,
    /// The member's applied index at the arrival and at the response.
    pub applied: (u64, u64),
    pub result: &'a AuthResult,
}

/// The name of a broken rule, and how it was broken.
pub type Finding = (&'static str, String);

pub trait ClientObserver: Send + Sync {
    /// Processes an event, and returns the violation that it reveals, if any.
    fn observe(&self, event: ClientEvent<'_>, cluster: &Cluster) -> Option<Finding>;
}

/// The observers of a client, in the order in which they see each event.
#[derive(Clone)]
pub struct ClientObservers(pub Arc<[Box<dyn ClientObserver>]>);

impl ClientObservers {
    pub fn report(&self, event: ClientEvent<'_>, cluster: &Cluster) {
        // Some events are reported from a member's task, and the checkers' work must not be charged to that member.
        let observe = |at: usize| meter::unmetered(|| self.0[at].observe(event, cluster));
        for (rule, text) in (0..self.0.len()).filter_map(observe) {
            cluster.handle().enter(|world| world.report_violation(rule, text));
        }
    }
}
