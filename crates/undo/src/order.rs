//! The order of writes and their division into revisions, which matter to Kubernetes. The rules follow from its sources.
//!
//! - A revision has at most one object of each resource. The API server closes watches that lag behind a burst, and an
//!   informer resumes after the last revision that it saw, so it would never get the rest of that revision.
//! - Owners precede their dependents, which the garbage collector would delete otherwise (`isDangling`).
//! - A pause follows an owner that has an owner. If the garbage collector sees a dependent first, it examines the owner
//!   (`addDependentToOwners`), whose own owner it remembers as deleted (`absentOwnerCache`).
//! - A ServiceAccount precedes its tokens (`syncSecret`), a claim its volume (`syncVolume`), and a Service its addresses
//!   (`syncIPAddress`).
//! - Encrypted objects hide their owners, so they follow all others, in the order of the built-in owners.
//! - A Namespace object follows its content. Until it exists, admission refuses the replacements that controllers try to
//!   create for dependents that they have not seen yet.
use crate::{
    Selection, Write,
    kubernetes::{self, Path},
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// Ends the search for a root in a cycle of owners.
const DEPTH_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Readable,
    Encrypted(u8),
    Namespaces,
    Volumes,
}

/// Pauses separate the stages, and no revision has two ranks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    stage: (Phase, usize),
    rank: u8,
    /// The object that this one follows closely, so that a controller has little time to replace it.
    root: usize,
    depth: usize,
}

/// Definitions and configuration precede workloads.
fn rank(resource: &[u8]) -> u8 {
    match resource {
        b"apiextensions.k8s.io" | b"minions" => 0,
        b"configmaps" | b"limitranges" | b"networkpolicies" | b"persistentvolumeclaims" => 1,
        b"rolebindings" | b"roles" | b"secrets" | b"serviceaccounts" | b"services" => 1,
        _ => 2,
    }
}

fn phase(resource: &[u8], is_encrypted: bool) -> Phase {
    match resource {
        b"ipaddresses" | b"persistentvolumes" => Phase::Volumes,
        _ if !is_encrypted || rank(resource) == 0 => Phase::Readable,
        _ if resource.contains(&b'.') => Phase::Encrypted(0),
        b"controllers" | b"cronjobs" | b"daemonsets" | b"deployments" | b"statefulsets" => {
            Phase::Encrypted(1)
        }
        b"jobs" | b"replicasets" | b"serviceaccounts" | b"services" => Phase::Encrypted(2),
        b"pods" => Phase::Encrypted(3),
        _ => Phase::Encrypted(4),
    }
}

struct Object<'a> {
    path: Path<'a>,
    is_encrypted: bool,
    has_owner: bool,
    /// The positions of the writes that must not follow this one.
    needs: Vec<usize>,
}

/// `None` for a key that is no Kubernetes object.
fn objects<'a>(writes: &'a [Write], selection: &Selection) -> Vec<Option<Object<'a>>> {
    let (mut by_uid, mut encrypted) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
    for (at, Write { record, .. }) in writes.iter().enumerate() {
        let Some(path) = selection.path(record.key()) else { continue };
        by_uid.extend(kubernetes::metadata(record.value()).map(|metadata| (metadata.uid, at)));
        if kubernetes::is_opaque(record.value()) {
            encrypted
                .entry((path.namespace.filter(|_| !path.is_namespace()), path.name))
                .or_default()
                .push((path, at));
        }
    }
    let object = |(at, Write { record, .. }): (usize, &'a Write)| {
        let (path, is_encrypted) = (selection.path(record.key())?, kubernetes::is_opaque(record.value()));
        let metadata = kubernetes::metadata(record.value()).or(is_encrypted.then(Default::default))?;
        let find = |kind: &str, name: &str, uid: &str| {
            let named = [path.namespace, None]
                .into_iter()
                .filter_map(|space| encrypted.get(&(space, name.as_bytes())));
            by_uid
                .get(uid)
                .or_else(|| named.flatten().find(|(path, _)| path.is_of_kind(kind)).map(|(_, at)| at))
                .copied()
        };
        let owners =
            metadata.owner_references.iter().filter_map(|owner| find(&owner.kind, &owner.name, &owner.uid));
        let account = metadata.service_account().and_then(|(name, uid)| find("ServiceAccount", name, uid));
        let needs = owners.chain(account).filter(|needed| *needed != at).collect();
        Some(Object { path, is_encrypted, has_owner: !metadata.owner_references.is_empty(), needs })
    };
    writes.iter().enumerate().map(object).collect()
}

pub(crate) struct Schedule {
    pub writes: Vec<Write>,
    pub pauses: Vec<usize>,
    pub contested: usize,
}

