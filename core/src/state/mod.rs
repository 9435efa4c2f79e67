//! The replicated state machine: a function of the applied entries, identical on every member.
//!
//! [`State::apply`] dispatches an entry to the keyspace (`command`), `leases`, `users`, `members` and `alarms`. Every
//! write passes the same checks in etcd's order: no CORRUPT alarm, no NOSPACE alarm if the write takes space, the
//! client's permission. A write that exceeds the quota is still applied; its client then gets an error, and the member
//! raises the alarm.
//!
//! `jobs` applies the entries that can take several turns. `v2` handles v2 requests from members up to etcd 3.5, and
//! `unknown` detects requests from newer etcd versions.
mod alarms;
mod bootstrap;
pub mod counters;
mod jobs;
mod leases;
pub mod member_json;
mod members;
mod peek;
mod unknown;
mod users;
mod v2;

pub use alarms::{AlarmChange, Alarms};
pub use bootstrap::bootstrap_entries;
pub use counters::ApplyCounters;
pub use jobs::ApplyBudget;
pub use members::{Members, shares_url};
pub use peek::revoked_lease;
pub use v2::published_attributes as v2_published;

use counters::CounterBaseline;
use jobs::PausedJob;
use peek::key_to_prefetch;
use unknown::RequestSupport;

use crate::{
    ClientError, Config, MemberId, Outcome, Reply, View,
    auth::{self, Principal, TokenChange, bcrypt::SaltSource},
    command,
    deferred::DeferredReads,
    lease, quota,
    store::{Change, Store, tree::PREFETCH_BATCH},
    version::{SERVER_VERSION, Version},
};
use alloc::{
    boxed::Box,
    format,
    string::{String, ToString},
    sync::Arc,
    vec::Vec,
};
use detcd_proto::{
    Message,
    etcdserverpb::{AlarmType, CompactionRequest, InternalRaftRequest, PutRequest, Request, ResponseHeader},
    membershippb::ClusterMemberAttrSetRequest,
    raftpb::{ConfChange, Entry, EntryType},
};

#[derive(Clone, Debug)]
pub struct State {
    pub store: Store,
    pub leases: lease::Table,
    pub auth: auth::Table,
    pub members: Members,
    pub alarms: Alarms,
    pub cluster_version: Option<Arc<String>>,
    pub downgrade: Option<Arc<String>>,
    /// Metrics counters. State updates share them through an `Arc`, because most updates leave them unchanged.
    pub tally: Arc<ApplyCounters>,
    quota_bytes: i64,
    lease_ttl_min: i64,
    /// A partly applied entry that ran out of budget and resumes in the next turn.
    paused: Option<Box<PausedJob>>,
}

/// The result of applying one log entry.
#[derive(Clone, Debug)]
pub struct ApplyResult {
    /// The id of the proposal; 0 if there is none.
    pub request_id: u64,
    /// The response for the client that proposed the entry. Only the revision is set in its header.
    pub outcome: Outcome,
    pub event: ApplyEvent,
}

/// The effect of an entry on other parts of the member.
#[derive(Clone, Debug, PartialEq)]
pub enum ApplyEvent {
    None,
    /// The empty entry that a new leader appends was applied.
    TermStarted,
    /// A membership change that Raft must apply too. A rejected change has `node_id` 0.
    MembershipChanged(ConfChange),
    /// This version cannot apply the entry, for this reason. Skipping it would lose acknowledged data, so the member
    /// must stop.
    Unsupported(String),
    MemberPublished(MemberId),
    ClusterVersion(Arc<String>),
    Alarm(AlarmChange),
    LeaseGranted(i64),
    LeaseRevoked(i64),
    /// A change that the member's auth token store must apply.
    TokensChanged(TokenChange),
    /// The remaining TTLs of these leases were stored.
    LeasesCheckpointed(Vec<i64>),
    /// The entry was applied but exceeded the quota. If it granted a lease, the lease exists despite the error.
    OverQuota {
        granted_lease: Option<i64>,
    },
    /// The compaction revision advanced to `bound`. If `physical`, the client waits until the compacted records are
    /// removed.
    Compacted {
        bound: i64,
        physical: bool,
    },
}

impl State {
    pub fn new(config: &Config) -> State {
        State {
            store: Store::new(config.bugs).with_limits_of(config),
            leases: lease::Table::with_bugs(config.bugs),
            auth: auth::Table::default(),
            members: Members::new(Arc::default(), Arc::default(), config.max_learners, config.bugs),
            alarms: Alarms::default(),
            cluster_version: None,
            downgrade: None,
            tally: Arc::default(),
            quota_bytes: config.quota_backend_bytes,
            lease_ttl_min: config.lease_ttl_secs_min(),
            paused: None,
        }
    }

