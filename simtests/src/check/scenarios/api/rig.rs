//! A stage with the members' log, for scripts that await their calls directly; and the assertions of these scripts.
use crate::{
    check::scenarios::{Context, Stage},
    world::origin,
};
use detcd_core::{ClientError, Config, SeededBugs, Span, checkpoint::new_cluster};
use detcd_runtime_sim::{Rng, Sim, Slot, World, founder, observer};
use futures_util::future::{Either, select};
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

pub type Node = detcd_driver::Node<Sim>;
pub type Check<T = ()> = Result<T, Failure>;

pub struct Failure(String);

#[derive(Debug, Default)]
pub struct Shared<T>(Mutex<T>);

pub struct Rig {
    stage: Stage,
    bugs: SeededBugs,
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
        context.in_world(machines, has_tasks, async move |stage, rng| {
            let rig = Rig { stage: stage.clone(), bugs, log: Log::default() };
            rig.enter(|world| {
                world.overrides.logs_announcements = true;
                world.add_observer(rig.log.clone());
            });
            let result = rig.within(SCRIPT_TIMEOUT_MS, Box::pin(script(&rig, rng))).await;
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

pub fn ensure(promise: impl Display, holds: bool) -> Check {
    if holds { Ok(()) } else { Err(Failure(format!("expected that {promise}"))) }
}

pub fn ensure_eq<T: PartialEq + Debug>(subject: impl Display, actual: T, expected: T) -> Check {
    crate::check::scenarios::same(subject, actual, expected).map_err(Failure)
}

/// Returns `value`, and shows it to the completeness tests. `name` is `method.argument` of a method of [`Node`].
#[cfg_attr(not(test), expect(unused_variables, reason = "only tests record values"))]
pub fn varied<T: Debug>(name: &str, value: T) -> T {
    #[cfg(test)]
    super::completeness_tests::record(name, &value);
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
