//! A client that writes through the ready pods, and the invariants. They judge by what the client and the operator have done.
use super::{
    Kubernetes, MACHINES, REFRESH_MS, ROLLBACK_WINDOW_MS, SLOTS,
    helm::{Backup, Values, snapshot},
    machine::{Role, Task},
    place,
};
use bytes::Bytes;
use detcd_archive::restore::Target;
use detcd_core::{ClusterId, MemberId, View};
use detcd_driver::Caller;
use detcd_pods::{Host as _, Running, Start, State};
use detcd_proto::etcdserverpb::PutRequest;
use detcd_testkit::property::Checked;
use futures_util::FutureExt as _;
use std::collections::{BTreeMap, BTreeSet};

/// No decision can account for an event that is more recent than two polls.
const REACTION_MS: u64 = 8_000;
const WRITE_INTERVAL_MS: u64 = 3_000;

/// The member of a volume, as it has run last.
pub struct Held {
    member: Running,
    /// The time at which the pod has moved the data aside.
    retired_at: Option<u64>,
    /// Whether the operator has asked for a size without this pod.
    is_dismissed: bool,
}

#[derive(Debug)]
struct Write {
    key: Bytes,
    cluster: u64,
    revision: i64,
    /// Of the acknowledgement.
    time: u64,
}

struct Order {
    values: Values,
    /// The time at which the values have taken this generation.
    given_at: u64,
    /// Whether a cluster has worked when the order reached the pods.
    has_met_quorum: bool,
}

/// A new cluster, whose first state has not been seen yet.
struct Birth {
    /// The clusters and revisions that volumes and the archive still had.
    available: Vec<(u64, i64)>,
    highest_revision: i64,
}

#[derive(Default)]
pub struct Ledger {
    pub snapshots: Vec<Bytes>,
    writes: Vec<Write>,
    writer: Option<Task<Option<Write>>>,
    written_at: u64,
    orders: Vec<Order>,
    /// With their releases, oldest first.
    clusters: Vec<(ClusterId, usize)>,
    births: BTreeMap<u64, Birth>,
    learners: BTreeSet<MemberId>,
    /// For each machine that has a restored state: since when, and the fewest pods that the release has had since.
    seeds: BTreeMap<usize, (u64, usize)>,
    /// Recent sizes of the release, with the last time of each.
    sizes: BTreeMap<u8, u64>,
}

impl Ledger {
    pub fn first_cluster(&self) -> Option<ClusterId> {
        self.clusters.iter().find(|(_, release)| *release == 0).map(|(cluster, _)| *cluster)
    }
}

impl Order {
    /// Whether the operator has given up this write. `wall_ms` is the wall clock at time 0.
    fn names(&self, write: &Write, wall_ms: u64) -> bool {
        let Values { spec, backup } = &self.values;
        let is_timely = write.time < self.given_at + ROLLBACK_WINDOW_MS + 2 * REFRESH_MS + REACTION_MS;
        let is_rollback = self.has_met_quorum && is_timely;
        spec.discard.iter().any(|named| named.cluster == write.cluster && named.revision >= write.revision)
            || match backup {
                Some(Backup::Archive(request)) => match request.target {
                    Target::Time(time) => is_timely && wall_ms + write.time + REACTION_MS > time,
                    _ => is_rollback && write.time > self.given_at,
                },
                _ => spec.generation > 0 && spec.survivor.is_none() && is_rollback,
            }
    }
}

impl Kubernetes {
    pub(super) fn running(&self, slot: usize) -> Option<&Running> {
        self.claims[slot].status()?.running()
    }

    pub(super) fn leader(&self, release: usize) -> Option<usize> {
        self.pods(release)
            .find(|slot| self.running(*slot).is_some_and(|member| member.leader == Some(member.id)))
    }

    /// The cluster of a pod that is behind the Service.
    pub(super) fn ready_cluster(&self, slot: usize) -> Option<u64> {
        let member =
            self.running(slot).filter(|member| member.leader.is_some() && is_voter(member, member.id))?;
        self.claims[slot].process.as_ref()?.pod.readiness().ok().map(|()| member.cluster)
    }

    fn members(&self) -> impl Iterator<Item = &Running> + Clone {
        self.pods(0).filter_map(|slot| self.running(slot))
    }