    /// Rebuilds the state from a view, with the limits of this member's configuration.
    pub fn from_view(config: &Config, view: View) -> State {
        let View { keyspace, mut leases, auth, members, removed, alarms, cluster_version, downgrade } = view;
        leases.raise_ttls(config.lease_ttl_secs_min());
        State {
            store: Store::from_keyspace(keyspace, config.bugs).with_limits_of(config),
            leases,
            auth,
            members: Members::new(members, removed, config.max_learners, config.bugs),
            alarms: alarms.into(),
            cluster_version,
            downgrade,
            ..State::new(config)
        }
    }

    /// Sets the minimum lease TTL in seconds, as a restart with a different election timeout does.
    pub fn set_lease_ttl_min(&mut self, ttl_min: i64) {
        if ttl_min > self.lease_ttl_min {
            self.leases.raise_ttls(ttl_min);
        }
        self.lease_ttl_min = ttl_min;
    }

    pub fn tally_mut(&mut self) -> &mut ApplyCounters {
        Arc::make_mut(&mut self.tally)
    }

    /// An immutable view of the state after the last fully applied entry.
    pub fn view(&self) -> View {
        let (keyspace, leases) = self.fully_applied();
        View {
            keyspace: keyspace.clone(),
            leases: leases.clone(),
            auth: self.auth.clone(),
            members: self.members.to_arc(),
            removed: self.members.removed(),
            alarms: self.alarms.to_arc(),
            cluster_version: self.cluster_version.clone(),
            downgrade: self.downgrade.clone(),
        }
    }

    /// Applies one committed entry to completion, including its reads, and appends its watch events to `changes`.
    pub fn apply(&mut self, entry: &Entry, changes: &mut Vec<Change>) -> ApplyResult {
        let applied = self.apply_with_budget(entry, changes, &mut ApplyBudget::new(usize::MAX), &|_| true);
        let applied = applied.expect("the budget covers every key");
        ApplyResult { outcome: applied.outcome.map(Reply::complete), ..applied }
    }

    /// Applies one committed entry until the budget runs out. After `None`, call this again with the same entry.
    /// `is_awaited` returns whether the proposal with a given ID needs a response.
    pub fn apply_with_budget(
        &mut self,
        entry: &Entry,
        changes: &mut Vec<Change>,
        budget: &mut ApplyBudget,
        is_awaited: &dyn Fn(u64) -> bool,
    ) -> Option<ApplyResult> {
        if let Some(paused) = self.paused.take() {
            return self.resume_job(paused, changes, budget);
        }
        let data = entry.data.clone().unwrap_or_default();
        self.store.entry_bytes = data.len();
        Some(match EntryType::try_from(entry.r#type) {
            Ok(EntryType::EntryNormal) if data.is_empty() => {
                ApplyResult { request_id: 0, outcome: Ok(Reply::Done), event: ApplyEvent::TermStarted }
            }
            // Pass the request by reference: it has a field for every request type, so moving it is expensive.
            Ok(EntryType::EntryNormal) => match &mut InternalRaftRequest::decode(data.clone()) {
                Ok(InternalRaftRequest { v2: Some(request), .. }) => self.apply_v2(request),
                Ok(request) => match unknown::classify_request(&data) {
                    RequestSupport::Supported => {
                        self.apply_request(entry.index, request, changes, budget, is_awaited)?
                    }
                    RequestSupport::NoOp => {
                        ApplyResult { request_id: 0, outcome: Ok(Reply::Done), event: ApplyEvent::None }
                    }
                    RequestSupport::Unsupported(reason) => ApplyResult::unsupported(0, reason),
                },
                Err(_) => match Request::decode(data) {
                    Ok(request) => self.apply_v2(&request),
                    Err(_) => ApplyResult::unsupported(0, "it cannot be read"),
                },
            },
            Ok(EntryType::EntryConfChange) => match ConfChange::decode(data) {
                Ok(change) => self.apply_conf_change(entry.index, change),
                Err(_) => ApplyResult::unsupported(0, "it is a membership change that cannot be read"),
            },
            Ok(EntryType::EntryConfChangeV2) => {
                ApplyResult::unsupported(0, "it changes the members by way of a joint configuration")
            }
            Err(_) => ApplyResult::unsupported(0, "it is of an unknown type"),
        })
    }

    /// Prefetches the keys of the first few `entries` into the CPU cache. Call it just before applying them.
    pub(crate) fn prefetch_keys(&self, entries: &[Entry]) {
        let keys =
            entries.iter().take(PREFETCH_BATCH).filter_map(|entry| key_to_prefetch(entry.data.as_ref()?));
        self.store.keyspace().prefetch_keys(keys);
    }

