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
mod founding;
mod jobs;
mod leases;
pub mod member_json;
mod members;
mod peek;
pub mod tally;
mod unknown;
mod users;
mod v2;

pub use alarms::{AlarmChange, Alarms};
pub use founding::founding_entries;
pub(crate) use jobs::Budget;
pub use members::{Members, shares_url};
pub(crate) use peek::revoked_lease;
pub use tally::Tally;
pub use v2::published as v2_published;

use jobs::Paused;
use peek::likely_key;
use tally::Begun;
use unknown::Content;

use crate::{
    ClientError, Config, MemberId, Outcome, Reply, View,
    auth::{self, Principal, TokenChange, bcrypt::Origin},
    command,
    deferred::Reads,
    lease, quota,
    store::{Change, Store, tree::FETCHED_TOGETHER},
    version::{SERVER, Version},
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
    pub tally: Arc<Tally>,
    quota_bytes: i64,
    lease_ttl_min: i64,
    /// A partly applied entry that ran out of budget and resumes in the next turn.
    paused: Option<Box<Paused>>,
}

/// The result of applying one log entry.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The id of the proposal; 0 if there is none.
    pub request: u64,
    /// The response for the client that proposed the entry. Only the revision is set in its header.
    pub outcome: Outcome,
    pub event: Event,
}

