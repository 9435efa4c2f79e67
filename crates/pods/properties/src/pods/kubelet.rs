//! Volumes, and the processes on them. While a member runs, its files are on its machine's disk.
use super::{
    Kubernetes, MACHINES, ROLLBACK_WINDOW_MS,
    checks::Held,
    machine::{Machine, Role, Task, files, url},
    place,
};
use detcd_core::{ClusterId, Config, Member, MemberId, Span};
use detcd_driver::{ArchiveSettings, startup::FileType};
use detcd_pods::{Pod, Settings, Start, Status};
use detcd_runtime_sim::file_system::{Features, MemoryFileSystem};
use detcd_testkit::property::{Checked, Stage};
use std::{path::Path, sync::Arc};

const ROOT: &str = "/data";

pub struct Claim {
    pub volume: MemoryFileSystem,
    pub held: Option<Held>,
    pub process: Option<Process>,
    /// Whether the next end of the process is a power loss.
    pub loses_power: bool,
    pub down_until: u64,
    pub cut_until: u64,
    pub refresh_at: Option<u64>,
}

pub struct Process {
    pub pod: Arc<Pod<Machine>>,
    /// As of the last tick.
    pub status: Status,
    phase: Phase,
}

enum Phase {
    Waiting(Task<Result<Start, String>>),
    Managing(Task<Result<(), String>>),
    Stopping,
}

impl Claim {
    pub fn new() -> Claim {
        let volume = MemoryFileSystem::new(Features { exchange: true, flock: true, birth_times: true });
        files(&volume).create_dir_all(Path::new(ROOT)).expect("a new volume works");
        Claim {
            volume,
            held: None,
            process: None,
            loses_power: false,
            down_until: 0,
            cut_until: 0,
            refresh_at: None,
        }
    }

    pub fn status(&self) -> Option<&Status> {
        self.process.as_ref().map(|process| &process.status)
    }

    fn has_member(&self) -> bool {
        self.process.as_ref().is_some_and(|process| !matches!(process.phase, Phase::Waiting(_)))
    }
}

/// The files that belong to the member and not to the pod, by their names below the data directory.
fn member_files(volume: &MemoryFileSystem) -> impl Iterator<Item = String> {
    let paths = volume.listing().into_iter().filter(|(_, kind, _)| *kind == FileType::File);
    let names = paths.filter_map(|(path, ..)| Some(path.split_once("data/")?.1.to_owned()));
    names.filter(|name| name.starts_with("member/") && !name.contains("pod.json"))
}

async fn manage(stage: Stage, slot: usize, pod: Arc<Pod<Machine>>) -> Checked {
    loop {
        // A member that was removed exits within a round trip.
        stage.handle.sleep(Span::micros(200).as_nanos()).await;
        if let Some(node) = stage.node(slot) {
            return pod.manage(&node).await;
        }
        ensure!(stage.handle.enter(|world| world.is_up(slot)), "its member does not start");
    }
}

impl Kubernetes {
    pub(super) fn run_kubelet(&mut self, slot: usize) -> Checked {
        let (now, release) = (self.now(), place(slot).0);
        let (exists, claim) = (self.pods(release).contains(&slot), &mut self.claims[slot]);
        let (is_cut, is_due) = (now < claim.cut_until, claim.refresh_at.take_if(|at| now >= *at).is_some());
        let was_cut = self.fabric.with(|fabric| {
            let endpoint = &mut fabric.endpoints[slot];
            if is_due || exists != endpoint.mounted.is_some() {
                endpoint.mounted = exists.then(|| self.releases[release].values.spec.clone());
            }
            std::mem::replace(&mut endpoint.is_cut, is_cut)
        });
        if is_cut != was_cut {
            self.stage.handle.enter(|world| if is_cut { world.isolate(slot) } else { world.reconnect(slot) });
            self.disturbed_at = now;
        }
        let claim = &self.claims[slot];
        let Some(Process { pod, phase, .. }) = &claim.process else {
            if exists && now >= claim.down_until {
                self.spawn(slot);
            }
            return Ok(());
        };
        let (pod, is_up) = (pod.clone(), self.stage.handle.enter(|world| world.is_up(slot)));
        let failed = |reason| format!("the pod on m{} exits: {reason}", slot + 1);
        let next = match phase {
            _ if !exists => return self.kill(slot),
            _ if claim.volume.is_broken() => {
                self.stage.count("pods: died at a file step");
                return self.kill(slot);
            }
            Phase::Waiting(task) => {
                let Some(start) = task.result() else { return Ok(()) };
                self.boot(slot, &pod, start.map_err(failed)?)?;
                Phase::Managing(Task::spawn(&self.stage.handle, manage(self.stage.clone(), slot, pod)))
            }
            Phase::Managing(task) => {
                let Some(result) = task.result() else { return Ok(()) };
                result.map_err(failed)?;
                self.stage.handle.enter(|world| world.stop(slot));
                Phase::Stopping
            }
            Phase::Stopping if is_up => return Ok(()),
            Phase::Stopping => return self.kill(slot),
        };
        self.claims[slot].process.as_mut().expect("it runs").phase = next;
        self.disturbed_at = now;
        Ok(())
    }