    fn apply_conf_change(&mut self, index: u64, change: ConfChange) -> ApplyResult {
        let request_id = change.id;
        match self.members.apply_conf_change(index, &change) {
            Ok(()) => {
                let outcome = Ok(Reply::Members(self.members.to_arc()));
                ApplyResult { request_id, outcome, event: ApplyEvent::MembershipChanged(change) }
            }
            Err(ClientError::NotBuilt(reason)) => ApplyResult::unsupported(request_id, reason),
            Err(error) => {
                let rejected = ConfChange { node_id: 0, ..change };
                ApplyResult {
                    request_id,
                    outcome: Err(error),
                    event: ApplyEvent::MembershipChanged(rejected),
                }
            }
        }
    }

    fn apply_request(
        &mut self,
        index: u64,
        request: &mut InternalRaftRequest,
        changes: &mut Vec<Change>,
        budget: &mut ApplyBudget,
        is_awaited: &dyn Fn(u64) -> bool,
    ) -> Option<ApplyResult> {
        let id = request.header.as_ref().map_or(request.id, |header| header.id);
        let baseline = self.tally.begin_request(request);
        let principal = request.header.take().map_or_else(Principal::default, |header| Principal {
            name: header.username,
            revision: header.auth_revision,
        });
        let result = if let Some(put) = &request.put {
            if put.ignore_value {
                budget
                    .spend(self.store.keyspace().current(&put.key).map_or(0, command::txn::value_read_cost));
            }
            self.put(&principal, put, changes, DeferredReads::new(put.prev_kv && is_awaited(id)))
        } else {
            match self.admit_command(&principal, request) {
                Ok(Some(admitted)) => {
                    return self.begin_job(admitted, (id, baseline), changes, budget, is_awaited(id));
                }
                Ok(None) => self.dispatch(SaltSource { index, request: id }, &principal, request),
                Err(error) => Err(error.into()),
            }
        };
        Some(self.finish_request((id, baseline), result))
    }

    fn finish_request(
        &mut self,
        (request_id, baseline): (u64, CounterBaseline),
        result: RequestResult,
    ) -> ApplyResult {
        let (outcome, event) = match result {
            Ok((reply, event)) => (Ok(reply), event),
            Err((error, event)) => (Err(error), event),
        };
        // etcd counts a repeated compaction as a success.
        self.tally_mut().finish_request(&baseline, matches!(outcome, Ok(_) | Err(ClientError::Compacted)));
        ApplyResult { request_id, outcome, event }
    }

    /// Applies a request that changes no key.
    fn dispatch(
        &mut self,
        origin: SaltSource,
        principal: &Principal,
        request: &mut InternalRaftRequest,
    ) -> RequestResult {
        if let Some(compaction) = &request.compaction {
            self.compact(compaction)
        } else if let Some(grant) = request.lease_grant.take() {
            self.reject_if_corrupt()?;
            self.reject_if_no_space()?;
            let fits = self.fits_quota(quota::LEASE_GRANT_COST);
            let response = self.grant_lease(grant)?;
            let id = response.id;
            self.tally_mut().count_lease_grant(response.ttl);
            self.check_quota(fits, Reply::LeaseGrant(response), ApplyEvent::LeaseGranted(id))
        } else if let Some(checkpoint) = &request.lease_checkpoint {
            Ok((Reply::Done, ApplyEvent::LeasesCheckpointed(self.checkpoint_leases(checkpoint))))
        } else if let Some(alarm) = &request.alarm {
            let (mut response, change) =
                self.alarms.apply(alarm).ok_or(ClientError::NotBuilt("an alarm action of this number"))?;
            response.header = self.header();
            Ok((Reply::Alarm(response), change.map_or(ApplyEvent::None, ApplyEvent::Alarm)))
        } else if let Some(attributes) = request.cluster_member_attr_set.take() {
            self.publish_member(*attributes)
        } else if let Some(version) = request.cluster_version_set.take() {
            self.set_cluster_version(version.ver)
        } else if let Some(downgrade) = request.downgrade_info_set.take() {
            self.downgrade = downgrade.enabled.then(|| Arc::new(downgrade.ver));
            Ok((Reply::Done, ApplyEvent::None))
        } else if request.range.is_some() {
            // etcd 3.0 sent linearizable reads through the log.
            Ok((Reply::Done, ApplyEvent::None))
        } else {
            self.apply_auth(origin, principal, core::mem::take(request))
        }
    }