    fn has_quorum(&self, member: &Running) -> bool {
        let voters = member.members.iter().filter(|member| !member.is_learner).count();
        self.members().filter(|other| is_voter(member, other.id)).count() > voters / 2
    }

    fn is_calm_for(&self, span_ms: u64) -> bool {
        self.now() > self.disturbed_at + span_ms
            && self.pods(0).all(|slot| self.claims[slot].cut_until < self.now())
    }

    /// No pod can know the claims beyond the smallest size that may still be in a ConfigMap.
    fn known_pods(&self) -> usize {
        let recent = self.ledger.sizes.iter().find(|(_, at)| self.now() < **at + REFRESH_MS + REACTION_MS);
        recent.map_or(0, |(size, _)| usize::from(*size))
    }

    pub(super) fn note_order(&mut self, release: usize, values: &Values) {
        if release == 0 {
            let last = self
                .ledger
                .orders
                .last()
                .filter(|last| last.values.spec.generation == values.spec.generation);
            let (given_at, has_met_quorum) =
                last.map_or((self.now(), false), |last| (last.given_at, last.has_met_quorum));
            self.ledger.orders.push(Order { values: values.clone(), given_at, has_met_quorum });
        }
    }

    pub(super) fn observe(&mut self) -> Checked {
        let (now, release) = (self.now(), &self.releases[0]);
        self.ledger.sizes.extend([(release.size, now), (release.values.spec.replicas, now)]);
        (0..MACHINES).try_for_each(|slot| self.observe_pod(slot))?;
        if self.members().any(|member| self.has_quorum(member)) {
            let arriving =
                self.ledger.orders.iter_mut().filter(|order| now < order.given_at + REFRESH_MS + REACTION_MS);
            arriving.for_each(|order| order.has_met_quorum = true);
        }
        let ready = Vec::from_iter(self.pods(0).filter_map(|slot| Some((slot, self.ready_cluster(slot)?))));
        if self.members().filter(|member| member.leader == Some(member.id)).count() > 1
            && self.is_calm_for(REACTION_MS)
        {
            self.stage.count("pods: two clusters");
            // After `kubectl scale`, the pods do not know of each other.
            let mut known = ready.iter().filter(|(slot, _)| *slot < self.known_pods());
            ensure!(known.all(|(_, cluster)| *cluster == ready[0].1), "two clusters are ready: {ready:x?}");
        }
        let acknowledged = self.ledger.writer.as_ref().and_then(Task::result).flatten();
        self.ledger.writes.extend(acknowledged.map(|write| Write { time: now, ..write }));
        if now < self.ledger.written_at + WRITE_INTERVAL_MS || ready.is_empty() {
            return Ok(());
        }
        let (slot, cluster) = *self.rng.pick(&ready);
        let Some(node) = self.stage.node(slot) else { return Ok(()) };
        let state = node.latest();
        let wants_auth = self.releases[0].values.spec.auth && self.is_calm_for(REFRESH_MS + REACTION_MS);
        ensure!(!wants_auth || state.view.auth.is_enabled(), "m{} is ready without authentication", slot + 1);
        self.check_removals(&state.view)?;
        if self.ledger.snapshots.is_empty() || self.rng.permille(50) {
            self.ledger.snapshots.push(snapshot(state.view.clone(), &state.log_position));
        }
        let (key, root) =
            (Bytes::from(format!("w/{now}")), node.with_caller(Caller::default().with_common_name("root")));
        let write = async move {
            let header = root.put(PutRequest { key: key.clone(), ..Default::default() }).await.ok()?.header?;
            Some(Write { key, cluster, revision: header.revision, time: now })
        };
        (self.ledger.writer, self.ledger.written_at) = (Some(Task::spawn(&self.stage.handle, write)), now);
        Ok(())
    }

