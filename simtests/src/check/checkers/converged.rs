//! Convergence: after all faults have healed, every member soon responds, and all members hold the same state.
use crate::world::cluster::Cluster;
use detcd_core::{ClientError, MemberId};
use detcd_driver::Node;
use detcd_jepsen_like::history::{History, Outcome, Request, Response};
use detcd_proto::{etcdserverpb as pb, mvccpb};
use detcd_runtime_sim::{Sim, Slot, unless};
use detcd_testkit::{difference::difference, quoted::Quoted};

/// Waits until every living member runs, they agree on a leader, and all have applied the same entries; at most until
/// `deadline` (simulated nanoseconds). Returns the obstacle if they have not converged by then.
pub async fn converge(cluster: &Cluster, deadline: u64) -> Option<String> {
    loop {
        let obstacle = obstacle(cluster)?;
        if cluster.handle().now() >= deadline || cluster.has_violation() {
            return Some(obstacle);
        }
        cluster.handle().sleep(20_000_000).await;
    }
}

/// Whether the members have nothing left to replicate.
pub fn is_settled(cluster: &Cluster) -> bool {
    obstacle(cluster).is_none()
}

fn obstacle(cluster: &Cluster) -> Option<String> {
    let mut raft_statuses = Vec::new();
    for slot in cluster.living() {
        match cluster.update(slot) {
            Some(update) => raft_statuses.push((slot, update.raft_status)),
            None => return Some(format!("m{} does not run", slot + 1)),
        }
    }
    let (_, first) = *raft_statuses.first()?;
    let equal = raft_statuses.iter().all(|(_, raft_status)| {
        (raft_status.leader, raft_status.term, raft_status.applied)
            == (first.leader, first.term, first.applied)
            && raft_status.commit == raft_status.applied
    });
    if equal && first.leader.is_some() {
        return None;
    }
    // Only the first disagreement is named, since it causes the later ones.
    let what = if raft_statuses.iter().any(|(_, status)| status.leader.is_none()) {
        "a leader"
    } else if raft_statuses
        .iter()
        .any(|(_, status)| (status.leader, status.term) != (first.leader, first.term))
    {
        "one leader and term"
    } else {
        "the entries to apply"
    };
    let name = |id: MemberId| match cluster.handle().enter(|world| world.slot_of(id)) {
        Some(slot) => format!("leader m{}", slot + 1),
        None => format!("leader {:x}", id.0),
    };
    let told = raft_statuses.iter().map(|(slot, status)| {
        let leader = status.leader.map_or("no leader".to_owned(), name);
        let (term, commit, applied) = (status.term, status.commit, status.applied);
        format!("m{}: {leader}, term {term}, {commit} committed, {applied} applied", slot + 1)
    });
    Some(format!("no agreement on {what} ({})", told.collect::<Vec<_>>().join("; ")))
}

/// A member's complete state.
#[derive(PartialEq)]
struct Contents {
    hash: u32,
    revision: i64,
    compacted: i64,
    /// All users and roles.
    auth: String,
    kvs: Vec<mvccpb::KeyValue>,
}

impl Contents {
    /// Describes the response fields that can differ between two members even if their views are equal.
    fn differs(&self, other: &Contents) -> String {
        format!(
            "what they answer (hash {:08x} and {:08x}, revision {} and {}, compacted {} and {}, {} and {} keys)",
            self.hash,
            other.hash,
            self.revision,
            other.revision,
            self.compacted,
            other.compacted,
            self.kvs.len(),
            other.kvs.len()
        )
    }
}

/// Awaits a call only while its member lives, because a dead member's calls never complete.
async fn while_alive<T>(
    cluster: &Cluster,
    (slot, life): (Slot, u64),
    call: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let death = async {
        while cluster.node(slot).is_some_and(|(_, now)| now == life) {
            cluster.handle().sleep(cluster.settings().election.as_nanos()).await;
        }
    };
    unless(call, death).await.unwrap_or(Err(ClientError::Stopped))
}

