//! Reads restored keys back, because controllers may delete or replace them.
use crate::{CallError, Cluster, Outcome, Plan, Progress, cluster, kubernetes};
use std::collections::BTreeSet;

/// The time for controllers to react. The namespace controller waits 5 seconds before it deletes.
const REACTION_PAUSES: u32 = 10;

/// Sets [`Progress::gone`], after [`apply`](crate::apply).
pub async fn verify(
    cluster: &mut impl Cluster,
    plan: &Plan,
    progress: &mut Progress,
) -> Result<(), CallError> {
    if plan.writes.iter().any(|write| plan.is_object(&write.record)) {
        for _ in 0..REACTION_PAUSES {
            cluster.pause().await;
        }
    }
    progress.gone = gone(cluster, plan, progress, b"").await?;
    Ok(())
}

/// The positions of the writes so far, with this prefix, whose keys are deleted or belong to another object.
async fn gone(
    cluster: &mut impl Cluster,
    plan: &Plan,
    progress: &Progress,
    prefix: &[u8],
) -> Result<Vec<usize>, CallError> {
    let should_stay = |at: &usize| {
        let (record, outcome) = (&plan.writes[*at].record, progress.outcomes[*at]);
        // The control plane creates its own objects again, such as IPAddresses, and those are as good.
        let needs_uid = || {
            plan.selection.path(record.key()).is_some_and(|path| path.resource == b"persistentvolumeclaims")
                || kubernetes::metadata(record.value()).is_some_and(|it| !it.owner_references.is_empty())
        };
        record.key().starts_with(prefix)
            && record.lease() == 0
            && (outcome == Outcome::Written || outcome == Outcome::Conflict && needs_uid())
            && !kubernetes::is_terminating(record.value())
    };
    let (checked, mut gone) = (Vec::from_iter((0..progress.outcomes.len()).filter(should_stay)), Vec::new());
    let keys = Vec::from_iter(checked.iter().map(|at| plan.writes[*at].record.key()));
    cluster::get_each(cluster, &keys, |nth, live| {
        let (at, record) = (checked[nth], &plan.writes[checked[nth]].record);
        let stays = live.is_some_and(|live| {
            !plan.is_object(record)
                || match kubernetes::metadata(record.value()).zip(kubernetes::metadata(&live.value)) {
                    Some((restored, live)) => live.is_alive_with(&restored.uid),
                    None => {
                        progress.outcomes[at] == Outcome::Written
                            && Some(live.create_revision) <= progress.revision_of(at)
                    }
                }
        });
        gone.extend((!stays).then_some(at));
    })
    .await?;
    Ok(gone)
}

/// The positions of the volumes that Kubernetes would release and delete with their disks, because their claims are not in place.
pub(crate) async fn unclaimed_volumes(
    cluster: &mut impl Cluster,
    plan: &Plan,
    progress: &Progress,
) -> Result<BTreeSet<usize>, CallError> {
    let prefix = [&plan.selection.kubernetes_prefix[..], b"persistentvolumeclaims/"].concat();
    let lost =
        gone(cluster, plan, progress, &prefix).await?.into_iter().map(|at| plan.writes[at].record.key());
    let doubtful = BTreeSet::from_iter(
        lost.chain(plan.recreated.iter().map(|key| &key[..]).filter(|key| key.starts_with(&prefix))),
    );
    let (mut unclaimed, mut claims) = (BTreeSet::new(), Vec::new());
    for (at, write) in plan.writes.iter().enumerate().filter(|(_, write)| plan.is_volume(write)) {
        if let Some((name, uid)) = kubernetes::vital_claim(write.record.value()) {
            claims.push((at, [&prefix, name.as_bytes()].concat(), uid));
        } else if kubernetes::is_opaque(write.record.value()) && !doubtful.is_empty() {
            unclaimed.insert(at);
        }
    }
    cluster::get_each(cluster, &Vec::from_iter(claims.iter().map(|(_, key, _)| &key[..])), |nth, live| {
        let (at, key, uid) = &claims[nth];
        let is_claim = |value: &[u8]| {
            kubernetes::metadata(value).map_or(!doubtful.contains(&key[..]), |it| it.is_alive_with(uid))
        };
        unclaimed.extend(live.is_none_or(|live| !is_claim(&live.value)).then_some(*at));
    })
    .await?;
    Ok(unclaimed)
}