    pub(super) fn machine(&self, role: Role) -> Machine {
        Machine { handle: self.stage.handle.clone(), fabric: self.fabric.clone(), role }
    }

    fn spawn(&mut self, slot: usize) {
        let (spec, process) =
            self.fabric.with(|it| (it.endpoints[slot].mounted.clone(), it.endpoints[slot].ended_processes));
        let settings = Settings {
            ordinal: place(slot).1,
            name: format!("etcd-{}", place(slot).1),
            peer_urls: vec![url(slot)],
            data_dir: ROOT.into(),
            archive: self.archive.clone().map(|store| (store as _, ArchiveSettings::default())),
            rollback_window_ms: ROLLBACK_WINDOW_MS,
        };
        let machine = self.machine(Role::Pod { slot, process, volume: self.claims[slot].volume.clone() });
        let pod = Pod::new(machine, spec.expect("the pod exists"), settings);
        let (waiting, fabric) = (pod.clone(), self.fabric.clone());
        let task = Task::spawn(&self.stage.handle, async move {
            waiting.open_volume().await?;
            fabric.lock().endpoints[slot].pod = Some(waiting.clone());
            waiting.wait_for_start().await
        });
        self.claims[slot].process = Some(Process { status: pod.status(), pod, phase: Phase::Waiting(task) });
        self.disturbed_at = self.now();
    }

    fn boot(&mut self, slot: usize, pod: &Pod<Machine>, start: Start) -> Checked {
        let (volume, me) = (self.claims[slot].volume.clone(), pod.founder());
        let (id, cluster, founders) = match start {
            Start::AsFounder => (me.id, ClusterId::from_members([me.id]), vec![me.clone()]),
            Start::AsLearner(id, cluster) => (id, cluster, Vec::new()),
            Start::OnData => {
                let owner =
                    files(&volume).replay_wal(&Path::new(ROOT).join("member/wal"), u64::MAX)?.metadata;
                (MemberId(owner.node_id), ClusterId(owner.cluster_id), Vec::new())
            }
        };
        self.log(&format!("m{} starts {start:?} in cluster {cluster}", slot + 1));
        self.check_start(slot, start, id, cluster)?;
        let config = Config {
            fast_failover: true,
            heartbeat_interval: Span::millis(400),
            election_timeout: Span::secs(2),
            disk: None,
            ..Config::new(Member { id, ..me }, cluster, founders)
        };
        let clusters = self.configs.with(|configs| {
            configs.insert(slot, config);
            Vec::from_iter((0..MACHINES).map(|other| configs.get(&other).map(|config| config.cluster_id)))
        });
        let content = member_files(&volume).map(|name| {
            let bytes = volume.content(&Path::new(ROOT).join(&name)).expect("it is listed");
            (name, bytes.into())
        });
        self.stage.handle.enter(|world| {
            // The real peer port refuses another cluster's requests.
            for other in (0..MACHINES).filter(|other| *other != slot) {
                world.set_severed(slot, other, clusters[other] != Some(cluster));
                world.set_severed(other, slot, clusters[other] != Some(cluster));
            }
            world.rename(slot, id);
            world.replace_files(slot, content.collect());
            world.keep_down(slot, false);
            world.start(slot);
        });
        Ok(())
    }

    pub(super) fn kill(&mut self, slot: usize) -> Checked {
        let claim = &mut self.claims[slot];
        if claim.process.is_none() {
            return Ok(());
        }
        if std::mem::take(&mut claim.loses_power) {
            claim.volume.lose_power(&mut self.rng);
            self.stage.handle.enter(|world| world.lose_power(slot));
        }
        self.stage.handle.enter(|world| {
            world.keep_down(slot, true);
            world.crash(slot);
        });
        if claim.volume.is_broken() {
            claim.volume.repair();
        }
        self.copy_member_files(slot, &self.claims[slot].volume)?;
        self.fabric.lock().endpoints[slot].ended_processes += 1;
        self.fabric.lock().endpoints[slot].pod = None;
        (self.claims[slot].process, self.disturbed_at) = (None, self.now());
        Ok(())
    }

    /// Brings a volume, or a copy of it, up to date with the disk of its running member.
    pub(super) fn copy_member_files(&self, slot: usize, volume: &MemoryFileSystem) -> Checked {
        if !self.claims[slot].has_member() {
            return Ok(());
        }
        let (fs, root) = (files(volume), Path::new(ROOT));
        volume.reliably(|| {
            member_files(volume).try_for_each(|name| fs.remove_file(&root.join(name)))?;
            for (name, bytes) in self.stage.handle.enter(|world| world.disk(slot).files()) {
                let path = root.join(name);
                let directory = path.parent().expect("it is below the root");
                fs.create_dir_all(directory)?;
                fs.write(&path, &bytes)?;
                fs.fsync_dir(directory)?;
            }
            Ok(())
        })
    }

    pub(super) fn delete_claim(&mut self, slot: usize) -> Checked {
        self.kill(slot)?;
        self.claims[slot] = Claim { down_until: self.within(5_000), refresh_at: Some(0), ..Claim::new() };
        Ok(())
    }
}
