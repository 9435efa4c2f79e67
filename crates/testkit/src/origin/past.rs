//! The earlier log of a cluster, drawn from a seed of its own.
use crate::{keys, origin::plan::Past};
use detcd_core::{
    self as core, Config, Member, Reply, SeededBugs, auth::ROOT, state::State, state::bootstrap_entries,
};
use detcd_jepsen_like::history::{DeleteRequest, Outcome, PutRequest, Request, TxnRequest, messages};
use detcd_proto::{
    Message as _, etcdserverpb as pb,
    membershippb::{Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest},
    raftpb::{Entry, EntryType},
};
use detcd_runtime_sim::{Concern, Rng};

/// The numbers of the generators for the earlier log and for the disks. The run uses others.
const LOG: u64 = 8_000;
pub(super) const DISKS: u64 = 8_001;

/// A log with the requests of its clients, by index.
pub(super) struct PastLog {
    pub entries: Vec<Entry>,
    pub asked: Vec<(u64, Request, Outcome)>,
}

impl PastLog {
    /// The state after applying the first `index` entries.
    pub fn state_at(&self, index: u64, config: &Config) -> State {
        let mut state = State::new(&Config { bugs: SeededBugs::NONE, ..config.clone() });
        for entry in self.entries.iter().take(index as usize) {
            state.apply(entry, &mut Vec::new());
        }
        state
    }

    pub fn last_index(&self) -> u64 {
        self.entries.len() as u64
    }

    pub fn term_at(&self, index: u64) -> u64 {
        index.checked_sub(1).and_then(|place| self.entries.get(place as usize)).map_or(0, |entry| entry.term)
    }
}

impl Past {
    pub(super) fn draw_log(self, founders: &[Member], config: &Config) -> PastLog {
        let entries = bootstrap_entries(founders);
        let mut state = State::new(&Config { bugs: SeededBugs::NONE, ..config.clone() });
        for entry in &entries {
            state.apply(entry, &mut Vec::new());
        }
        let rng = Rng::split(self.seed, Concern::Workload, LOG);
        let past_log = PastLog { entries, asked: Vec::new() };
        let mut writer =
            PastLogWriter { past_log, state, term: 2, rng, keys: self.keys, leases: Vec::new(), values: 0 };
        writer.write(None);
        for member in founders {
            writer.write(Some(pb::InternalRaftRequest {
                cluster_member_attr_set: Some(Box::new(ClusterMemberAttrSetRequest {
                    member_id: member.id.0,
                    member_attributes: Some(Attributes {
                        name: member.name.clone(),
                        client_urls: member.client_urls.clone(),
                    }),
                })),
                ..Default::default()
            }));
        }
        writer.write(Some(pb::InternalRaftRequest {
            cluster_version_set: Some(Box::new(ClusterVersionSetRequest { ver: "3.7.0".to_owned() })),
            ..Default::default()
        }));
        let users_after = if self.has_users { writer.rng.below(self.requests) } else { u64::MAX };
        for number in 0..self.requests {
            if number == users_after {
                writer.add_users();
            }
            if writer.rng.permille(40) {
                writer.term += writer.rng.between(1, 3);
                writer.write(None);
            }
            let request = writer.request();
            let outcome = answer(writer.ask(Some(internal(&request))));
            writer.past_log.asked.push((writer.past_log.last_index(), request, outcome));
        }
        if self.has_users {
            // From here on, requests without a user would be rejected.
            writer.write(Some(pb::InternalRaftRequest {
                auth_enable: Some(Box::default()),
                ..Default::default()
            }));
        }
        writer.past_log
    }
}

struct PastLogWriter {
    past_log: PastLog,
    /// The state after all entries, for requests that refer to it.
    state: State,
    term: u64,
    rng: Rng,
    keys: u64,
    leases: Vec<i64>,
    values: u64,
}

impl PastLogWriter {
    /// Appends an entry that cannot fail.
    fn write(&mut self, request: Option<pb::InternalRaftRequest>) {
        self.ask(request).expect("the cluster has room, and this is asked for once");
    }