pub(crate) fn schedule(mut writes: Vec<Write>, selection: &Selection) -> Schedule {
    writes.sort_by(|left, right| left.record.key().cmp(right.record.key()));
    let (objects, path) = (objects(&writes, selection), |at: usize| selection.path(writes[at].record.key()));
    let is_kubernetes = (0..writes.len())
        .any(|at| objects[at].is_some() || path(at).is_some_and(|it| it.resource == b"pods"));
    let new_namespace =
        |at: usize| path(at).filter(|it| is_kubernetes && it.is_namespace() && writes[at].guard == 0);
    let closed = BTreeSet::from_iter((0..writes.len()).filter_map(new_namespace).map(|path| path.namespace));
    let is_open = |object: &Object<'_>, place: Place| {
        !closed.contains(&object.path.namespace) || place.stage.0 >= Phase::Namespaces
    };
    let mut places = Vec::from_iter(objects.iter().enumerate().map(|(at, object)| {
        let (phase, rank, root) = match object {
            _ if new_namespace(at).is_some() => (Phase::Namespaces, 0, at),
            Some(it) if it.needs.is_empty() => {
                (phase(it.path.resource, it.is_encrypted), rank(it.path.resource), at)
            }
            Some(it) => (phase(it.path.resource, false), 0, 0),
            None => (Phase::Readable, 0, at),
        };
        Place { stage: (phase, 0), rank, root, depth: 0 }
    }));
    let known = || objects.iter().enumerate().filter_map(|(at, object)| Some((at, object.as_ref()?)));
    for (at, object) in (0..DEPTH_MAX).flat_map(|_| known()) {
        for (owner, place) in
            Vec::from_iter(object.needs.iter().filter_map(|it| Some((objects[*it].as_ref()?, places[*it]))))
        {
            // During a pause, these would replace all their pods.
            let is_eager = matches!(owner.path.resource, b"jobs" | b"replicasets") && is_open(owner, place);
            places[at] = places[at].max(if (owner.has_owner || owner.is_encrypted) && !is_eager {
                Place { stage: (place.stage.0, place.stage.1 + 1), rank: 0, root: at, depth: 0 }
            } else {
                Place { depth: place.depth + 1, ..place }
            });
        }
    }
    let is_contested = |(at, object): &(usize, &Object<'_>)| match object.path.resource {
        b"configmaps" | b"secrets" if object.is_encrypted => false,
        _ => {
            object.is_encrypted
                || object.has_owner && object.path.namespace.is_some() && is_open(object, places[*at])
        }
    };
    let order = pack(&writes, &objects, &places);
    let previous = |nth: usize| order[nth.saturating_sub(1)];
    let write = |(nth, (revision, at)): (usize, &(usize, usize))| Write {
        starts_revision: *revision != previous(nth).0,
        ..writes[*at].clone()
    };
    Schedule {
        writes: order.iter().enumerate().map(write).collect(),
        pauses: (0..order.len())
            .filter(|nth| places[order[*nth].1].stage != places[previous(*nth).1].stage)
            .collect(),
        contested: known().filter(is_contested).count(),
    }
}

/// Gives each write the earliest revision that the rules allow. Returns the revisions and writes, in the order of writing.
fn pack(writes: &[Write], objects: &[Option<Object<'_>>], places: &[Place]) -> Vec<(usize, usize)> {
    let mut order = Vec::from_iter(0..writes.len());
    // A Deployment shares its revision with its current ReplicaSet.
    order.sort_by_key(|at| (places[*at], Reverse(writes[*at].record.mod_revision())));
    let (mut revisions, mut end) = (vec![0; writes.len()], 0);
    for group in
        order.chunk_by(|a, b| (places[*a].stage, places[*a].rank) == (places[*b].stage, places[*b].rank))
    {
        let (first, mut free) = (end, BTreeMap::new());
        for family in group.chunk_by(|a, b| places[*a].root == places[*b].root) {
            let collections = family.iter().filter_map(|at| Some(objects[*at].as_ref()?.path.collection));
            let start =
                collections.filter_map(|collection| free.get(collection).copied()).fold(first, usize::max);
            for &at in family {
                revisions[at] = start;
                if let Some(object) = &objects[at] {
                    let free = free.entry(object.path.collection).or_default();
                    revisions[at] =
                        object.needs.iter().map(|it| revisions[*it]).fold(start.max(*free), usize::max);
                    *free = revisions[at] + 1;
                }
                end = end.max(revisions[at] + 1);
            }
        }
    }
    order.sort_by_key(|at| revisions[*at]);
    order.into_iter().map(|at| (revisions[at], at)).collect()
}
