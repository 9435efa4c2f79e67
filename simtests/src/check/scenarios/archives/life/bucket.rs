//! An object store with lasting faults of single methods, and a log of its requests.
use crate::world::shared::Shared;
use bytes::Bytes;
use detcd_archive::{Answer, Listing, Memory, Object, Store, StoreError};
use detcd_runtime_sim::{Event, Slot, WorldHandle};
use std::ops::Range;

/// The methods of the port, with uploads divided by their object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    PutFile,
    PutPart,
    PutManifest,
    Get,
    List,
    Delete,
}

impl Method {
    pub fn is_put(self) -> bool {
        matches!(self, Method::PutFile | Method::PutPart | Method::PutManifest)
    }
}

/// Each method of the port with each class of error, and then a successful removal.
pub const COUNTERS: [&str; 9] = [
    "archive-life: put returns NotFound",
    "archive-life: put returns Failed",
    "archive-life: get returns NotFound",
    "archive-life: get returns Failed",
    "archive-life: list returns NotFound",
    "archive-life: list returns Failed",
    "archive-life: delete returns NotFound",
    "archive-life: delete returns Failed",
    REMOVED,
];
const REMOVED: &str = "archive-life: an object is removed";

fn counter(method: Method, error: &StoreError) -> &'static str {
    let row = match method {
        Method::PutFile | Method::PutPart | Method::PutManifest => 0,
        Method::Get => 1,
        Method::List => 2,
        Method::Delete => 3,
    };
    match error {
        StoreError::NotFound => COUNTERS[2 * row],
        StoreError::Failed(_) => COUNTERS[2 * row + 1],
    }
}

#[derive(Clone, Debug)]
pub struct Fault {
    pub methods: &'static [Method],
    pub error: StoreError,
    /// The request is carried out, and its response is lost.
    pub takes_effect: bool,
}

/// A request whose response has reached its member.
#[derive(Clone)]
pub struct Request {
    /// The member and its life.
    pub by: (Slot, u64),
    pub method: Method,
    pub name: String,
    pub bytes: u64,
    /// From the call to the response, in nanoseconds.
    pub time: Range<u64>,
    pub error: Option<StoreError>,
}

#[derive(Clone, Default)]
pub struct Bucket {
    pub objects: Memory,
    pub fault: Shared<Option<Fault>>,
    /// The first attempt of each upload fails.
    pub is_flaky: Shared<bool>,
    pub latency_ms: Shared<u64>,
    pub requests: Shared<Vec<Request>>,
}

impl Bucket {
    pub fn manifests(&self) -> usize {
        self.objects.objects().keys().filter(|name| name.ends_with(".json")).count()
    }
}

/// One member's access to the bucket.
pub struct Access {
    pub bucket: Bucket,
    pub handle: WorldHandle,
    pub member: Slot,
}

impl Access {
    fn request<'a, T: Send + 'a>(
        &'a self,
        (method, name, bytes): (Method, &'a str, u64),
        act: impl FnOnce(&'a Memory) -> Answer<'a, T> + Send + 'a,
    ) -> Answer<'a, T> {
        let &Access { ref bucket, ref handle, member } = self;
        Box::pin(async move {
            let start = handle.now();
            handle.sleep(bucket.latency_ms.with(|ms| *ms) * 1_000_000).await;
            let fault =
                bucket.fault.with(|fault| fault.clone()).filter(|fault| fault.methods.contains(&method));
            let is_retry = bucket.requests.lock().last().is_some_and(|last| last.name == name);
            let is_dropped = *bucket.is_flaky.lock() && bytes > 0 && !is_retry;
            let result = match fault {
                None if is_dropped => Err(StoreError::Failed("reset".into())),
                None => act(&bucket.objects).await,
                Some(fault) if fault.takes_effect => act(&bucket.objects).await.and(Err(fault.error)),
                Some(fault) => Err(fault.error),
            };
            let error = result.as_ref().err().cloned();
            handle.enter(|world| {
                world.record(&Event::Note {
                    member,
                    line: &format!("Debug store {method:?} {name}: {error:?}"),
                });
                if let Some(error) = &error {
                    world.count(counter(method, error));
                } else if method == Method::Delete {
                    world.count(REMOVED);
                    if bucket.manifests() < 2 {
                        world.report_violation(
                            "archive-life",
                            format!("retention leaves fewer than two full copies: {name}"),
                        );
                    }
                }
                let (by, time) = ((member, world.life_of(member)), start..world.now());
                bucket.requests.lock().push(Request {
                    by,
                    method,
                    name: name.to_owned(),
                    bytes,
                    time,
                    error,
                });
            });
            result
        })
    }
}

impl Store for Access {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        let method = match (name.starts_with("log/"), name.ends_with(".json")) {
            (true, _) => Method::PutFile,
            (_, true) => Method::PutManifest,
            _ => Method::PutPart,
        };
        self.request((method, name, bytes.len() as u64), move |objects| objects.put(name, bytes))
    }

    fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Bytes> {
        self.request((Method::Get, name, 0), move |objects| objects.get(name))
    }

    fn list<'a>(&'a self, listing: &'a Listing) -> Answer<'a, Vec<Object>> {
        self.request((Method::List, &listing.folder, 0), move |objects| objects.list(listing))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        self.request((Method::Delete, name, 0), move |objects| objects.delete(name))
    }
}
