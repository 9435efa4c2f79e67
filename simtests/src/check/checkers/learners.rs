//! A partitioned learner must report that it has no leader. Otherwise clients that require a leader would never fail
//! over.
use crate::world::cluster::Cluster;
use detcd_runtime_sim::Slot;

/// The learners that run and know a leader.
pub fn serving(cluster: &Cluster) -> Vec<Slot> {
    let serves = |slot: &Slot| {
        let status = cluster.update(*slot).map(|update| update.raft_status);
        !cluster.votes(*slot) && status.is_some_and(|status| status.is_learner && status.leader.is_some())
    };
    cluster.living().into_iter().filter(serves).filter(|_| cluster.settings().learner_reads).collect()
}

/// Partitions a learner, and checks that it notices the loss of its leader.
pub async fn notice_silence(cluster: &Cluster) -> Option<String> {
    let (handle, learner) = (cluster.handle(), *serving(cluster).first()?);
    let election_ns = cluster.settings().election.as_nanos();
    // Sever the links: a fault that ends late would mend an ordinary cut.
    let is_whole = |from: &Slot| !handle.enter(|world| world.links.of(*from, learner).severed);
    let others: Vec<Slot> = (0..cluster.len()).filter(|from| *from != learner).filter(is_whole).collect();
    let sever = |severed| {
        handle.enter(|world| others.iter().for_each(|from| world.set_severed(*from, learner, severed)));
    };
    sever(true);
    // Messages from the storm may still be in flight, and each counts as contact with the leader.
    let deadline = handle.now() + 3 * election_ns + 5_000_000_000;
    let has_leader = || cluster.node(learner).is_some_and(|(node, _)| node.require_leader().is_ok());
    while has_leader() && handle.now() < deadline {
        handle.sleep(election_ns / 2).await;
    }
    let trusts = has_leader();
    sever(false);
    handle.enter(|world| world.count("judged: a learner that is cut off"));
    trusts.then(|| format!("the learner m{} is cut off, and still names a leader", learner + 1))
}
