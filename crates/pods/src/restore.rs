//! Carries out an order to restore: a pod turns its source into a seed, the first data of a new cluster.
use crate::{
    Host, Origin, Pod, Pods, Source, Spec, Status,
    order::{self, Candidate},
    volume::{MEMBER, Pending, REPLACED, Record},
};
use detcd_driver::startup::restored::REVISION_BUMP;
use std::sync::Arc;

/// The pause after a refusal that has cost a listing of the archive, or the loading of a state.
const RETRY_MS: u64 = 10_000;

/// The beginning of 2025. Some clients, such as those in Lua, keep only 14 digits of a revision.
const REVISION_EPOCH_MS: u64 = 1_735_689_600_000;
const REVISIONS_PER_MS: u64 = 100;

/// The first revision of a restored cluster follows the wall clock, at a rate that no cluster sustains. So it also exceeds the
/// revisions of a predecessor that has left no trace.
fn first_revision(known: i64, wall_ms: u64) -> i64 {
    let clock = i64::try_from(wall_ms.saturating_sub(REVISION_EPOCH_MS).saturating_mul(REVISIONS_PER_MS))
        .unwrap_or(0);
    if known < clock { clock } else { known.saturating_add(REVISION_BUMP) }
}

/// The files from which a restore reads.
#[derive(Clone, Copy)]
pub(crate) enum Data {
    Upload(Source),
    Survivor,
    Replaced,
}

impl<H: Host> Pod<H> {
    /// Only the operator's spec permits a job's restore; a request alone does not.
    pub(crate) fn expect_upload(&self, generation: u64) -> Result<(), String> {
        let shared = self.shared();
        let is_due = generation == shared.spec.generation && generation > shared.record.generation;
        if self.settings.ordinal > 0 || !is_due || shared.spec.source_pod().is_some() || shared.must_reopen {
            return Err(format!("this pod expects no restore of generation {generation}"));
        }
        Ok(())
    }

    /// Advances an order whose source is on this pod's volume. An error is the reason why it waits.
    pub(crate) async fn restore_own_data(self: &Arc<Self>, spec: &Spec, pods: &Pods) -> Result<(), String> {
        let me = &pods[&self.settings.ordinal];
        if spec.source_pod() != Some(self.settings.ordinal)
            || pods.values().any(|pod| pod.generation >= spec.generation)
        {
            return Ok(());
        }
        // Such values may stay for good, so they are no reason to wait.
        if let Err(reason) = order::check_unused(spec.generation, pods.values().map(Status::last_order)) {
            if std::mem::replace(&mut self.shared().reported_order, spec.generation) != spec.generation {
                self.warn("the restore is refused", &reason);
            }
            return Ok(());
        }
        order::check_pods(spec, pods)?;
        let restore = async {
            if spec.survivor.is_none() {
                return self.restore(spec.generation, Data::Replaced, 0).await;
            }
            let revision = me.position().ok_or("the survivor has no data: name another source")?.revision;
            if me.running().is_none() {
                return self.restore(spec.generation, Data::Survivor, 0).await;
            }
            let candidate = Candidate {
                source: Source::Latest,
                revision,
                members: me.members().iter().map(|it| it.id).collect(),
            };
            order::check(spec, pods, &self.archived().await, &candidate)?;
            self.leave(Pending::Survive).await
        };
        self.with_backoff(spec, restore).await
    }

    /// Repeats a recent refusal in place of `attempt`, unless the spec has changed.
    pub(crate) async fn with_backoff(
        &self,
        spec: &Spec,
        attempt: impl Future<Output = Result<(), String>>,
    ) -> Result<(), String> {
        let last = self.shared().refusal.clone();
        if let Some((reason, ..)) =
            last.filter(|(_, refused, until)| refused == spec && self.host().now() < *until)
        {
            return Err(reason);
        }
        let (begun, result) = (self.host().now(), attempt.await);
        let until = self.host().now() + RETRY_MS.max(4 * (self.host().now() - begun));
        self.shared().refusal = result.clone().err().map(|reason| (reason, spec.clone(), until));
        result
    }

    pub(crate) async fn restore(
        self: &Arc<Self>,
        generation: u64,
        data: Data,
        revision_min: i64,
    ) -> Result<(), String> {
        let steps = async {
            let (state, source) = self
                .with_volume(move |_, volume| match data {
                    Data::Upload(source) => Ok((volume.load_upload()?, source)),
                    Data::Survivor => Ok((volume.load(MEMBER)?.0, Source::Latest)),
                    Data::Replaced => Ok((volume.load(REPLACED)?.0, Source::Backup)),
                })
                .await?;
            let members = state
                .view
                .members
                .iter()
                .map(|member| &member.id)
                .chain(&*state.view.removed)
                .map(|id| id.0)
                .collect();
            let candidate = Candidate { source, revision: state.view.keyspace.revision(), members };
            if !matches!(data, Data::Upload(_)) && state.view.members.is_empty() {
                return Err("the source has no data: name another source".to_owned());
            }
            let (pods, known) = self.check_present(generation, &candidate).await?;
            let now = self.host().wall_ms();
            let founded_at = pods.values().map(|pod| pod.origin.founded_at + 1).fold(now, u64::max);
            let pending = Some(Pending::Seed { forces_new_cluster: false });
            let record = Record { pending, ..self.new_record(generation, Origin { founded_at, spent: 0 }) };
            let (me, first) = (self.founder(), first_revision(known.max(revision_min), now));
            self.with_volume(move |_, volume| volume.draft(state, me, first, &record)).await?;
            // Writing can take minutes.
            self.check_present(generation, &candidate).await?;
            self.with_volume(|pod, volume| volume.publish_draft().map(|()| pod.shared().must_reopen = true))
                .await
        };
        self.clean_up_after(steps.await).await
    }

    /// A failed step may have filled the disk of a running member.
    pub(crate) async fn clean_up_after(self: &Arc<Self>, result: Result<(), String>) -> Result<(), String> {
        if result.is_err() {
            self.with_volume(|_, volume| volume.discard_work()).await?;
        }
        result
    }

    /// Returns the pods, and the highest revision that is known.
    async fn check_present(&self, generation: u64, candidate: &Candidate) -> Result<(Pods, i64), String> {
        let archived = self.archived().await;
        let (spec, pods) = self.poll().await?;
        if spec.generation != generation {
            return Err(format!("the order of generation {generation} was withdrawn"));
        }
        order::check(&spec, &pods, &archived, candidate)?;
        let positions =
            pods.values().filter_map(Status::position).chain(archived.ok().and_then(|it| it.last));
        let known = positions.map(|position| position.revision).fold(candidate.revision, i64::max);
        Ok((pods, known))
    }
}