/// The effect of an entry on other parts of the member.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    None,
    /// The empty entry that a new leader appends was applied.
    TermBegun,
    /// A membership change that Raft must apply too. A rejected change has `node_id` 0.
    Membership(ConfChange),
    /// This version cannot apply the entry, for this reason. Skipping it would lose acknowledged data, so the member
    /// must stop.
    Unsupported(String),
    Published(MemberId),
    ClusterVersion(Arc<String>),
    Alarm(AlarmChange),
    LeaseGranted(i64),
    LeaseRevoked(i64),
    /// A change that the member's auth token store must apply.
    Tokens(TokenChange),
    /// The remaining TTLs of these leases were stored.
    LeasesCheckpointed(Vec<i64>),
    /// The entry was applied but exceeded the quota. If it granted a lease, the lease exists despite the error.
    OverQuota {
        granted: Option<i64>,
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
            store: Store::new(config.bugs).with_hashes(config.limits.compaction_hashes),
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
            store: Store::from_keyspace(keyspace, config.bugs).with_hashes(config.limits.compaction_hashes),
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

    pub fn tally_mut(&mut self) -> &mut Tally {
        Arc::make_mut(&mut self.tally)
    }

    /// An immutable view of the state after the last fully applied entry.
    pub fn view(&self) -> View {
        let (keyspace, leases) = self.complete();
        View {
            keyspace: keyspace.clone(),
            leases: leases.clone(),
            auth: self.auth.clone(),
            members: self.members.shared(),
            removed: self.members.removed(),
            alarms: self.alarms.shared(),
            cluster_version: self.cluster_version.clone(),
            downgrade: self.downgrade.clone(),
        }
    }

    /// Applies one committed entry to completion, including its reads, and appends its watch events to `changes`.
    pub fn apply(&mut self, entry: &Entry, changes: &mut Vec<Change>) -> Applied {
        let applied = self.apply_within(entry, changes, &mut Budget::new(usize::MAX), &|_| true);
        let applied = applied.expect("the budget covers every key");
        Applied { outcome: applied.outcome.map(Reply::complete), ..applied }
    }

    /// Applies one committed entry until the budget runs out. After `None`, call this again with the same entry.
    /// `is_awaited` returns whether the proposal with a given ID needs a response.
    pub(crate) fn apply_within(
        &mut self,
        entry: &Entry,
        changes: &mut Vec<Change>,
        budget: &mut Budget,
        is_awaited: &dyn Fn(u64) -> bool,
    ) -> Option<Applied> {
        if let Some(paused) = self.paused.take() {
            return self.resume(paused, changes, budget);
        }
        let data = entry.data.clone().unwrap_or_default();
        self.store.entry_bytes = data.len();
        Some(match EntryType::try_from(entry.r#type) {
            Ok(EntryType::EntryNormal) if data.is_empty() => {
                Applied { request: 0, outcome: Ok(Reply::Done), event: Event::TermBegun }
            }
            // Pass the request by reference: it has a field for every request type, so moving it is expensive.
            Ok(EntryType::EntryNormal) => match &mut InternalRaftRequest::decode(data.clone()) {
                Ok(InternalRaftRequest { v2: Some(request), .. }) => self.apply_v2(request),
                Ok(request) => match unknown::content(&data) {
                    Content::Known => {
                        self.apply_request(entry.index, request, changes, budget, is_awaited)?
                    }
                    Content::None => Applied { request: 0, outcome: Ok(Reply::Done), event: Event::None },
                    Content::Unknown(why) => Applied::unsupported(0, why),
                },
                Err(_) => match Request::decode(data) {
                    Ok(request) => self.apply_v2(&request),
                    Err(_) => Applied::unsupported(0, "it cannot be read"),
                },
            },
            Ok(EntryType::EntryConfChange) => match ConfChange::decode(data) {
                Ok(change) => self.apply_conf_change(entry.index, change),
                Err(_) => Applied::unsupported(0, "it is a membership change that cannot be read"),
            },
            Ok(EntryType::EntryConfChangeV2) => {
                Applied::unsupported(0, "it changes the members by way of a joint configuration")
            }
            Err(_) => Applied::unsupported(0, "it is of an unknown type"),
        })
    }

    /// Prefetches the keys of the first few `entries` into the CPU cache. Call it just before applying them.
    pub(crate) fn fetch_keys(&self, entries: &[Entry]) {
        let keys = entries.iter().take(FETCHED_TOGETHER).filter_map(|entry| likely_key(entry.data.as_ref()?));
        self.store.keyspace().fetch_keys(keys);
    }

    fn apply_conf_change(&mut self, index: u64, change: ConfChange) -> Applied {
        let request = change.id;
        match self.members.change(index, &change) {
            Ok(()) => {
                let outcome = Ok(Reply::Members(self.members.shared()));
                Applied { request, outcome, event: Event::Membership(change) }
            }
            Err(ClientError::NotBuilt(what)) => Applied::unsupported(request, what),
            Err(error) => {
                let rejected = ConfChange { node_id: 0, ..change };
                Applied { request, outcome: Err(error), event: Event::Membership(rejected) }
            }
        }
    }

    fn apply_request(
        &mut self,
        index: u64,
        request: &mut InternalRaftRequest,
        changes: &mut Vec<Change>,
        budget: &mut Budget,
        is_awaited: &dyn Fn(u64) -> bool,
    ) -> Option<Applied> {
        let id = request.header.as_ref().map_or(request.id, |header| header.id);
        let begun = self.tally.begin(request);
        let who = request.header.take().map_or_else(Principal::default, |header| Principal {
            name: header.username,
            revision: header.auth_revision,
        });
        let executed = if let Some(put) = &request.put {
            if put.ignore_value {
                budget.spend(self.store.keyspace().get(&put.key, 0).map_or(0, command::txn::visits_of_value));
            }
            self.put(&who, put, changes, Reads::new(put.prev_kv && is_awaited(id)))
        } else {
            match self.admit(&who, request) {
                Ok(Some(admitted)) => {
                    return self.begin(admitted, (id, begun), changes, budget, is_awaited(id));
                }
                Ok(None) => self.dispatch(Origin { index, request: id }, &who, request),
                Err(error) => Err(error.into()),
            }
        };
        Some(self.end((id, begun), executed))
    }

    fn end(&mut self, (request, begun): (u64, Begun), executed: Executed) -> Applied {
        let (outcome, event) = match executed {
            Ok((reply, event)) => (Ok(reply), event),
            Err((error, event)) => (Err(error), event),
        };
        // etcd counts a repeated compaction as a success.
        self.tally_mut().end(&begun, matches!(outcome, Ok(_) | Err(ClientError::Compacted)));
        Applied { request, outcome, event }
    }

    /// Applies a request that changes no key.
    fn dispatch(&mut self, origin: Origin, who: &Principal, request: &mut InternalRaftRequest) -> Executed {
        if let Some(compaction) = &request.compaction {
            self.compact(compaction)
        } else if let Some(grant) = request.lease_grant.take() {
            self.reject_if_corrupt()?;
            self.reject_if_no_space()?;
            let fits = self.fits(quota::GRANT_COST);
            let response = self.grant(grant)?;
            let id = response.id;
            self.tally_mut().granted(response.ttl);
            self.check_quota(fits, Reply::LeaseGrant(response), Event::LeaseGranted(id))
        } else if let Some(checkpoint) = &request.lease_checkpoint {
            Ok((Reply::Done, Event::LeasesCheckpointed(self.checkpoint(checkpoint))))
        } else if let Some(alarm) = &request.alarm {
            let (mut response, change) =
                self.alarms.apply(alarm).ok_or(ClientError::NotBuilt("an alarm action of this number"))?;
            response.header = self.header();
            Ok((Reply::Alarm(response), change.map_or(Event::None, Event::Alarm)))
        } else if let Some(attributes) = request.cluster_member_attr_set.take() {
            self.publish(*attributes)
        } else if let Some(version) = request.cluster_version_set.take() {
            self.set_cluster_version(version.ver)
        } else if let Some(downgrade) = request.downgrade_info_set.take() {
            self.downgrade = downgrade.enabled.then(|| Arc::new(downgrade.ver));
            Ok((Reply::Done, Event::None))
        } else if request.range.is_some() {
            // etcd 3.0 sent linearizable reads through the log.
            Ok((Reply::Done, Event::None))
        } else {
            self.auth(origin, who, core::mem::take(request))
        }
    }

    fn put(
        &mut self,
        who: &Principal,
        request: &PutRequest,
        changes: &mut Vec<Change>,
        reads: Reads,
    ) -> Executed {
        self.reject_if_corrupt()?;
        self.reject_if_no_space()?;
        self.auth.permit_put(who, &self.leases, request)?;
        let fits = self.fits(quota::put_cost(request));
        let (reply, made) = command::put::apply_deferring(&mut self.store, &mut self.leases, request, reads)?;
        changes.extend(made);
        self.tally_mut().put(request);
        self.check_quota(fits, reply, Event::None)
    }

    fn compact(&mut self, request: &CompactionRequest) -> Executed {
        self.reject_if_corrupt()?;
        let outcome = command::compact::apply(&mut self.store, request);
        let bound = self.store.keyspace().compact_revision();
        let event = Event::Compacted { bound, physical: request.physical };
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

    fn publish(&mut self, request: ClusterMemberAttrSetRequest) -> Executed {
        let id = MemberId(request.member_id);
        let attributes = request.member_attributes.unwrap_or_default();
        if self.members.publish(id, attributes).is_some() {
            Ok((Reply::Done, Event::Published(id)))
        } else if self.members.is_removed(id) {
            Ok((Reply::Done, Event::None))
        } else {
            // The publisher is a member according to its peers, so this state has missed the entry that added it.
            Err(unsupported(format!("it is about member {id}, which is not in the cluster")))
        }
    }

    fn set_cluster_version(&mut self, version: String) -> Executed {
        let Some(read) = Version::parse(&version) else {
            return Err(unsupported(format!("it sets the cluster's version to {version:?}")));
        };
        if read.without_patch() > SERVER {
            let why =
                format!("the cluster's version becomes {version}, and this server is of version {SERVER}");
            return Err(unsupported(why));
        }
        let version = Arc::new(version);
        self.cluster_version = Some(version.clone());
        Ok((Reply::Done, Event::ClusterVersion(version)))
    }

    /// Rejects requests while a CORRUPT alarm is active, because members may hold different data.
    fn reject_if_corrupt(&self) -> Result<(), ClientError> {
        if self.alarms.any(AlarmType::Corrupt) { Err(ClientError::Corrupt) } else { Ok(()) }
    }

    /// Rejects writes that take space while a NOSPACE alarm is active.
    fn reject_if_no_space(&self) -> Result<(), ClientError> {
        if self.alarms.any(AlarmType::Nospace) { Err(ClientError::NoSpace) } else { Ok(()) }
    }

    fn fits(&self, cost: i64) -> bool {
        quota::available(self.store.keyspace().bytes_total(), cost, self.quota_bytes)
    }

    /// Replaces the reply to an already applied write with an error if the write exceeded the quota.
    fn check_quota(&self, fits: bool, reply: Reply, event: Event) -> Executed {
        if fits {
            return Ok((reply, event));
        }
        let granted = if let Event::LeaseGranted(id) = event { Some(id) } else { None };
        Err((ClientError::NoSpace, Event::OverQuota { granted }))
    }

    fn header(&self) -> Option<ResponseHeader> {
        crate::query::header(self.store.keyspace().revision())
    }
}

/// The result of executing a request. The error carries an event too, because a failed request can have side effects.
type Executed = Result<(Reply, Event), Failed>;
type Failed = (ClientError, Event);

impl From<ClientError> for Failed {
    fn from(error: ClientError) -> Failed {
        (error, Event::None)
    }
}

fn unsupported(why: impl ToString) -> Failed {
    // No client sees this error: the member stops before it responds.
    (ClientError::Stopped, Event::Unsupported(why.to_string()))
}

impl Applied {
    fn unsupported(request: u64, why: impl ToString) -> Applied {
        let (error, event) = unsupported(why);
        Applied { request, outcome: Err(error), event }
    }
}

crate::saved::saved!(struct State {
    store, leases, auth, members, alarms, cluster_version, downgrade, tally, quota_bytes, lease_ttl_min; paused
});
