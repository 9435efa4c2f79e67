//! A simulated object store that outlives the members. Uploads are atomic. Requests can be slow, fail, lose their
//! responses or be reordered, and listings can be stale.
mod predecessor;

use super::cluster::Cluster;
use crate::plan::archive::{Archive, StoreFaults};
use bytes::Bytes;
use detcd_archive::{Answer, ChainName, Listing, Memory, Object, Store, StoreError};
use detcd_driver::ArchiveTarget;
use detcd_runtime_sim::{Concern, Event, Rng, Slot, World, WorldHandle, wall_nanos};
use detcd_testkit::begins_retention;
use detcd_testkit::shared::Shared;
use std::{collections::BTreeMap, sync::Arc};

#[derive(Clone)]
pub struct SimStore {
    pub live: Memory,
    /// The archive as if nothing had been removed.
    pub ever: Memory,
    /// The chain of an earlier cluster.
    pub predecessor: Option<ChainName>,
    pub history: Shared<History>,
    plan: Arc<Archive>,
    rng: Shared<Rng>,
    handle: WorldHandle,
}

/// Facts about the requests, for checkers.
#[derive(Default)]
pub struct History {
    /// When each object appeared.
    appeared: BTreeMap<String, u64>,
    /// The objects at the last time that each member looked for a chain to continue.
    pub surveyed: BTreeMap<Slot, Memory>,
    /// When each member's retention last received its listing of entry files. It lists the full copies next.
    retention_listed: BTreeMap<Slot, u64>,
    /// The latest wall clock of any member at the start of a retention run, in milliseconds.
    pub retention_ms: u64,
    /// A full copy took so long that retention removed a part of it before its manifest came.
    pub has_overtaken_copy: bool,
}

/// Called with the object's name before each upload to a chain.
pub type OnUpload = Arc<dyn Fn(Slot, &str, &mut World) + Send + Sync>;

/// One member's access to the store.
struct Access {
    store: SimStore,
    member: Slot,
    on_upload: OnUpload,
}

/// When a request takes effect, and when and how it is answered.
struct Fate {
    acts_ns: Option<u64>,
    answered_ns: u64,
    fault: Option<&'static str>,
}

impl SimStore {
    pub fn new(seed: u64, plan: &Archive, cluster: &Cluster) -> SimStore {
        let live = Memory::default();
        let predecessor = plan.predecessor.map(|entries| predecessor::write(&live, cluster, entries));
        SimStore {
            ever: live.copy(),
            live,
            predecessor,
            history: Shared::default(),
            plan: Arc::new(plan.clone()),
            rng: Shared::new(Rng::split(seed, Concern::Links, 900)),
            handle: cluster.handle().clone(),
        }
    }

    /// Gives the store to all members that start from now on.
    pub fn connect(&self, world: &mut World, on_upload: OnUpload) {
        let store = self.clone();
        world.archive = Some(Arc::new(move |member| ArchiveTarget {
            settings: store.plan.settings(member),
            directory: 0,
            store: Arc::new(Access { store: store.clone(), member, on_upload: on_upload.clone() }),
        }));
    }

    fn fate(&self, world: &World, is_upload: bool) -> Fate {
        let none = StoreFaults::NONE;
        let (faults, rng) = (if world.is_calm { &none } else { &self.plan.store }, &mut *self.rng.lock());
        let answered_ns = faults.latency.draw(rng);
        let (now_ms, acts_ns) = (world.now() / 1_000_000, Some(rng.below(answered_ns)));
        let outage = faults.outages.iter().find(|outage| {
            (outage.at_ms..outage.at_ms + outage.for_ms).contains(&now_ms) && (is_upload || !outage.is_full)
        });
        let (acts_ns, fault) = match outage {
            Some(outage) if outage.is_full => (None, Some("store: full")),
            Some(_) => (None, Some("store: down")),
            None if rng.permille(faults.failed_permille) => (None, Some("store: request failed")),
            None if rng.permille(faults.unanswered_permille) => (acts_ns, Some("store: answer lost")),
            None if rng.permille(faults.overdue_permille) => {
                (Some(answered_ns + rng.below(300_000_000)), Some("store: request acts after its timeout"))
            }
            None => (acts_ns, None),
        };
        Fate { acts_ns, answered_ns, fault }
    }

