//! A cluster in the simulated world for scripted tests: a test causes each fault itself, and none is drawn.
use crate::recorded::Lives;
use bytes::Bytes;
use detcd_core::{ClientError, ClusterId, Config, Member, MemberId, Moment, Span};
use detcd_driver::{Node, start};
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_sim::{
    Keep, Latency, Observer, Sender, Setup, Sim, Slot, World, WorldEvent, WorldHandle,
    clock::Clock,
    disk::{DiskContents, Knobs},
    links::{Link, Weather},
    oneshot, perform,
};
use std::{
    collections::BTreeMap,
    future::{Future, poll_fn},
    pin::pin,
    sync::{Arc, Mutex},
    task::Poll,
};

/// Determines the order of tasks that are ready at the same time.
const SEED: u64 = 1;
/// Enough machines for the initial members and for members that join.
const MACHINES: usize = 5;
/// The tests' request timeout, longer than any timeout of a member.
const PATIENCE: Span = Span::secs(60);

pub type TestNode = Node<Sim>;

#[derive(Clone)]
pub struct Cluster {
    handle: WorldHandle,
    starting: Arc<Mutex<BTreeMap<Slot, Starting>>>,
    said: Arc<Mutex<Said>>,
    lives: Lives,
}

type Starting = (Config, Sender<Result<TestNode, String>>);

/// The output of all members.
#[derive(Default)]
struct Said {
    lines: Vec<String>,
    halted: Vec<(MemberId, String)>,
}

struct Listener(Arc<Mutex<Said>>);

impl Observer for Listener {
    fn happened(&mut self, what: &WorldEvent<'_>, world: &mut World) {
        let mut said = self.0.lock().unwrap();
        match *what {
            WorldEvent::Noted { member, line } => {
                let (ms, id) = (world.now() / 1_000_000, world.id_of(member));
                said.lines.push(format!("{ms} {id} {line}"));
            }
            WorldEvent::Halted { member, why } => said.halted.push((world.id_of(member), why.to_string())),
            _ => {}
        }
    }
}

/// Runs a test in a fresh world.
pub fn simulate<T: Send + 'static>(test: impl AsyncFnOnce(&Cluster) -> T + Send + 'static) -> T {
    let performed = perform(SEED, || async {
        let cluster = Cluster::new();
        let result = test(&cluster).await;
        assert_eq!(cluster.handle.enter(|world| world.violations().to_vec()), []);
        cluster.handle.end().await;
        cluster.lives.replay();
        result
    });
    performed.unwrap_or_else(|panic| panic!("{panic}"))
}

/// Runs two futures concurrently, polling `a` first.
pub async fn both<A, B>(a: impl Future<Output = A>, b: impl Future<Output = B>) -> (A, B) {
    let (mut a, mut b) = (pin!(a), pin!(b));
    let (mut first, mut second) = (None, None);
    poll_fn(|cx| {
        if first.is_none()
            && let Poll::Ready(done) = a.as_mut().poll(cx)
        {
            first = Some(done);
        }
        if second.is_none()
            && let Poll::Ready(done) = b.as_mut().poll(cx)
        {
            second = Some(done);
        }
        if first.is_none() || second.is_none() {
            return Poll::Pending;
        }
        Poll::Ready((first.take().unwrap(), second.take().unwrap()))
    })
    .await
}

