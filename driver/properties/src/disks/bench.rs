//! The member under test: it starts again and again on prepared files, and its use of the disk is observed.
use super::{
    data::{self, BACKEND, Directory, Files, Writes},
    peer::Peer,
};
use detcd_core::{Config, DiskBudget, Limits, MemoryBudget, Span, checkpoint::snap};
use detcd_driver::{Fault, Node, Runtime as _, owner, start_polled};
use detcd_runtime_sim::{
    Latency, Rng, Sim, Slot, World,
    disk::{CallSite, DiskContents, Injection, Injector},
    observer, oneshot,
};
use detcd_testkit::{
    property::{Context, Stage},
    shared::Shared,
    wal,
};
use std::{collections::BTreeSet, sync::Arc};

pub const MEMBER: Slot = 0;
pub const PEER: Slot = 1;
pub const ELECTION_MS: u64 = 200;
/// Several times the longest backoff that a fault of these properties causes.
const PATIENCE: Span = Span::secs(30);

pub struct Bench {
    pub stage: Stage,
    pub config: Shared<Config>,
    pub life: Shared<Life>,
    pub peer: Peer,
    pub writes: Writes,
    pub has_mmap: bool,
    pub value_bytes: usize,
}

/// The member's latest process.
#[derive(Default)]
pub struct Life {
    node: Option<Node<Sim>>,
    pub halt: Option<String>,
    pub files_at_boot: Files,
    pub calls_at_boot: Vec<CallSite>,
    log: String,
    synced_dirs: BTreeSet<String>,
}

/// Runs a script with a member that is down. The scripted [`Peer`] plays the other members.
pub fn run(
    context: &mut Context,
    members: usize,
    script: impl AsyncFnOnce(&mut Bench, &mut Rng) -> Result<(), String> + Send + 'static,
) -> Result<(), String> {
    let config = Config {
        heartbeat_interval: Span::millis(ELECTION_MS / 4),
        election_timeout: Span::millis(ELECTION_MS),
        snapshot_count: 6,
        snapshot_catchup_entries: context.rng.below(3),
        segment_bytes: 900,
        cold_from_bytes: Some(1),
        memory: Some(MemoryBudget::from_limit(1 << 30)),
        disk: Some(DiskBudget { floor: 200_000, reserve: 48_000 }),
        limits: Limits::default().with(|it| {
            it.watch.hubs = 1;
            it.backend.piece_bytes = 8192;
            it.snapshots.synced_bytes = 8192;
        }),
        bugs: context.bugs,
        ..Stage::config(MEMBER, members)
    };
    context.in_world(members, false, async move |stage, rng| {
        let (config, life, peer) = (Shared::new(config), Shared::<Life>::default(), Peer::default());
        let shared = (config.clone(), life.clone(), peer.clone());
        stage.handle.enter(|world| {
            world.is_calm = true;
            let knobs = &mut world.disk_mut(MEMBER).knobs;
            [knobs.append, knobs.sync, knobs.answer] = [Latency::new(5, 40, 0, 1); 3];
            world.add_observer(DiskRules(life.clone()));
            world.set_boot(Arc::new(move |sim| Box::pin(boot(sim, shared.clone()))));
            (PEER..members).for_each(|slot| world.start(slot));
        });
        let mut bench = Bench {
            stage: stage.clone(),
            config,
            life,
            peer,
            writes: Writes::default(),
            has_mmap: true,
            value_bytes: 200,
        };
        let result = script(&mut bench, rng).await;
        // Both refer to the world, which refers to them.
        drop((bench.life.with(std::mem::take), bench.peer.sim.with(Option::take)));
        result
    })
}

/// Like the server, this asks for the directory's owner first.
async fn boot(sim: Sim, (config, life, peer): (Shared<Config>, Shared<Life>, Peer)) -> Result<(), Fault> {
    if sim.member() != MEMBER {
        peer.start(&sim);
        return Ok(());
    }
    owner(sim.disk()).await?;
    let (node, turns) = start_polled(sim.clone(), config.with(|config| config.clone())).await?;
    life.lock().files_at_boot = sim.handle().enter(|world| world.disk(MEMBER).files());
    let trace = sim.handle().enter(|world| world.disk(MEMBER).injector.clone());
    life.lock().calls_at_boot = trace.unwrap_or_default().calls;
    sim.drive(turns);
    life.lock().node = Some(node);
    Ok(())
}