    fn insert(&self, name: String, bytes: Bytes, now: u64) {
        let mut history = self.history.lock();
        history.appeared.entry(name.clone()).or_insert(now);
        if let Some(copy) = name.strip_suffix("json") {
            let (ever, live) = (self.ever.objects(), self.live.objects());
            history.has_overtaken_copy |=
                ever.keys().any(|part| part.starts_with(copy) && !live.contains_key(part));
        }
        if !name.ends_with(".expired") {
            self.ever.objects().insert(name.clone(), bytes.clone());
        }
        self.live.objects().insert(name, bytes);
    }

    fn listed(&self, listing: &Listing, world: &mut World) -> Vec<Object> {
        let mut objects = self.live.listed(&Listing { limit: None, ..listing.clone() });
        let (history, rng, all) = (self.history.lock(), &mut *self.rng.lock(), objects.len());
        let lag_ns = if world.is_calm { 0 } else { self.plan.store.list_lag_ms * 1_000_000 };
        let is_young =
            |object: &Object| history.appeared.get(&object.name).is_some_and(|at| world.now() < at + lag_ns);
        objects.retain(|object| !(is_young(object) && rng.permille(700)));
        if objects.len() < all {
            world.count("store: listing lacks new objects");
        }
        // A short page means that no object follows, so hidden objects must not count.
        objects.truncate(listing.limit.unwrap_or(usize::MAX));
        objects.reverse();
        objects
    }
}

impl Access {
    /// Waits for the response to a request. The request can take effect even if the member dies meanwhile.
    async fn request(
        &self,
        verb: &str,
        name: &str,
        act: impl FnOnce(&SimStore, u64) + Send + 'static,
    ) -> Result<(), StoreError> {
        let Fate { answered_ns, fault, .. } = self.store.handle.enter(|world| {
            let (fate, store) = (self.store.fate(world, verb == "put"), self.store.clone());
            let line = format!("Debug store {verb} {name}: {}", fate.fault.unwrap_or("ok"));
            world.record(&Event::Note { member: self.member, line: &line });
            world.count(fate.fault.unwrap_or("store: request answered"));
            if let Some(ns) = fate.acts_ns {
                world.after(ns, move |world| act(&store, world.now()));
            }
            fate
        });
        self.store.handle.sleep(answered_ns).await;
        fault.map_or(Ok(()), |fault| Err(StoreError::Failed(fault.to_owned())))
    }
}

impl Store for Access {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        if !name.starts_with("probes/") {
            self.store.handle.enter(|world| (self.on_upload)(self.member, name, world));
        }
        let owned = name.to_owned();
        Box::pin(self.request("put", name, move |store, now| store.insert(owned, bytes, now)))
    }

    fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Bytes> {
        Box::pin(async move {
            self.request("get", name, |_, _| ()).await?;
            self.store.live.get(name).await
        })
    }

    fn list<'a>(&'a self, listing: &'a Listing) -> Answer<'a, Vec<Object>> {
        let (now, wall_ns) = self.store.handle.enter(|world| (world.now(), wall_nanos(world, self.member)));
        let mut history = self.store.history.lock();
        if begins_retention(&listing.folder) {
            history.retention_ms = history.retention_ms.max(wall_ns.div_ceil(1_000_000));
        } else if listing.folder.starts_with("full")
            && listing.after.is_none()
            && history.retention_listed.remove(&self.member) != Some(now)
        {
            history.surveyed.insert(self.member, self.store.live.copy());
        }
        Box::pin(async move {
            self.request("list", &listing.folder, |_, _| ()).await?;
            if begins_retention(&listing.folder) {
                let now = self.store.handle.now();
                self.store.history.lock().retention_listed.insert(self.member, now);
            }
            Ok(self.store.handle.enter(|world| self.store.listed(listing, world)))
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        if !name.starts_with("probes/") {
            self.store.handle.enter(|world| world.count("store: object removed"));
        }
        let owned = name.to_owned();
        Box::pin(self.request("delete", name, move |store, _| drop(store.live.objects().remove(&owned))))
    }
}
