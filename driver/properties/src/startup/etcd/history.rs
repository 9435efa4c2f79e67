//! The log of an etcd cluster, and the rows of its backend after each entry according to the reference model.
use super::bolt::Buckets;
use detcd_core::Member;
use detcd_proto::{
    Message,
    etcdserverpb::{self as pb, InternalRaftRequest},
    leasepb, membershippb,
    raftpb::{ConfChange, ConfChangeType, ConfState, Entry, EntryType},
};
use detcd_runtime_sim::{Rng, founder};
use detcd_testkit::reference::Model;
use serde_json::json;
use std::collections::BTreeMap;

/// The index by which the member of the files, `founder(0)`, has joined.
pub const JOINED: u64 = 2;

#[derive(Clone, Default)]
pub struct Cluster {
    pub members: BTreeMap<u64, Member>,
    removed: Vec<u64>,
    pub version: Option<&'static str>,
}

pub struct History {
    /// etcd 3.4 publishes through the v2 store, and its backend has no term, conf state or client URLs.
    pub is_legacy: bool,
    pub entries: Vec<Entry>,
    /// The indexes of writes to keys of the v2 API.
    pub v2_writes: Vec<u64>,
    /// By log index.
    pub clusters: Vec<Cluster>,
}

impl History {
    pub fn draw(len: u64, rng: &mut Rng) -> History {
        let mut history = History {
            is_legacy: rng.permille(400),
            entries: Vec::new(),
            v2_writes: Vec::new(),
            clusters: vec![Cluster::default()],
        };
        let (mut cluster, mut term) = (Cluster::default(), 1);
        for index in 1..=len {
            let (kind, data) = match index {
                1 => (EntryType::EntryConfChange, cluster.add(founder(1))),
                JOINED => {
                    (EntryType::EntryConfChange, cluster.add(Member { is_learner: rng.coin(), ..founder(0) }))
                }
                3 if cluster.conf_state().learners.is_empty() && rng.permille(400) => {
                    (EntryType::EntryConfChange, cluster.remove(founder(1).id.0))
                }
                _ if rng.permille(150) => (EntryType::EntryConfChange, cluster.change(index, rng)),
                _ if rng.permille(300) => {
                    (EntryType::EntryNormal, history.housekeeping(&mut cluster, index, rng))
                }
                _ => (EntryType::EntryNormal, client_request(index, rng).encode_to_vec()),
            };
            history.entries.push(Entry { r#type: kind.into(), term, index, data: Some(data.into()) });
            history.clusters.push(cluster.clone());
            term += u64::from(index == 1 || rng.permille(150));
        }
        history
    }

    pub fn term(&self, index: u64) -> u64 {
        self.entries[..index as usize].last().map_or(0, |entry| entry.term)
    }

    pub fn model(&self, index: u64) -> Model {
        let mut model = Model::new(0);
        assert!(
            self.entries[..index as usize].iter().all(|entry| model.apply(entry).is_ok()),
            "all is modelled"
        );
        model
    }

    /// The rows of a checkpoint at this index.
    pub fn checkpoint(&self, index: u64) -> Buckets {
        let (cluster, model, mut buckets) =
            (&self.clusters[index as usize], self.model(index), Buckets::default());
        for name in
            ["alarm", "authRoles", "authUsers", "cluster", "key", "lease", "members", "members_removed"]
        {
            buckets.rows(name);
        }
        put_keys(&model, &mut buckets);
        for (&id, lease) in &model.leases {
            let lease = leasepb::Lease { id, ttl: lease.ttl, remaining_ttl: lease.remaining_ttl };
            buckets.put("lease", id.to_be_bytes(), lease.encode_to_vec());
        }
        cluster
            .members
            .iter()
            .for_each(|(id, member)| buckets.put("members", format!("{id:x}"), describe(member)));
        cluster.removed.iter().for_each(|id| buckets.put("members_removed", format!("{id:x}"), "removed"));
        if let Some(version) = cluster.version {
            buckets.put("cluster", "clusterVersion", version);
            if version >= "3.6" {
                buckets.put("meta", "storageVersion", version);
            }
        }
        if model.compacted >= 0 {
            buckets.put("meta", "scheduledCompactRev", revision(model.compacted, 0, ""));
            buckets.put("meta", "finishedCompactRev", revision(model.compacted, 0, ""));
        }
        let ConfState { voters, learners, .. } = cluster.conf_state();
        let learners =
            if learners.is_empty() { String::new() } else { format!("\"learners\":{},", json!(learners)) };
        buckets.put(
            "meta",
            "confState",
            format!("{{\"voters\":{},{learners}\"auto_leave\":false}}", json!(voters)),
        );
        buckets.put("meta", "consistent_index", index.to_be_bytes());
        buckets.put("meta", "term", self.term(index).to_be_bytes());
        buckets.put("auth", "authRevision", 1u64.to_be_bytes());
        buckets
    }

    /// The rows of etcd's own backend at this index.
    pub fn backend(&self, index: u64, rng: &mut Rng) -> Buckets {
        let mut buckets = self.checkpoint(index);
        if rng.coin() {
            self.interrupt_compaction(index, &mut buckets);
        }
        if self.is_legacy {
            buckets.remove_meta(&["term", "confState"]);
            buckets.rows("auth").clear();
            for (id, member) in &self.clusters[index as usize].members {
                buckets.put("members", format!("{id:x}"), describe(&unpublished(member.clone())));
            }
        }
        buckets
    }

    /// Brings back the rows that the last compaction has removed.
    pub fn interrupt_compaction(&self, index: u64, buckets: &mut Buckets) {
        let mut model = self.model(index);
        model.compacted = model.compactions.get(&model.compacted).copied().unwrap_or(-1);
        put_keys(&model, buckets);
        buckets.remove_meta(&["finishedCompactRev"]);
        if model.compacted >= 0 {
            buckets.put("meta", "finishedCompactRev", revision(model.compacted, 0, ""));
        }
    }

    /// An entry that changes no key of the v3 API.
    fn housekeeping(&mut self, cluster: &mut Cluster, index: u64, rng: &mut Rng) -> Vec<u8> {
        let mut request = InternalRaftRequest::default();
        let legacy = match rng.below(7) {
            0..3 => {
                let member_id = cluster.pick(rng).id.0;
                let (name, client_urls) = (format!("n{index}"), vec![format!("http://n{index}:2379")]);
                let attributes = json!({ "name": name, "clientURLs": client_urls }).to_string();
                cluster
                    .members
                    .entry(member_id)
                    .and_modify(|it| (it.name, it.client_urls) = (name.clone(), client_urls.clone()));
                let member_attributes = Some(membershippb::Attributes { name, client_urls });
                request.cluster_member_attr_set = Some(Box::new(membershippb::ClusterMemberAttrSetRequest {
                    member_id,
                    member_attributes,
                }));
                v2("PUT", &format!("/0/members/{member_id:x}/attributes"), &attributes)
            }
            3 | 4 => {
                let version =
                    *rng.pick(&if self.is_legacy { ["3.4.0", "3.5.0"] } else { ["3.6.0", "3.7.0"] });
                cluster.version = Some(version);
                request.cluster_version_set =
                    Some(Box::new(membershippb::ClusterVersionSetRequest { ver: version.into() }));
                v2("PUT", "/0/version", version)
            }
            5 if self.is_legacy => {
                self.v2_writes.push(index);
                v2(rng.pick::<&str>(&["PUT", "DELETE"]), "/1/key", "value")
            }
            _ => {
                let wrapped = [&[0x12, 6][..], b"\x12\x04SYNC"].concat();
                return rng.pick(&[v2("QGET", "/0", ""), wrapped, empty_field(9900)]).clone();
            }
        };
        if self.is_legacy { legacy } else { request.encode_to_vec() }
    }
}

impl Cluster {
    pub fn conf_state(&self) -> ConfState {
        let (learners, voters) = self.members.keys().partition(|id| self.members[*id].is_learner);
        ConfState { voters, learners, ..ConfState::default() }
    }

    fn pick(&self, rng: &mut Rng) -> Member {
        Member::clone(rng.pick::<&Member>(&Vec::from_iter(self.members.values())))
    }

    /// etcd logs an addition with a known peer URL, and rejects it at apply time.
    fn add(&mut self, member: Member) -> Vec<u8> {
        let member = unpublished(member);
        if self.members.values().all(|other| other.peer_urls != member.peer_urls) {
            self.members.insert(member.id.0, member.clone());
        }
        let kind = if member.is_learner {
            ConfChangeType::ConfChangeAddLearnerNode
        } else {
            ConfChangeType::ConfChangeAddNode
        };
        conf_change(kind, member.id.0, describe(&member))
    }

    fn remove(&mut self, id: u64) -> Vec<u8> {
        self.members.remove(&id);
        self.removed.push(id);
        conf_change(ConfChangeType::ConfChangeRemoveNode, id, String::new())
    }

    fn change(&mut self, index: u64, rng: &mut Rng) -> Vec<u8> {
        let is_learner = rng.coin() && self.conf_state().learners.is_empty();
        let (old, new) = (self.pick(rng), Member { is_learner, ..founder(index as usize) });
        let id = old.id.0;
        match rng.below(5) {
            0 if old.is_learner => {
                self.members.insert(id, Member { is_learner: false, ..old });
                conf_change(
                    ConfChangeType::ConfChangeAddNode,
                    id,
                    json!({ "id": id, "isPromote": true }).to_string(),
                )
            }
            1 | 2 if old.id != founder(0).id && self.conf_state().voters != [id] => self.remove(id),
            3 => self.add(Member { peer_urls: old.peer_urls, ..new }),
            _ => self.add(new),
        }
    }
}

pub fn revision(main: i64, sub: i64, suffix: &str) -> Vec<u8> {
    [&main.to_be_bytes()[..], b"_", &sub.to_be_bytes(), suffix.as_bytes()].concat()
}

pub fn v2(method: &str, path: &str, value: &str) -> Vec<u8> {
    pb::Request { id: 1, method: method.into(), path: path.into(), val: value.into(), ..Default::default() }
        .encode_to_vec()
}

/// An `InternalRaftRequest` with an empty message in this field.
pub fn empty_field(field: u32) -> Vec<u8> {
    let mut data = Vec::new();
    prost::encoding::message::encode(field, &(), &mut data);
    data
}

fn conf_change(kind: ConfChangeType, node_id: u64, context: String) -> Vec<u8> {
    ConfChange { id: 0, r#type: kind.into(), node_id, context: Some(context.into()) }.encode_to_vec()
}

fn unpublished(member: Member) -> Member {
    Member { name: String::new(), client_urls: Vec::new(), ..member }
}

fn describe(Member { id, name, peer_urls, client_urls, is_learner }: &Member) -> String {
    let learner = if *is_learner { ",\"isLearner\":true" } else { "" };
    let attributes = if name.is_empty() {
        String::new()
    } else {
        format!(",\"name\":{name:?},\"clientURLs\":{client_urls:?}")
    };
    format!("{{\"id\":{},\"peerURLs\":{peer_urls:?}{learner}{attributes}}}", id.0)
}

fn put_keys(model: &Model, buckets: &mut Buckets) {
    for ((main, sub), row) in model.rows() {
        buckets.put(
            "key",
            revision(main, sub, if row.is_tombstone { "t" } else { "" }),
            row.pair.encode_to_vec(),
        );
    }
}

fn client_request(index: u64, rng: &mut Rng) -> InternalRaftRequest {
    let (key, id) = (rng.pick(&["a", "b", "c"]).repeat(*rng.pick(&[1, 70])).into(), *rng.pick(&[-1, 1]));
    let mut request = InternalRaftRequest { id: index, ..Default::default() };
    match rng.below(10) {
        0 => {
            request.delete_range = Some(pb::DeleteRangeRequest { key, range_end: "d".into(), prev_kv: false })
        }
        1 => {
            request.compaction =
                Some(pb::CompactionRequest { revision: rng.between(1, index / 2) as i64, physical: false })
        }
        2 => request.lease_grant = Some(pb::LeaseGrantRequest { id, ttl: *rng.pick(&[600, 9_000_000_000]) }),
        _ => {
            let (value, lease) =
                (vec![index as u8; *rng.pick(&[0, 9, 200, 1_500])].into(), id * i64::from(rng.permille(200)));
            request.put = Some(pb::PutRequest { key, value, lease, ..Default::default() });
        }
    }
    request
}