impl Cluster {
    fn new() -> Cluster {
        let weather = Weather { latency: Latency::new(500, 0, 0, 0), ..Weather::FINE };
        let handle = WorldHandle::new(Setup {
            seed: SEED,
            members: (0..MACHINES).map(|slot| member(slot).id).collect(),
            clocks: vec![Clock::TRUE; MACHINES],
            weather,
            keep: Keep::Nothing,
            budget: 100_000_000,
        });
        let (starting, said) = (Arc::<Mutex<BTreeMap<Slot, Starting>>>::default(), Arc::default());
        let cluster = Cluster { handle, starting: starting.clone(), said, lives: Lives::default() };
        cluster.handle.enter(|world| {
            world.is_calm = true;
            world.add_observer(Listener(cluster.said.clone()));
            cluster.lives.record(world);
            for slot in 0..MACHINES {
                world.set_address(slot, member(slot).peer_urls.remove(0));
                world.disk_mut(slot).knobs = Knobs {
                    append: Latency::new(10, 0, 0, 0),
                    sync: Latency::new(1_000, 0, 0, 0),
                    answer: Latency::new(10, 0, 0, 0),
                    loses_all_unsynced: true,
                    ..Knobs::default()
                };
            }
            world.set_boot(Arc::new(move |sim| {
                let (config, sender) = starting.lock().unwrap().remove(&sim.member()).unwrap();
                Box::pin(async move {
                    let started = start(sim.clone(), config).await;
                    if let Ok(node) = &started {
                        let node = node.clone();
                        sim.serve_peers(Arc::new(move |call| {
                            let node = node.clone();
                            Box::pin(async move { node.serve_peer_call(call).await })
                        }));
                    }
                    sender.send(started.as_ref().map(Clone::clone).map_err(|fault| fault.0.clone()));
                    started.map(drop)
                })
            }));
        });
        cluster
    }

    fn on<T>(&self, id: MemberId, act: impl FnOnce(&mut World, Slot) -> T) -> T {
        self.handle.enter(|world| {
            let slot = world.slot_of(id).expect("a machine for this member");
            act(world, slot)
        })
    }

    pub fn lives(&self) -> &Lives {
        &self.lives
    }

    /// Simulated time.
    pub fn now(&self) -> Moment {
        Moment(self.handle.now())
    }

    pub async fn sleep(&self, span: Span) {
        self.handle.sleep(span.as_nanos()).await;
    }

    pub async fn until(&self, is_reached: impl AsyncFn() -> bool) {
        let deadline = self.now() + PATIENCE;
        while !is_reached().await {
            assert!(self.now() < deadline, "this never happens: {}", self.lines().join("\n"));
            self.sleep(Span::millis(50)).await;
        }
    }

    /// Awaits a response; `None` on timeout, for example if the member is dead.
    async fn answer<T>(&self, ask: impl Future<Output = T>) -> Option<T> {
        let (mut ask, mut timeout) = (pin!(ask), pin!(self.handle.sleep(PATIENCE.as_nanos())));
        poll_fn(|cx| match ask.as_mut().poll(cx) {
            Poll::Ready(answer) => Poll::Ready(Some(answer)),
            Poll::Pending => timeout.as_mut().poll(cx).map(|()| None),
        })
        .await
    }

    /// Starts a member. Returns the reason if it fails to boot.
    pub async fn start(&self, config: &Config) -> Result<TestNode, String> {
        let (sender, mut started) = oneshot();
        self.on(config.me.id, |world, slot| {
            if world.id_of(slot) != config.me.id {
                world.rename(slot, config.me.id);
            }
            self.starting.lock().unwrap().insert(slot, (config.clone(), sender));
            world.start(slot);
        });
        started.until(&self.handle, u64::MAX).await.unwrap()
    }

    /// Starts a member and waits until it serves.
    pub async fn ready(&self, config: &Config) -> TestNode {
        self.all_ready(std::slice::from_ref(config)).await.remove(0)
    }

    /// Starts members and waits until all serve.
    pub async fn all_ready(&self, configs: &[Config]) -> Vec<TestNode> {
        let mut nodes = Vec::new();
        for config in configs {
            nodes.push(self.start(config).await.unwrap());
        }
        for node in &nodes {
            let ready = self.answer(node.ready()).await;
            assert!(ready.is_some(), "{} never serves: {}", node.config().me.id, self.lines().join("\n"));
        }
        nodes
    }

    pub async fn put(&self, node: &TestNode, key: &str, value: &str) -> Result<i64, ClientError> {
        let (key, value) = (Bytes::copy_from_slice(key.as_bytes()), Bytes::copy_from_slice(value.as_bytes()));
        let request = pb::PutRequest { key, value, ..Default::default() };
        let answer = self.answer(node.put(request)).await.unwrap_or(Err(ClientError::Timeout));
        answer.map(|response| response.header.unwrap().revision)
    }