    fn observe_pod(&mut self, slot: usize) -> Checked {
        let (now, known) = (self.now(), self.known_pods());
        let wanted =
            self.releases[0].hook.as_ref().map_or(known, |hook| known.min(hook.values.spec.replicas.into()));
        self.ledger.seeds.entry(slot).and_modify(|(_, fewest)| *fewest = known.min(*fewest));
        let claim = &mut self.claims[slot];
        claim.held.iter_mut().for_each(|held| held.is_dismissed |= slot >= wanted);
        let Some(process) = &mut claim.process else { return Ok(()) };
        let status = process.pod.status();
        let before = std::mem::replace(&mut process.status, status.clone());
        match &status.state {
            State::Running(member) => {
                let is_dismissed =
                    claim.held.as_ref().is_some_and(|held| held.member.id == member.id && held.is_dismissed);
                claim.held = Some(Held { member: member.clone(), retired_at: None, is_dismissed });
                self.ledger.seeds.remove(&slot);
            }
            State::Empty { .. } => {
                claim.held.iter_mut().for_each(|held| held.retired_at = held.retired_at.or(Some(now)));
                self.ledger.seeds.remove(&slot);
            }
            State::Seed => _ = self.ledger.seeds.entry(slot).or_insert((now, known)),
            _ => {}
        }
        if std::mem::discriminant(&before.state) != std::mem::discriminant(&status.state)
            || (before.origin, &before.waits_for, before.members())
                != (status.origin, &status.waits_for, status.members())
        {
            self.log(&format!("m{}: {status:x?}", slot + 1));
        }
        if let Some((old, new)) = before.leading().zip(status.leading()).filter(|_| place(slot).0 == 0) {
            ensure!(
                !self.has_quorum(old) || self.has_quorum(new) || !self.is_calm_for(REACTION_MS),
                "a change of members has cost the quorum"
            );
        }
        let voter = status.running().filter(|member| is_voter(member, member.id));
        let birth = voter.and_then(|member| self.ledger.births.remove(&member.cluster));
        let first = birth.and_then(|birth| Some((birth, self.stage.node(slot)?.latest())));
        first.map_or(Ok(()), |(birth, state)| self.check_birth(&birth, status.generation, &state.view))
    }

    pub(super) fn check_start(
        &mut self,
        slot: usize,
        start: Start,
        id: MemberId,
        cluster: ClusterId,
    ) -> Checked {
        let release = place(slot).0;
        ensure!(
            start == Start::OnData || self.ledger.learners.insert(id),
            "member {id} starts again without its data"
        );
        if let Some((_, owner)) = self.ledger.clusters.iter().find(|(known, _)| *known == cluster) {
            ensure!(
                *owner == release,
                "m{} starts in cluster {cluster}, which is another release's",
                slot + 1
            );
            return Ok(());
        }
        if release == 0 {
            let (since, known) =
                self.ledger.seeds.get(&slot).copied().unwrap_or((self.now(), self.known_pods()));
            let held = self.claims[..known].iter().filter_map(|claim| claim.held.as_ref());
            let held =
                held.filter(|held| start == Start::AsFounder || held.retired_at.is_none_or(|at| at >= since));
            let available =
                held.map(|held| (held.member.cluster, held.member.revision)).chain(self.archived(since));
            let earlier = self.ledger.writes.iter().filter(|write| write.time < since);
            let birth = Birth {
                available: available.collect(),
                highest_revision: earlier.fold(0, |max, it| it.revision.max(max)),
            };
            self.ledger.births.insert(cluster.0, birth);
        } else if start == Start::OnData {
            self.stage.count("pods: clone became a cluster");
        }
        self.ledger.clusters.push((cluster, release));
        Ok(())
    }

    /// The revision of the release's last cluster that had reached the archive well before this time.
    fn archived(&self, time: u64) -> Option<(u64, i64)> {
        let (store, (cluster, _)) =
            (&**self.archive.as_ref()?, self.ledger.clusters.iter().rfind(|it| it.1 == 0)?);
        let mut chains = detcd_archive::chains(store, Some(*cluster)).now_or_never()?.ok()?;
        let chain = chains.last_mut().filter(|chain| !chain.copies.is_empty())?;
        chain.list_files(store, 0, None).now_or_never()?.ok()?;
        let file =
            chain.files.iter().rfind(|file| file.last.time + REACTION_MS < self.wall_at_zero() + time)?;
        Some((cluster.0, file.last.revision))
    }

    fn wall_at_zero(&self) -> u64 {
        self.machine(Role::Job { is_blind: false }).wall_ms() - self.now()
    }