/// Reads all keys. Falls back to one key per request if the memory limit rejects the full range.
async fn read_everything(node: &Node<Sim>) -> Result<pb::RangeResponse, ClientError> {
    let from = |key: &[u8], limit| pb::RangeRequest {
        key: [key, &[0]].concat().into(),
        range_end: vec![0].into(),
        serializable: true,
        limit,
        ..Default::default()
    };
    let mut all = match node.range(from(&[], 0)).await {
        Err(ClientError::NoMemory) => node.range(from(&[], 1)).await?,
        result => return result,
    };
    while let Some(last) = all.kvs.last().filter(|_| all.more) {
        let page = node.range(from(&last.key, 1)).await?;
        all.more = page.more;
        all.kvs.extend(page.kvs);
    }
    Ok(all)
}

/// Compares the states of all living members, which must have converged.
pub async fn equal_state(cluster: &Cluster) -> Option<String> {
    let mut first: Option<(Slot, Contents)> = None;
    // A learner does not answer HashKV; `same_everywhere` covers it.
    for slot in cluster.living().into_iter().filter(|&slot| cluster.votes(slot)) {
        let (node, life) = cluster.node(slot)?;
        let read =
            async { Ok((read_everything(&node).await?, node.hash_kv(pb::HashKvRequest::default()).await?)) };
        let (range, hash) = match while_alive(cluster, (slot, life), Box::pin(read)).await {
            Ok(both) => both,
            Err(error) => {
                return Some(format!("m{} does not tell its state: {error}", slot + 1));
            }
        };
        let contents = Contents {
            hash: hash.hash,
            revision: range.header.map_or(0, |header| header.revision),
            compacted: hash.compact_revision,
            auth: format!("{:?}", node.latest().view.auth),
            kvs: range.kvs,
        };
        match &first {
            None => first = Some((slot, contents)),
            Some((_, first)) if *first == contents => {}
            Some((one, first)) => {
                let (name, other) = (format!("m{}", one + 1), format!("m{}", slot + 1));
                let updates = cluster.update(*one).zip(cluster.update(slot));
                let what = updates
                    .and_then(|(ours, theirs)| difference((&ours.view, &name), (&theirs.view, &other)));
                let what = what.unwrap_or_else(|| first.differs(&contents));
                return Some(format!(
                    "{name} and {other} have applied the same entries, and differ in {what}"
                ));
            }
        }
    }
    None
}

/// Checks that every acknowledged put is there at its revision, unless that was compacted.
pub async fn acknowledged(cluster: &Cluster, history: &History) -> Option<String> {
    let slot = *cluster.living().first()?;
    let (node, life) = cluster.node(slot)?;
    for op in history.ops() {
        let (Request::Put(put), Outcome::Ok(Response::Put(answer))) = (&op.request, &op.outcome) else {
            continue;
        };
        let request = pb::RangeRequest {
            key: put.key.clone().into(),
            revision: answer.revision,
            serializable: true,
            ..Default::default()
        };
        let found = match while_alive(cluster, (slot, life), node.range(request)).await {
            Ok(response) => response.kvs.into_iter().next(),
            Err(ClientError::Compacted) => continue,
            Err(error) => {
                return Some(format!("a read of revision {} was refused: {error}", answer.revision));
            }
        };
        let is_there = |kv: &mvccpb::KeyValue| {
            kv.mod_revision == answer.revision
                && kv.key == put.key
                && (put.ignore_value || kv.value == put.value)
        };
        if !found.as_ref().is_some_and(is_there) {
            let instead = found.map_or("no value".to_owned(), |kv| {
                format!("{} of revision {}", Quoted(&kv.value), kv.mod_revision)
            });
            return Some(format!(
                "put {}={} was acknowledged at revision {} and is not there (the key has {instead})",
                Quoted(&put.key),
                Quoted(&put.value),
                answer.revision
            ));
        }
    }
    None
}