    /// Appends an entry; without a request, the empty one of a new leader.
    fn ask(&mut self, request: Option<pb::InternalRaftRequest>) -> core::Outcome {
        let index = self.past_log.last_index() + 1;
        let data = request.map(|request| {
            let header = pb::RequestHeader { id: index, ..Default::default() };
            pb::InternalRaftRequest { header: Some(header), ..request }.encode_to_vec().into()
        });
        let entry = Entry { r#type: EntryType::EntryNormal.into(), term: self.term, index, data };
        let applied = self.state.apply(&entry, &mut Vec::new());
        self.past_log.entries.push(entry);
        applied.outcome
    }

    fn add_users(&mut self) {
        for name in [ROOT, "alice"] {
            // This is not the hash of any password.
            let hashed_password = "aGFzaA==".to_owned();
            let add = pb::AuthUserAddRequest { name: name.to_owned(), hashed_password, ..Default::default() };
            self.write(Some(pb::InternalRaftRequest {
                auth_user_add: Some(Box::new(add)),
                ..Default::default()
            }));
            let role = if name == ROOT { ROOT } else { "reader" }.to_owned();
            let add = pb::AuthRoleAddRequest { name: role.clone() };
            self.write(Some(pb::InternalRaftRequest {
                auth_role_add: Some(Box::new(add)),
                ..Default::default()
            }));
            let grant = pb::AuthUserGrantRoleRequest { user: name.to_owned(), role };
            self.write(Some(pb::InternalRaftRequest {
                auth_user_grant_role: Some(Box::new(grant)),
                ..Default::default()
            }));
        }
    }

    fn key(&mut self) -> Vec<u8> {
        keys::key(self.rng.below(self.keys))
    }

    fn put(&mut self) -> PutRequest {
        self.values += 1;
        let value = format!("old-{}", self.values).into_bytes();
        let lease = match self.leases.len() {
            0 => 0,
            count if self.rng.permille(200) => self.leases[self.rng.index(count)],
            _ => 0,
        };
        PutRequest { key: self.key(), value, lease, ..PutRequest::default() }
    }

    fn request(&mut self) -> Request {
        match self.rng.weighted(&[20, 4, 1, 2, 2, 1, 3]) {
            0 => Request::Put(self.put()),
            1 => Request::Delete(DeleteRequest { key: self.key(), ..DeleteRequest::default() }),
            2 => {
                let (key, range_end) = (self.key(), b"l".to_vec());
                Request::Delete(DeleteRequest { key, range_end, prev_kv: false })
            }
            3 => {
                let newest = self.state.store.keyspace().revision();
                Request::Compact { revision: newest - self.rng.below(newest as u64) as i64 }
            }
            4 => {
                // Clients of the run use other ids.
                let id = self.leases.last().map_or(101, |last| last + 1);
                self.leases.push(id);
                Request::LeaseGrant { id, ttl: self.rng.between(1, 8) as i64 }
            }
            5 if !self.leases.is_empty() => {
                let id = self.leases[self.rng.index(self.leases.len())];
                Request::LeaseRevoke { id }
            }
            _ => {
                let (first, second) = (self.put(), self.put());
                let mut success = vec![Request::Put(first)];
                if !matches!(&success[..], [Request::Put(put)] if put.key == second.key) {
                    success.push(Request::Put(second));
                }
                Request::Txn(TxnRequest { compares: Vec::new(), success, failure: Vec::new() })
            }
        }
    }
}

fn answer(outcome: core::Outcome) -> Outcome {
    Outcome::Ok(match outcome {
        Ok(Reply::Put(response)) => messages::put_response(response),
        Ok(Reply::DeleteRange(response)) => messages::delete_response(response),
        Ok(Reply::Txn(response)) => messages::txn_response(response),
        Ok(Reply::Compaction(response)) => messages::compact_response(&response),
        Ok(Reply::LeaseGrant(response)) => messages::lease_grant_response(&response),
        Ok(Reply::LeaseRevoke(response)) => messages::lease_revoke_response(&response),
        Ok(other) => unreachable!("no request of the past is answered with {other:?}"),
        Err(error) => return Outcome::from_error(&error.to_string()),
    })
}

fn internal(request: &Request) -> pb::InternalRaftRequest {
    let mut internal = pb::InternalRaftRequest::default();
    match request {
        Request::Put(put) => internal.put = Some(messages::put(put)),
        Request::Delete(delete) => internal.delete_range = Some(messages::delete(delete)),
        Request::Txn(txn) => internal.txn = Some(messages::txn(txn)),
        Request::Compact { revision } => {
            internal.compaction = Some(pb::CompactionRequest { revision: *revision, physical: false });
        }
        Request::LeaseGrant { id, ttl } => {
            internal.lease_grant = Some(pb::LeaseGrantRequest { id: *id, ttl: *ttl });
        }
        Request::LeaseRevoke { id } => internal.lease_revoke = Some(pb::LeaseRevokeRequest { id: *id }),
        Request::Range(range) => internal.range = Some(messages::range(range)),
    }
    internal
}