    fn put(
        &mut self,
        principal: &Principal,
        request: &PutRequest,
        changes: &mut Vec<Change>,
        reads: DeferredReads,
    ) -> RequestResult {
        self.reject_if_corrupt()?;
        self.reject_if_no_space()?;
        self.auth.permit_put(principal, &self.leases, request)?;
        let fits = self.fits_quota(quota::put_cost(request));
        let (reply, put_changes) =
            command::put::apply_deferring_reads(&mut self.store, &mut self.leases, request, reads)?;
        changes.extend(put_changes);
        self.tally_mut().count_put(request);
        self.check_quota(fits, reply, ApplyEvent::None)
    }

    fn compact(&mut self, request: &CompactionRequest) -> RequestResult {
        self.reject_if_corrupt()?;
        let outcome = command::compact::apply(&mut self.store, request);
        let bound = self.store.keyspace().compact_revision();
        let event = ApplyEvent::Compacted { bound, physical: request.physical };
        match outcome {
            Ok(response) => {
                self.tally_mut().ranges += 1;
                Ok((Reply::Compaction(response), event))
            }
            // The client of a repeated compaction may also wait for the physical removal, so emit the event despite the
            // error.
            Err(ClientError::Compacted) => Err((ClientError::Compacted, event)),
            Err(error) => Err(error.into()),
        }
    }

    fn publish_member(&mut self, request: ClusterMemberAttrSetRequest) -> RequestResult {
        let id = MemberId(request.member_id);
        let attributes = request.member_attributes.unwrap_or_default();
        if self.members.set_attributes(id, attributes).is_some() {
            Ok((Reply::Done, ApplyEvent::MemberPublished(id)))
        } else if self.members.is_removed(id) {
            Ok((Reply::Done, ApplyEvent::None))
        } else {
            // The publisher is a member according to its peers, so this state has missed the entry that added it.
            Err(unsupported(format!("it is about member {id}, which is not in the cluster")))
        }
    }

    fn set_cluster_version(&mut self, version: String) -> RequestResult {
        let Some(parsed) = Version::parse(&version) else {
            return Err(unsupported(format!("it sets the cluster's version to {version:?}")));
        };
        if parsed.without_patch() > SERVER_VERSION {
            let reason = format!(
                "the cluster's version becomes {version}, and this server is of version {SERVER_VERSION}"
            );
            return Err(unsupported(reason));
        }
        let version = Arc::new(version);
        self.cluster_version = Some(version.clone());
        Ok((Reply::Done, ApplyEvent::ClusterVersion(version)))
    }

    /// Rejects requests while a CORRUPT alarm is active, because members may hold different data.
    fn reject_if_corrupt(&self) -> Result<(), ClientError> {
        if self.alarms.has_type(AlarmType::Corrupt) { Err(ClientError::Corrupt) } else { Ok(()) }
    }

    /// Rejects writes that take space while a NOSPACE alarm is active.
    fn reject_if_no_space(&self) -> Result<(), ClientError> {
        if self.alarms.has_type(AlarmType::Nospace) { Err(ClientError::NoSpace) } else { Ok(()) }
    }

    fn fits_quota(&self, cost: i64) -> bool {
        quota::request_fits(self.store.keyspace().bytes_total(), cost, self.quota_bytes)
    }

    /// Replaces the reply to an already applied write with an error if the write exceeded the quota.
    fn check_quota(&self, fits: bool, reply: Reply, event: ApplyEvent) -> RequestResult {
        if fits {
            return Ok((reply, event));
        }
        let granted_lease = if let ApplyEvent::LeaseGranted(id) = event { Some(id) } else { None };
        Err((ClientError::NoSpace, ApplyEvent::OverQuota { granted_lease }))
    }

    fn header(&self) -> Option<ResponseHeader> {
        crate::query::header(self.store.keyspace().revision())
    }
}

/// The result of executing a request. The error carries an event too, because a failed request can have side effects.
type RequestResult = Result<(Reply, ApplyEvent), RequestFailure>;
type RequestFailure = (ClientError, ApplyEvent);

impl From<ClientError> for RequestFailure {
    fn from(error: ClientError) -> RequestFailure {
        (error, ApplyEvent::None)
    }
}

fn unsupported(reason: impl ToString) -> RequestFailure {
    // No client sees this error: the member stops before it responds.
    (ClientError::Stopped, ApplyEvent::Unsupported(reason.to_string()))
}

impl ApplyResult {
    fn unsupported(request_id: u64, reason: impl ToString) -> ApplyResult {
        let (error, event) = unsupported(reason);
        ApplyResult { request_id, outcome: Err(error), event }
    }
}

crate::saved::saved!(struct State {
    store, leases, auth, members, alarms, cluster_version, downgrade, tally, quota_bytes, lease_ttl_min; paused
});