impl Bench {
    pub fn disk<T>(&self, access: impl FnOnce(&mut DiskContents) -> T) -> T {
        self.stage.handle.enter(|world| access(world.disk_mut(MEMBER)))
    }

    /// Kills the member and replaces its disk.
    pub fn reset(&mut self, directory: &Directory) {
        self.stage.handle.enter(|world| {
            world.crash(MEMBER);
            world.replace_files(MEMBER, directory.files.clone());
            world.disk_mut(MEMBER).space.size = Some(1 << 30);
        });
        self.writes = directory.writes.clone();
        self.peer.script.with(std::mem::take);
        self.inject(None);
    }

    /// Begins a new trace of disk calls, and returns the previous trace.
    pub fn inject(&self, injection: Option<Injection>) -> Injector {
        let injector = Injector { injection, has_mmap: self.has_mmap, ..Injector::default() };
        self.disk(|disk| disk.injector.replace(injector)).unwrap_or_default()
    }

    /// Whether an injected error has hit this method.
    pub fn has_failed(&self, method: &str) -> bool {
        self.disk(|disk| {
            disk.injector.iter().flat_map(|trace| &trace.failed).any(|site| site.method == method)
        })
    }

    pub fn directory(&self) -> Directory {
        Directory { files: self.disk(|disk| disk.files()), writes: self.writes.clone() }
    }

    pub fn node(&self) -> Node<Sim> {
        self.life.lock().node.clone().expect("the member has booted")
    }

    pub fn halt(&self) -> Option<String> {
        self.life.lock().halt.clone()
    }

    /// How often the latest process has logged this text.
    pub fn logged(&self, text: &str) -> usize {
        self.life.lock().log.matches(text).count()
    }

    /// Waits for a condition. A halt of the member is an error.
    pub async fn until(&self, what: &str, mut is_done: impl AsyncFnMut() -> bool) -> Result<(), String> {
        let (deadline, mut pause_ms) = (self.stage.handle.now() + PATIENCE.as_nanos(), 2);
        while !is_done().await {
            ensure!(self.halt().is_none(), "the member halts: {}", self.halt().unwrap_or_default());
            ensure!(self.stage.handle.now() < deadline, "waited in vain for {what}");
            self.stage.sleep_ms(pause_ms).await;
            pause_ms = ELECTION_MS.min(2 * pause_ms);
        }
        Ok(())
    }

    /// Waits for a call, which never returns if the member halts.
    pub async fn call<T: Send + 'static>(
        &self,
        what: &str,
        call: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, String> {
        let (handle, (sender, mut receiver), mut result) = (&self.stage.handle, oneshot(), None);
        handle.spawn(async move { sender.send(call.await) });
        self.until(what, async || {
            result = receiver.until(handle, handle.now() + Span::millis(10).as_nanos()).await;
            result.is_some()
        })
        .await?;
        Ok(result.expect("the wait has ended"))
    }

    pub async fn boot(&self) -> Result<(), String> {
        self.life.with(std::mem::take);
        self.stage.handle.enter(|world| world.start(MEMBER));
        self.until("the boot", async || self.life.lock().node.is_some()).await
    }

    pub fn durable_backend(&self) -> Option<Vec<u8>> {
        self.disk(|disk| durable(disk, BACKEND).filter(|bytes| !bytes.is_empty()).map(<[u8]>::to_vec))
    }

    pub async fn stop(&self) -> Result<(), String> {
        let node = self.node();
        self.call("the stop", async move { node.stop().await }).await
    }

    /// One put, which the member may refuse.
    pub async fn put(&mut self) -> Result<(), String> {
        let (node, put) = (self.node(), data::put(self.writes.0.len(), self.value_bytes));
        let request = put.clone();
        if let Ok(response) = self.call("a put", async move { node.put(request).await }).await? {
            self.writes.0.insert(response.header.unwrap_or_default().revision, put);
            // The simulated disk never loses a directory, so only this rule misses their fsyncs.
            for dir in [wal::FOLDER, "member", ""] {
                ensure!(
                    self.life.lock().synced_dirs.contains(dir),
                    "a put is acknowledged before an fsync of {dir:?}"
                );
            }
        }
        Ok(())
    }

