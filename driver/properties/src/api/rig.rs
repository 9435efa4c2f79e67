//! A stage with the members' log, for scripts that await their calls directly; and the assertions of these scripts.
use detcd_core::{ClientError, Config, SeededBugs, Span, checkpoint::new_cluster};
use detcd_driver::PeerCall;
use detcd_runtime_sim::{
    Rng, Sim, Slot, World, founder, observer,
    overrides::{PeerResult, PendingPeerResult},
};
use detcd_testkit::{
    origin,
    property::{Context, Stage},
};
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{Either, pending, select},
    stream::FuturesUnordered,
};
use std::{
    fmt::{Debug, Display},
    panic::Location,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// A script that takes longer waits for a call that hangs.
const SCRIPT_TIMEOUT_MS: u64 = 900_000;
const PATIENCE_MS: u64 = 120_000;
const POLL_INTERVAL_MS: u64 = 100;
/// Longer than a few round trips, and shorter than a heartbeat interval.
const SLACK_MS: u64 = 200;

pub type Node = detcd_driver::Node<Sim>;
pub type Check<T = ()> = Result<T, Failure>;

pub struct Failure(String);

#[derive(Debug, Default)]
pub struct Shared<T>(Mutex<T>);

pub struct Rig {
    stage: Stage,
    bugs: SeededBugs,
    fast_failover: bool,
    log: Log,
}

#[derive(Clone, Default)]
struct Log(Arc<Shared<Vec<(Slot, String)>>>);

observer! {
    impl Observer for Log (&mut self, _) {
        Noted { member, line } => { self.0.lock().push((member, line.to_owned())) }
        Halted { member, why } => { self.0.lock().push((member, format!("Halt {why}"))) }
    }
}

impl Rig {
    pub fn play(
        context: &mut Context,
        machines: usize,
        script: impl AsyncFnOnce(&Rig, &mut Rng) -> Check + Send + 'static,
    ) -> Result<(), String> {
        let (bugs, has_tasks) = (context.bugs, context.rng.coin());
        let fast_failover = context.seed.is_multiple_of(2);
        context.in_world(machines, has_tasks, async move |stage, rng| {
            let rig = Rig { stage: stage.clone(), bugs, fast_failover, log: Log::default() };
            rig.enter(|world| {
                world.overrides.logs_announcements = true;
                world.add_observer(rig.log.clone());
            });
            let result = rig.within(SCRIPT_TIMEOUT_MS, Box::pin(script(&rig, rng))).await;
            // An interceptor may hold a handle to the world, which would keep the world alive.
            drop(rig.enter(|world| world.overrides.intercept_call.take()));
            result.ok_or("a call never returns")?.map_err(|failure| failure.0)
        })
    }

    pub fn enter<T>(&self, action: impl FnOnce(&mut World) -> T) -> T {
        self.handle.enter(action)
    }

    /// Heartbeats are rare, because they are most of the cost of waiting.
    pub fn config(&self, members: usize) -> Config {
        Config {
            heartbeat_interval: Span::millis(500),
            election_timeout: Span::secs(2),
            fast_failover: self.fast_failover,
            bugs: self.bugs,
            ..Stage::config(0, members)
        }
    }

    /// Starts the machines that are down. Machines beyond the founders join the cluster.
    pub fn start(&self, config: &Config) {
        let (config, handle) = (varied("Config", config).clone(), self.handle.clone());
        self.stage.start(move |slot| {
            let mut config = Config { me: founder(slot), ..config.clone() };
            if slot >= config.bootstrap.len() {
                config.me.id = handle.enter(|world| world.id_of(slot));
                config.bootstrap.clear();
            }
            config
        });
    }

    /// Starts or restarts a member, and waits until it serves.
    pub async fn boot(&self, slot: Slot, config: &Config) -> Check<Node> {
        self.enter(|world| world.crash(slot));
        self.start(config);
        self.ready(slot).await
    }

    /// Starts a cluster, and returns its members with the leader first.
    pub async fn boot_all<const MEMBERS: usize>(&self, config: &Config) -> Check<[Node; MEMBERS]> {
        self.start(config);
        let mut nodes = Vec::new();
        for slot in 0..MEMBERS {
            nodes.push(self.ready(slot).await?);
        }
        nodes.sort_by_key(|node| !leads(node));
        Ok(std::array::from_fn(|at| nodes[at].clone()))
    }

    pub fn slot(&self, node: &Node) -> Slot {
        self.enter(|world| world.slot_of(node.config().me.id)).expect("every member has a machine")
    }

    /// Serves the peer calls of members that start from now on. Each call gets a clone of `state`.
    pub fn intercept<S: Clone + Send + Sync + 'static, F: Future<Output = PeerResult> + Send + 'static>(
        &self,
        state: S,
        serve: impl Fn(S, Slot, PeerCall, PendingPeerResult) -> F + Send + Sync + 'static,
    ) {
        let intercept = move |slot, call, served| serve(state.clone(), slot, call, served).boxed();
        self.enter(|world| world.overrides.intercept_call = Some(Arc::new(intercept)));
    }

    pub async fn ready(&self, slot: Slot) -> Check<Node> {
        self.until("a member starts", || self.node(slot).is_some()).await?;
        let node = self.node(slot).ok_or(ClientError::Stopped)?;
        self.within(PATIENCE_MS, node.ready()).await.ok_or("a member never serves")?;
        self.until("the cluster has a version", || node.latest().view.cluster_version.is_some()).await?;
        Ok(node)
    }

    /// Replaces a founder's disk, as `etcdutl snapshot restore` does.
    pub fn restore(&self, slot: Slot, config: &Config, snapshot: &[u8]) -> Check {
        let files =
            new_cluster(origin::try_load(snapshot)?, config.bootstrap.clone(), founder(slot).id, None);
        let files = origin::directory(files.ok_or("a snapshot cannot be restored")?);
        self.enter(|world| {
            world.crash(slot);
            world.replace_files(slot, files.into_iter().collect());
        });
        Ok(())
    }

    /// `None` after the timeout.
    pub async fn within<T>(&self, timeout_ms: u64, work: impl Future<Output = T>) -> Option<T> {
        match select(pin!(work), pin!(self.sleep_ms(timeout_ms))).await {
            Either::Left((output, _)) => Some(output),
            Either::Right(_) => None,
        }
    }

    /// Runs `work`, which must last this long. The script's other timers do not poll it, so a lost wake-up shows.
    pub async fn takes<T>(&self, subject: &str, span: Span, work: impl Future<Output = T>) -> Check<T> {
        let (started_at, mut work) = (self.handle.now(), FuturesUnordered::from_iter([work]));
        let output = self.within(span.as_millis() + SLACK_MS, work.next()).await.flatten();
        let took = Span(self.handle.now() - started_at);
        ensure(
            format_args!("{subject} takes {span:?}, not {took:?}"),
            took + Span::millis(SLACK_MS) >= span,
        )?;
        Ok(output.ok_or_else(|| format!("{subject} takes longer than {span:?}"))?)
    }

    pub async fn until(&self, goal: impl Display, is_reached: impl Fn() -> bool) -> Check {
        let polling = async {
            while !is_reached() {
                self.sleep_ms(POLL_INTERVAL_MS).await;
            }
        };
        Ok(self
            .within(PATIENCE_MS, polling)
            .await
            .ok_or_else(|| format!("timed out waiting until {goal}"))?)
    }

    /// Long enough for a healthy cluster to finish a few writes.
    pub async fn settle(&self) {
        self.sleep_ms(500).await;
    }

    /// Steps a member's clock, so that long timers fire without the cost of waiting.
    pub fn skip(&self, slot: Slot, span: Span) {
        self.enter(|world| world.set_clock(slot, |clock, now| clock.step(now, span.0)));
    }

    /// The number of a member's log lines that contain `text`. A line begins with its level, or with `Halt`.
    pub fn logged(&self, slot: Slot, text: &str) -> usize {
        self.log.0.lock().iter().filter(|(member, line)| *member == slot && line.contains(text)).count()
    }

    pub fn ensure_logged(&self, slot: Slot, text: &str) -> Check {
        ensure(format_args!("m{} logs `{text}`", slot + 1), self.logged(slot, text) > 0)
    }
}

pub fn leads(node: &Node) -> bool {
    node.latest().raft_status.leader == Some(node.config().me.id)
}

/// Holds all slots of long jobs, and this many places in their queue, until the result is dropped.
pub fn occupy_pool(node: &Node, waiting: usize) -> Vec<impl Sized> {
    let jobs = (0..node.config().limits.pool.jobs + waiting).map(|_| Box::pin(node.offload(pending::<()>())));
    jobs.filter_map(|mut job| (&mut job).now_or_never().is_none().then_some(job)).collect()
}

pub fn ensure(promise: impl Display, holds: bool) -> Check {
    if holds { Ok(()) } else { Err(Failure(format!("expected that {promise}"))) }
}

pub fn ensure_eq<T: PartialEq + Debug>(subject: impl Display, actual: T, expected: T) -> Check {
    detcd_testkit::property::same(subject, actual, expected).map_err(Failure)
}

/// Returns `value`, and shows it to the completeness tests. `name` is `method.argument` of a method of [`Node`].
pub fn varied<T: Debug>(name: &str, value: T) -> T {
    super::RECORD_ARGUMENT.get().inspect(|record| record(name, &value));
    value
}

impl std::ops::Deref for Rig {
    type Target = Stage;

    fn deref(&self) -> &Stage {
        &self.stage
    }
}

impl<T> Shared<T> {
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl From<ClientError> for Failure {
    #[track_caller]
    fn from(error: ClientError) -> Failure {
        Failure(format!("the call at {} fails: {error}", Location::caller()))
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Failure {
        Failure(text)
    }
}

impl From<&str> for Failure {
    fn from(text: &str) -> Failure {
        Failure(text.to_owned())
    }
}
