//! The order of writes and their division into revisions, which matter to Kubernetes.
//!
//! - A revision has at most one object of each resource. The API server closes watches that lag behind a burst, and an
//!   informer resumes after the last revision that it saw, so it would never get the rest of that revision.
//! - Owners precede their dependents, which the garbage collector would delete otherwise.
//! - The Namespace object goes last, after a pause. Until it exists, admission refuses the replacements that controllers
//!   try to create for dependents that they have not seen yet.
//! - Until then, there is time for a pause before the dependents of dependents. A pod that the garbage collector sees
//!   before its ReplicaSet makes it examine the ReplicaSet, whose Deployment it may remember as deleted.
use crate::{Selection, Write, kubernetes};
use std::collections::{BTreeMap, BTreeSet};

/// Ends the search for a root in a cycle of owners.
const DEPTH_MAX: usize = 16;

/// Configuration precedes workloads. The ranks also order the built-in owners if values are encrypted.
fn rank(resource: &[u8]) -> u8 {
    match resource {
        b"apiextensions.k8s.io" => 0,
        b"configmaps"
        | b"limitranges"
        | b"networkpolicies"
        | b"persistentvolumeclaims"
        | b"persistentvolumes" => 1,
        b"rolebindings" | b"roles" | b"secrets" | b"serviceaccounts" | b"services" => 1,
        b"controllerrevisions" | b"endpointslices" | b"jobs" | b"replicasets" => 3,
        b"pods" => 4,
        b"events" => 5,
        b"namespaces" => 6,
        _ => 2,
    }
}

/// The number of trailing writes that create Namespace objects, if pods precede them.
fn held_back(writes: &[Write], selection: &Selection) -> usize {
    let is_of = |write: &Write, resource: &[u8]| {
        selection.path(write.record.key()).is_some_and(|path| path.resource == resource)
    };
    let is_held = |write: &&Write| is_of(write, b"namespaces") && write.guard == 0 && write.depth == 0;
    if writes.iter().any(|write| is_of(write, b"pods")) {
        writes.iter().rev().take_while(is_held).count()
    } else {
        0
    }
}

/// If a namespace is restored, moves the deeper dependents back. Returns the positions before which to pause.
pub(crate) fn stage(writes: &mut [Write], selection: &Selection) -> Vec<usize> {
    let first_held = writes.len() - held_back(writes, selection);
    if first_held == writes.len() {
        return Vec::new();
    }
    let stage = |write: &Write| write.depth.max(1);
    writes[..first_held].sort_by_key(stage);
    // The sort has changed the neighbours of dependents.
    writes.iter_mut().for_each(|write| write.starts_revision |= write.depth > 0);
    (1..first_held).filter(|at| stage(&writes[at - 1]) < stage(&writes[*at])).chain([first_held]).collect()
}

pub(crate) fn owners_first(mut writes: Vec<Write>, selection: &Selection) -> Vec<Write> {
    writes.sort_by(|left, right| left.record.key().cmp(right.record.key()));
    let (mut by_uid, mut owners) = (BTreeMap::new(), BTreeMap::new());
    for (at, write) in writes.iter().enumerate() {
        if let Some(metadata) = kubernetes::metadata(write.record.value()) {
            by_uid.insert(metadata.uid, at);
            owners.insert(at, metadata.owner_references);
        }
    }
    let owner = |at: &usize| owners.get(at)?.iter().find_map(|owner| by_uid.get(&owner.uid).copied());
    let place = |at: usize| {
        let (depth, root) =
            std::iter::successors(Some(at), owner).take(DEPTH_MAX).enumerate().last().unwrap_or((0, at));
        // A Deployment shares its revision with its current ReplicaSet.
        let newest_first = -writes[at].record.mod_revision();
        (
            selection.path(writes[root].record.key()).map(|path| rank(path.resource)),
            root,
            depth,
            newest_first,
            at,
        )
    };
    let mut places: Vec<_> = (0..writes.len()).map(place).collect();
    places.sort_unstable();
    let mut resources = BTreeSet::new();
    let divide = |(_, _, depth, _, at): (_, _, usize, _, usize)| {
        let record = &writes[at].record;
        let is_object = owners.contains_key(&at) || kubernetes::is_opaque(record.value());
        let resource = selection.path(record.key()).filter(|_| is_object).map(|path| path.resource);
        let starts_revision = resource.is_some_and(|resource| depth == 0 || resources.contains(resource));
        if starts_revision {
            resources.clear();
        }
        resources.extend(resource);
        Write { depth, starts_revision, ..writes[at].clone() }
    };
    places.into_iter().map(divide).collect()
}