    /// A new cluster lacks no write that was still available, unless its order has named it.
    fn check_birth(&self, birth: &Birth, generation: u64, view: &View) -> Checked {
        let orders = self.ledger.orders.iter().filter(|order| order.values.spec.generation == generation);
        let Values { spec, backup } = &orders.clone().next_back().ok_or("a restore had no order")?.values;
        self.stage.count(match backup {
            _ if generation == 0 => "pods: founded",
            Some(Backup::Snapshot(_)) => "pods: restored a snapshot",
            Some(Backup::Archive(_)) => "pods: restored from the archive",
            None if spec.survivor.is_some() => "pods: restored a survivor",
            None => "pods: restored replaced data",
        });
        let revision = view.keyspace.revision();
        ensure!(
            generation == 0 || revision > birth.highest_revision,
            "revision {revision} follows {}",
            birth.highest_revision
        );
        // The old claims of earlier clusters were given up when their successors began.
        let is_available =
            |cluster: &&(ClusterId, usize)| birth.available.iter().any(|(id, _)| *id == cluster.0.0);
        let Some((ClusterId(last), _)) = self.ledger.clusters.iter().rfind(is_available) else {
            return Ok(());
        };
        for write in self.ledger.writes.iter().filter(|write| write.cluster == *last) {
            let is_available = birth
                .available
                .iter()
                .any(|(cluster, revision)| cluster == last && write.revision <= *revision);
            let is_named = || orders.clone().any(|order| order.names(write, self.wall_at_zero()));
            ensure!(
                !is_available || view.keyspace.current(&write.key).is_some() || is_named(),
                "generation {generation} has lost {write:?}"
            );
        }
        Ok(())
    }

    fn check_removals(&self, view: &View) -> Checked {
        for (slot, held) in SLOTS[0].clone().filter_map(|slot| Some((slot, self.claims[slot].held.as_ref()?)))
        {
            let is_intact =
                is_voter(&held.member, held.member.id) && held.retired_at.is_none() && !held.is_dismissed;
            ensure!(
                !is_intact || !view.removed.contains(&MemberId(held.member.id)),
                "the intact voter on m{} is removed",
                slot + 1
            );
        }
        Ok(())
    }

    fn has_one_cluster(&self) -> bool {
        BTreeSet::from_iter(self.members().map(|member| member.cluster)).len() == 1
    }

    pub(super) fn check_hook(
        &self,
        replicas: u8,
        is_blind: bool,
        result: &Result<String, String>,
    ) -> Checked {
        let is_whole = self.has_one_cluster() && self.members().count() == self.pods(0).len();
        let process = self.leader(0).filter(|_| is_whole).and_then(|slot| self.claims[slot].process.as_ref());
        // The hook may have seen a removal since the last tick.
        let Some(leader) = process.map(|process| process.pod.status()) else { return Ok(()) };
        let deleted = replicas..self.releases[0].size;
        let loses_voter = leader
            .members()
            .iter()
            .any(|it| !it.is_learner && it.ordinal.is_some_and(|it| deleted.contains(&it)));
        let is_healthy = !is_blind
            && self.is_calm_for(50_000)
            && self.releases[0].size == self.releases[0].values.spec.replicas;
        match result {
            Ok(_) => ensure!(
                !loses_voter || !self.is_calm_for(REACTION_MS / 2),
                "the hook leaves a voter without a pod"
            ),
            Err(reason) => ensure!(!is_healthy, "the hook fails on a healthy cluster: {reason}"),
        }
        Ok(())
    }

    /// Only a lost majority, two clusters, `kubectl scale` or a finished job for the password justify manual work.
    pub(super) fn needs_operator(&self) -> bool {
        let (release, newest) = (&self.releases[0], self.members().max_by_key(|member| member.applied));
        let has_auth = || {
            self.leader(0)
                .and_then(|slot| self.stage.node(slot))
                .is_some_and(|it| it.latest().view.auth.is_enabled())
        };
        !self.has_one_cluster()
            || newest.is_none_or(|newest| !self.has_quorum(newest))
            || release.size != release.values.spec.replicas
            || release.values.spec.auth && !release.has_auth_job && !has_auth()
    }

    pub(super) fn check_final_state(&self) -> Checked {
        let leader = self.leader(0).and_then(|slot| self.stage.node(slot)).ok_or("no leader")?;
        let (state, cluster) = (leader.latest(), leader.config().cluster_id.0);
        let lost = self
            .ledger
            .writes
            .iter()
            .find(|it| it.cluster == cluster && state.view.keyspace.current(&it.key).is_none());
        lost.map_or(Ok(()), |write| Err(format!("the cluster has lost its own {write:?}")))
    }
}

fn is_voter(according_to: &Running, id: u64) -> bool {
    according_to.members.iter().any(|member| member.id == id && !member.is_learner)
}
