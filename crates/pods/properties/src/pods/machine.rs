//! The clock, network and volume of a pod or a job.
use super::{MACHINES, place};
use bytes::Bytes;
use detcd_core::{SeededBugs, Span};
use detcd_driver::startup::Files;
use detcd_pods::{Host, Network, Pod, Reply, Spec, UrlTemplate};
use detcd_runtime_sim::{Concern, Rng, Sim, WorldHandle, file_system::MemoryFileSystem, oneshot};
use detcd_testkit::shared::Shared;
use futures_util::{
    FutureExt as _,
    future::{AbortHandle, BoxFuture, abortable},
};
use std::sync::{Arc, LazyLock};

pub fn template(release: usize) -> UrlTemplate {
    format!("http://etcd-{{ordinal}}.etcd.{}:2380", ["prod", "drill"][release])
        .parse()
        .expect("it has the placeholder")
}

pub fn url(slot: usize) -> String {
    template(place(slot).0).url(place(slot).1)
}

fn slot_of(wanted: &str) -> Option<usize> {
    static URLS: LazyLock<Vec<String>> = LazyLock::new(|| (0..MACHINES).map(url).collect());
    URLS.iter().position(|url| url == wanted)
}

pub fn files(file_system: &MemoryFileSystem) -> Files<'_> {
    Files { file_system, log: &|_, _| {}, bugs: SeededBugs::NONE, memory_budget: &|| None }
}

pub struct Fabric {
    rng: Rng,
    /// The longest time of a request or a file operation.
    delay_ms: u64,
    pub endpoints: [Endpoint; MACHINES],
}

#[derive(Default)]
pub struct Endpoint {
    /// The pod's copy of the ConfigMap; `None` if the StatefulSet has no such pod.
    pub mounted: Option<Spec>,
    /// Set while the pod responds.
    pub pod: Option<Arc<Pod<Machine>>>,
    pub is_cut: bool,
    /// A stale DNS record leads to this machine until this time.
    pub alias: Option<(usize, u64)>,
    pub ended_processes: u64,
}

impl Fabric {
    pub fn new(seed: u64) -> Fabric {
        let mut rng = Rng::new(seed, Concern::Faults);
        Fabric { delay_ms: *rng.pick(&[10, 100, 400]), rng, endpoints: Default::default() }
    }
}

#[derive(Clone)]
pub enum Role {
    Pod {
        slot: usize,
        process: u64,
        volume: MemoryFileSystem,
    },
    /// A blind job reaches no pod, as under a wrong network policy.
    Job {
        is_blind: bool,
    },
}

#[derive(Clone)]
pub struct Machine {
    pub handle: WorldHandle,
    pub fabric: Shared<Fabric>,
    pub role: Role,
}

impl Machine {
    fn pod(&self) -> (usize, u64, &MemoryFileSystem) {
        let Role::Pod { slot, process, volume } = &self.role else { unreachable!("a job has no volume") };
        (*slot, *process, volume)
    }

    async fn delay(&self) {
        self.sleep(self.fabric.with(|fabric| fabric.rng.below(fabric.delay_ms))).await;
    }

    /// The pod that a request reaches. An error if the request is lost on its way.
    fn route(&self, slot: usize) -> Result<Option<Arc<Pod<Machine>>>, ()> {
        let (now, fabric) = (self.now(), self.fabric.lock());
        let alias = fabric.endpoints[slot].alias.filter(|(_, until)| now < *until);
        let target = &fabric.endpoints[alias.map_or(slot, |(other, _)| other)];
        let is_cut = match self.role {
            Role::Pod { slot, .. } => fabric.endpoints[slot].is_cut,
            Role::Job { is_blind } => is_blind,
        };
        if is_cut || target.is_cut { Err(()) } else { Ok(target.pod.clone()) }
    }
}

/// Boxed, because a response can take requests of its own.
fn respond(pod: Arc<Pod<Machine>>, url: String, body: Bytes) -> BoxFuture<'static, Result<String, String>> {
    Box::pin(async move { pod.respond(url.trim_start_matches("http://"), body).await })
}

impl Network for Machine {
    fn now(&self) -> u64 {
        Span(self.handle.now()).as_millis()
    }

    async fn sleep(&self, ms: u64) {
        self.handle.sleep(Span::millis(ms).as_nanos()).await;
    }

    async fn post(&self, url: &str, body: Bytes, wait_ms: u64) -> Result<Reply, String> {
        let slot = slot_of(url).ok_or("no such host")?;
        self.delay().await;
        let Ok(pod) = self.route(slot) else {
            self.sleep(wait_ms).await;
            return Err("i/o timeout".to_owned());
        };
        let mut response = respond(pod.ok_or("connection refused")?, url.to_owned(), body);
        let json = match (&mut response).now_or_never() {
            Some(json) => json,
            None => {
                let ((sender, mut receiver), deadline) = (oneshot(), Span::millis(self.now() + wait_ms));
                self.handle.spawn(async { sender.send(response.await) });
                receiver.until(&self.handle, deadline.as_nanos()).await.ok_or("i/o timeout")?
            }
        };
        Ok(Reply::Json(json?.into()))
    }

    async fn is_unknown(&self, url: &str) -> bool {
        slot_of(url).is_none_or(|slot| self.fabric.lock().endpoints[slot].mounted.is_none())
    }
}

impl Host for Machine {
    type Runtime = Sim;

    fn wall_ms(&self) -> u64 {
        self.handle.enter(|world| detcd_runtime_sim::wall_nanos(world, 0)) / 1_000_000
    }

    fn random(&self) -> u64 {
        self.fabric.lock().rng.u64()
    }

    async fn offload<T: Send + 'static>(&self, work: BoxFuture<'static, T>) -> T {
        self.delay().await;
        let (slot, process, _) = self.pod();
        let has_ended = self
            .fabric
            .with(|it| it.endpoints[slot].ended_processes != process || it.endpoints[slot].mounted.is_none());
        if has_ended { std::future::pending().await } else { work.await }
    }

    fn read_spec(&self) -> Result<Spec, String> {
        Ok(self.fabric.lock().endpoints[self.pod().0].mounted.clone().expect("the pod exists"))
    }

    fn files(&self) -> Files<'_> {
        files(self.pod().2)
    }

    async fn lock_volume(&self) -> Result<Box<dyn Send>, String> {
        Ok(Box::new(()))
    }
}

/// A task that is killed when this is dropped.
pub struct Task<T>(Shared<Option<T>>, AbortHandle);

impl<T: Send + 'static> Task<T> {
    pub fn spawn(handle: &WorldHandle, work: impl Future<Output = T> + Send + 'static) -> Task<T> {
        let (result, (work, killer)) = (Shared::new(None), abortable(work));
        let task = Task(result.clone(), killer);
        handle.spawn(work.map(move |outcome| *result.lock() = outcome.ok()));
        task
    }

    pub fn result(&self) -> Option<T> {
        self.0.lock().take()
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.1.abort();
    }
}
