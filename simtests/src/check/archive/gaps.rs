//! Archive gaps: a member continues its own history's chain whenever it has the necessary entries, and never continues
//! the chain of another history.
use super::CHECKER;
use crate::{
    plan::archive::Archive,
    world::{
        archive::{OnUpload, SimStore},
        cluster::Cluster,
    },
};
use detcd_archive::{Link, takeover::survey};
use detcd_core::{ClusterId, Replica};
use detcd_driver::ArchiveSettings;
use detcd_proto::raftpb::Entry;
use detcd_runtime_sim::{Milestone, Slot, World, observer};
use detcd_testkit::{at_once, shared::Shared};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

#[derive(Clone)]
pub struct Gaps {
    store: SimStore,
    cluster: ClusterId,
    /// Gaps are checked only if buffers never overflow and listings show every object.
    is_judged: bool,
    /// A member may delete objects that a slow or deposed uploader relies on.
    may_lose_objects: bool,
    seen: Shared<Seen>,
}

#[derive(Default)]
struct Seen {
    /// For each member, the index after which it has held every entry in memory during its current life.
    held_after: BTreeMap<Slot, u64>,
    chains: BTreeSet<String>,
    new_chains: Vec<NewChain>,
    /// The log line of an audit that found damage.
    damage: Option<String>,
}

/// A member started a new chain although the archive already had a chain.
struct NewChain {
    member: Slot,
    held_after: u64,
    /// The last index of the latest chain when the member listed the archive.
    archived: u64,
}

impl Gaps {
    pub fn new(plan: &Archive, store: &SimStore, cluster: &Cluster) -> Gaps {
        let is_judged =
            plan.store.list_lag_ms == 0 && plan.buffer_bytes >= ArchiveSettings::default().buffer_bytes;
        Gaps {
            store: store.clone(),
            cluster: cluster.config(0).cluster_id,
            is_judged,
            may_lose_objects: plan.keep_ms.is_some() || plan.second_uploader.is_some(),
            seen: Shared::default(),
        }
    }

    pub fn on_upload(&self) -> OnUpload {
        let gaps = self.clone();
        Arc::new(move |member, name, world| gaps.uploading(member, name, world))
    }

    fn uploading(&self, member: Slot, name: &str, world: &mut World) {
        let chain = name.split('/').nth(2).unwrap_or_default();
        if self.store.predecessor.is_some_and(|earlier| earlier.id.to_string() == chain) {
            world.report_violation(
                CHECKER,
                format!("m{} continues the chain of another cluster: {name}", member + 1),
            );
        }
        let mut seen = self.seen.lock();
        if !seen.chains.insert(chain.to_owned()) || !self.is_judged || seen.damage.is_some() {
            return;
        }
        let Some(objects) = self.store.history.lock().surveyed.get(&member).cloned() else { return };
        let tails = at_once(survey(&objects, self.cluster, None)).unwrap_or_default().tails;
        let latest =
            tails.first().filter(|tail| tail.link.is_known() && Some(tail.chain) != self.store.predecessor);
        if let (Some(tail), Some(&held_after)) = (latest, seen.held_after.get(&member)) {
            seen.new_chains.push(NewChain { member, held_after, archived: tail.last.index });
        }
    }

    fn configured(&self, member: Slot, replica: &Replica) {
        let first = replica.entries().next().map_or(replica.raft().last_index(), |entry| entry.index - 1);
        // After `--force-new-cluster`, a member always starts a new chain.
        let first = if replica.config().force_new_cluster { u64::MAX } else { first };
        let mut seen = self.seen.lock();
        let known = seen.held_after.entry(member).or_default();
        *known = first.max(*known);
    }

    /// Fails on an avoidable gap or a false audit alarm. Otherwise returns the number of new chains.
    pub fn judge(&self, log: &BTreeMap<u64, Entry>) -> Result<u64, String> {
        let seen = self.seen.lock();
        if let Some(line) = seen.damage.as_ref().filter(|_| !self.may_lose_objects) {
            return Err(format!("an audit of an intact archive fails: {line}"));
        }
        for &NewChain { member, held_after, archived } in &seen.new_chains {
            let proof = log.range(..=archived).rev().find(|(_, entry)| Link::begins_at(entry));
            if proof.is_some_and(|(index, _)| *index > held_after) {
                return Err(format!(
                    "m{} leaves a gap behind entry {archived} of the archive, although it has all entries from {} on",
                    member + 1,
                    held_after + 1
                ));
            }
        }
        Ok(seen.new_chains.len() as u64)
    }
}

observer! {
    impl Observer for Gaps (&mut self, _) {
        Noted { line, .. } if line.starts_with("Warn the archive cannot be restored") => {
            self.seen.lock().damage = Some(line.to_string());
        }
        Booting { member } => { self.seen.lock().held_after.remove(&member); }
        Reached { member, milestone, replica } if matches!(milestone, Milestone::MembershipApplied) => {
            self.configured(member, replica)
        }
    }
}