    /// Keeps writing, ever more slowly, until a condition holds.
    pub async fn write_until(&mut self, what: &str, is_done: impl Fn(&Bench) -> bool) -> Result<(), String> {
        for round in 0..60 {
            if is_done(self) {
                return Ok(());
            }
            self.put().await?;
            self.stage.sleep_ms(if round < 8 { 3 } else { 3 * ELECTION_MS }).await;
        }
        Err(format!("waited in vain for {what} under load"))
    }

    pub async fn write(&mut self, puts: usize) -> Result<(), String> {
        let count = self.writes.0.len() + puts;
        self.write_until("acknowledgements", |bench| bench.writes.0.len() == count).await
    }

    pub async fn check_no_temporary_file(&self) -> Result<(), String> {
        let find = |disk: &mut DiskContents| {
            [snap::SNAP_DIR, wal::FOLDER, "member"]
                .iter()
                .flat_map(|dir| disk.list(dir))
                .find(|name| name.contains("tmp"))
        };
        let result = self.until("the removal of a file", async || self.disk(find).is_none()).await;
        result.map_err(|why| format!("{why}: {}", self.disk(find).unwrap_or_default()))
    }

    /// Cuts the power, and checks that the next process has every acknowledged put.
    pub async fn check_durability(&mut self) -> Result<(), String> {
        self.stage.handle.enter(|world| world.lose_power(MEMBER));
        self.boot().await?;
        if self.config.with(|config| config.bootstrap.len()) == 1 {
            self.write(1).await?;
        }
        self.writes.check(&self.node().latest().view)
    }
}

fn durable<'a>(disk: &'a DiskContents, path: &str) -> Option<&'a [u8]> {
    disk.durable(snap::SNAP_DIR).find(|(name, _)| *name == path).map(|(_, bytes)| bytes)
}

/// Checks the order of disk calls directly: a power loss would expose a wrong order only by luck.
struct DiskRules(Shared<Life>);

fn check_rename(world: &mut World, name: &str, is_booting: bool) -> Result<(), String> {
    let disk = world.disk_mut(MEMBER);
    let Some(file) = disk.exists(name).then(|| disk.open(name)) else { return Ok(()) };
    ensure!(!disk.is_dirty(file) || name.contains("tmp"), "{name} gets its name before its fsync");
    if name == BACKEND && is_booting {
        let mut moved = disk.cached(snap::SNAP_DIR).filter(|(path, _)| path.ends_with("/db.broken"));
        ensure!(
            moved.all(|(path, _)| durable(disk, path).is_some()),
            "{name} is replaced before its move is durable"
        );
    }

    Ok(())
}

/// Recovery may have nothing but the newest checkpoint that the WAL records.
fn check_removal(disk: &DiskContents, name: &str) -> Result<(), String> {
    let Some(index) = name.rsplit('/').next().and_then(snap::parse_image_name) else { return Ok(()) };
    let newest =
        wal::read(disk.cached(wal::FOLDER)).flatten().and_then(|wal| wal.committed_checkpoints().next_back());
    ensure!(
        newest.is_none_or(|newest| newest.index != index)
            || durable(disk, BACKEND)
                .and_then(wal::position_of)
                .is_some_and(|backend| backend.index >= index),
        "the member removes its newest checkpoint, {name}"
    );
    Ok(())
}

observer! {
    impl Observer for DiskRules (&mut self, world) {
        Halted { why, .. } => { self.0.lock().halt = Some(why.to_owned()) }
        Noted { line, .. } => { self.0.lock().log.extend([line, "\n"]) }
        FolderSynced { folder, .. } => { self.0.lock().synced_dirs.insert(folder.to_owned()); }
        Removed { name, .. } => {
            check_removal(world.disk(MEMBER), name).unwrap_or_else(|why| world.report_violation("disk-errors", why))
        }
        Renamed { name, .. } => {
            let is_booting = self.0.lock().node.is_none();
            check_rename(world, name, is_booting).unwrap_or_else(|why| world.report_violation("disk-errors", why))
        }
    }
}
