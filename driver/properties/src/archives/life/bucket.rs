//! An object store with lasting faults of single methods, and a log of its requests.
use bytes::Bytes;
use detcd_archive::{Answer, Listing, Memory, Object, Store, StoreError};
use detcd_runtime_sim::{Event, Slot, WorldHandle};
use detcd_testkit::{begins_retention, shared::Shared};
use std::ops::Range;

/// The methods of the port, with uploads divided by their object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    PutFile,
    PutPart,
    PutManifest,
    /// A claim, or the marker of a complete copy.
    PutMarker,
    /// An upload of a probe, an audit or retention.
    PutOther,
    Get,
    List,
    Delete,
}

impl Method {
    pub fn is_put(self) -> bool {
        matches!(self, Method::PutFile | Method::PutPart | Method::PutManifest | Method::PutMarker)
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
        Method::PutFile | Method::PutPart | Method::PutManifest | Method::PutMarker | Method::PutOther => 0,
        Method::Get => 1,
        Method::List => 2,
        Method::Delete => 3,
    };
    match error {
        StoreError::NotFound => COUNTERS[2 * row],
        _ => COUNTERS[2 * row + 1],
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
    pub body: Bytes,
    /// From the call to the response, in nanoseconds.
    pub time: Range<u64>,
    pub error: Option<StoreError>,
    /// It directly follows the first listing of a retention run.
    pub continues_retention: bool,
}

/// Decides whether the bucket refuses a member's request for a name.
type Policy = Box<dyn Fn(Slot, Method, &str) -> Option<StoreError> + Send>;

#[derive(Clone, Default)]
pub struct Bucket {
    pub objects: Memory,
    /// The objects of probes. Only the policy applies to them, and their requests are not logged.
    pub probes: Memory,
    pub policy: Shared<Option<Policy>>,
    pub fault: Shared<Option<Fault>>,
    /// The first attempt of each upload fails.
    pub is_flaky: Shared<bool>,
    pub latency_ms: Shared<u64>,
    pub requests: Shared<Vec<Request>>,
}

impl Bucket {
    pub fn set_policy(&self, policy: impl Fn(Slot, Method, &str) -> Option<StoreError> + Send + 'static) {
        *self.policy.lock() = Some(Box::new(policy));
    }

    pub fn deny(&self, is_denied: impl Fn(Slot, Method, &str) -> bool + Send + 'static) {
        self.set_policy(move |member, method, name| {
            is_denied(member, method, name).then(|| StoreError::Failed("denied".into()))
        });
    }

    pub fn names(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
        self.objects.objects().keys().filter(|name| is_wanted(name)).cloned().collect()
    }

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
    fn has_just_received(&self, request: &Request, now: u64) -> bool {
        (request.by.0, request.time.end) == (self.member, now)
    }

    /// The read that directly follows a failed upload is logged as a part of the upload, which it may confirm.
    fn read_back(&self, name: &str) -> Option<Result<Bytes, StoreError>> {
        let (now, mut requests) = (self.handle.now(), self.bucket.requests.lock());
        let put = requests
            .last_mut()
            .filter(|it| it.method.is_put() && it.name == name && self.has_just_received(it, now))?;
        if let Some(fault) =
            self.bucket.fault.lock().as_ref().filter(|fault| fault.methods.contains(&Method::Get))
        {
            return Some(Err(fault.error.clone()));
        }
        let stored = self.bucket.objects.objects().get(name).cloned();
        put.error.take_if(|_| stored.as_ref() == Some(&put.body));
        Some(stored.ok_or(StoreError::NotFound))
    }

    fn request<'a, T: Send + 'a>(
        &'a self,
        (method, name, body): (Method, &'a str, Bytes),
        act: impl FnOnce(&'a Memory) -> Answer<'a, T> + Send + 'a,
    ) -> Answer<'a, T> {
        let &Access { ref bucket, ref handle, member } = self;
        Box::pin(async move {
            let refusal = || bucket.policy.lock().as_ref().and_then(|policy| policy(member, method, name));
            if name.starts_with("probes/") {
                refusal().map_or(Ok(()), Err)?;
                return act(&bucket.probes).await;
            }
            let start = handle.now();
            let continues_retention = bucket.requests.lock().last().is_some_and(|last| {
                self.has_just_received(last, start) && last.error.is_none() && begins_retention(&last.name)
            });
            handle.sleep(bucket.latency_ms.with(|ms| *ms) * 1_000_000).await;
            let fault =
                bucket.fault.with(|fault| fault.clone()).filter(|fault| fault.methods.contains(&method));
            let fault = refusal().map(|error| Fault { methods: &[], error, takes_effect: false }).or(fault);
            let is_retry = bucket
                .requests
                .lock()
                .iter()
                .rfind(|it| it.method.is_put())
                .is_some_and(|last| last.name == name);
            let is_dropped = *bucket.is_flaky.lock() && !body.is_empty() && !is_retry;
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
                    if name.ends_with(".json") && bucket.manifests() < 2 {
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
                    body,
                    time,
                    error,
                    continues_retention,
                });
            });
            result
        })
    }
}

impl Store for Access {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        let method = match name.rsplit('.').next() {
            _ if name.starts_with("log/") => Method::PutFile,
            Some("json") => Method::PutManifest,
            Some("gz") => Method::PutPart,
            Some("claim" | "complete") => Method::PutMarker,
            _ => Method::PutOther,
        };
        self.request((method, name, bytes.clone()), move |objects| objects.put(name, bytes))
    }

    fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Bytes> {
        if let Some(result) = self.read_back(name) {
            return Box::pin(std::future::ready(result));
        }
        self.request((Method::Get, name, Bytes::new()), move |objects| objects.get(name))
    }

    fn list<'a>(&'a self, listing: &'a Listing) -> Answer<'a, Vec<Object>> {
        self.request((Method::List, &listing.folder, Bytes::new()), move |objects| objects.list(listing))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        self.request((Method::Delete, name, Bytes::new()), move |objects| objects.delete(name))
    }
}
