//! Reactions of Kubernetes to restored objects that an operator may not expect.
use detcd_undo::kubernetes::{Collision, Path, collisions, has_node_port, is_encrypted, is_terminating};
use detcd_undo::{CallError, Plan, Selection};

use super::{keys, live::Live};
use crate::go::quote;

/// The reason why the namespace controller would delete the restored objects again.
pub fn futility(plan: &Plan, selection: &Selection) -> Option<String> {
    // A wide selection may well include some terminating namespace that is not the point of the undo.
    let is_named = |key: &[u8]| {
        let name = selection.path(key).filter(|path| path.is_namespace()).and_then(|path| path.namespace);
        selection.namespaces.iter().any(|named| name == Some(named.as_bytes()))
    };
    let records = || plan.writes.iter().map(|write| &write.record);
    if let Some(record) = records().find(|record| is_named(record.key()) && is_terminating(record.value())) {
        return Some(format!(
            "{} already has a deletionTimestamp in this state, so Kubernetes would delete it again; choose an earlier moment",
            quote(record.key())
        ));
    }
    let key =
        plan.terminating.iter().find(|key| is_named(key) && records().all(|record| record.key() != *key))?;
    Some(format!(
        "Kubernetes is still deleting {}, and would delete the restored objects too. Wait until the namespace is gone; if it is stuck, stop kube-controller-manager and use --overwrite",
        quote(key)
    ))
}

pub fn warnings(plan: &Plan, selection: &Selection) -> Vec<String> {
    let count = |is_counted: fn(Path<'_>, &[u8]) -> bool| {
        let records = plan.writes.iter().map(|write| &write.record);
        records
            .filter(|record| {
                selection.path(record.key()).is_some_and(|path| is_counted(path, record.value()))
            })
            .count()
    };
    let counts = [
        (
            count(|_, value| is_terminating(value)),
            "objects that were already terminating will be deleted again",
        ),
        (
            count(|_, value| is_encrypted(value)),
            "values are encrypted at rest: the API server must still have their encryption key, or it cannot list their resource",
        ),
        (
            count(|path, _| path.resource == b"persistentvolumeclaims"),
            "PersistentVolumeClaims come back, but volumes that were reclaimed do not",
        ),
        (plan.terminating.len(), "namespaces are terminating now"),
        (
            plan.contested,
            "no order keeps controllers from replacing or deleting objects that are encrypted, or have an owner in an existing namespace: stop kube-controller-manager first",
        ),
        (
            count(|path, value| path.resource == b"services" && has_node_port(value)),
            "the API server can give these Services' node ports away for up to 3 minutes: create no Service until then",
        ),
    ];
    counts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!("{what} ({})", keys(*count)))
        .collect()
}

/// A refusal if a restored Service would take traffic from another Service.
pub async fn collision(
    live: &mut Live,
    plan: &Plan,
    selection: &Selection,
    warnings: &mut Vec<String>,
) -> Option<String> {
    let unchecked = |error: CallError| {
        warnings.push(format!("cannot check whether the Services' addresses are free: {}", error.0))
    };
    let describe = |Collision { address, restored, holder }| {
        format!("the {address} of {} now belongs to {}; ", quote(&restored), quote(&holder))
    };
    let found: String =
        collisions(live, selection, plan).await.map_err(unchecked).ok()?.into_iter().map(describe).collect();
    (!found.is_empty()).then(|| found + "leave the old Service out with --exclude, and create it anew")
}