    pub async fn get(&self, node: &TestNode, key: &str) -> Result<Option<String>, ClientError> {
        let request = pb::RangeRequest { key: Bytes::copy_from_slice(key.as_bytes()), ..Default::default() };
        let answer = self.answer(node.range(request)).await.unwrap_or(Err(ClientError::Timeout))?;
        Ok(answer.kvs.first().map(|kv| String::from_utf8(kv.value.to_vec()).unwrap()))
    }

    /// Kills the process. Its writes stay in the page cache.
    pub fn kill(&self, id: MemberId) {
        self.on(id, World::crash);
    }

    /// Kills the process and discards everything that was not synced.
    pub fn cut_power(&self, id: MemberId) {
        self.on(id, World::lose_power);
    }

    pub fn isolate(&self, id: MemberId) {
        self.on(id, World::isolate);
    }

    pub fn reconnect(&self, id: MemberId) {
        self.on(id, World::reconnect);
    }

    pub fn change_links(&self, change: impl Fn(&mut Link)) {
        self.handle.enter(|world| {
            for (from, to) in (0..MACHINES).flat_map(|from| (0..MACHINES).map(move |to| (from, to))) {
                change(world.links.of_mut(from, to));
            }
        });
    }

    pub fn change_disk(&self, id: MemberId, change: impl FnOnce(&mut Knobs)) {
        self.on(id, |world, slot| change(&mut world.disk_mut(slot).knobs));
    }

    pub fn set_disk_size(&self, slot: Slot, bytes: u64) {
        self.handle.enter(|world| world.disk_mut(slot).space.size = Some(bytes));
    }

    /// Makes every write to this disk fail, or succeed again.
    pub fn fill_disk(&self, id: MemberId, is_full: bool) {
        self.change_disk(id, |disk| disk.full = is_full);
    }

    /// The files of a member, by name.
    pub fn files(&self, id: MemberId) -> BTreeMap<String, Vec<u8>> {
        self.on(id, |world, slot| world.disk(slot).files())
    }

    /// Replaces the files of a member that does not run.
    pub fn replace_files(&self, id: MemberId, files: BTreeMap<String, Vec<u8>>) {
        self.on(id, |world, slot| world.replace_files(slot, files));
    }

    /// Changes the files of a running member, as another program does.
    pub fn change_files(&self, id: MemberId, change: impl FnOnce(&mut DiskContents)) {
        self.on(id, |world, slot| change(world.disk_mut(slot)));
    }

    /// Edits a file of a member that does not run.
    pub fn edit(&self, id: MemberId, name: &str, edit: impl FnOnce(&mut Vec<u8>)) {
        let mut files = self.files(id);
        edit(files.get_mut(name).expect("a file of this name"));
        self.replace_files(id, files);
    }

    /// All lines that the members have logged.
    pub fn lines(&self) -> Vec<String> {
        self.said.lock().unwrap().lines.clone()
    }

    /// The members that have halted, each with its reason.
    pub fn halted(&self) -> Vec<(MemberId, String)> {
        self.said.lock().unwrap().halted.clone()
    }
}

/// The initial member of a machine.
fn member(slot: Slot) -> Member {
    let peer_urls = vec![peer_url(slot)];
    Member {
        id: MemberId::for_initial_member(&peer_urls, "test"),
        name: format!("m{slot}"),
        peer_urls,
        client_urls: vec![],
        is_learner: false,
    }
}

pub fn peer_url(slot: Slot) -> String {
    format!("http://127.0.0.1:{}", 2380 + slot * 100)
}

/// The configurations of a new cluster of this many members.
pub fn configs(size: usize) -> Vec<Config> {
    let members: Vec<Member> = (0..size).map(member).collect();
    let cluster_id = ClusterId::from_members(members.iter().map(|member| member.id));
    let config = |(number, member): (usize, &Member)| {
        let client_urls = vec![format!("http://127.0.0.1:{}", 2379 + number * 100)];
        Config::new(Member { client_urls, ..member.clone() }, cluster_id, members.clone())
    };
    members.iter().enumerate().map(config).collect()
}
