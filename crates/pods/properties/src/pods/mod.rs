//! The pods and jobs that ship, with real members and files, under a model of Kubernetes and a generated operator.
//!
//! A run has a phase with faults and changes of values. Afterwards the voters must equal the pods, or an operator must get
//! there by following the pods' advice. `checks` has the invariants.
mod checks;
mod faults;
mod helm;
mod kubelet;
mod machine;
mod operator;

use checks::Ledger;
use detcd_archive::Memory;
use detcd_core::{Config, Span};
use detcd_driver::{ArchiveSettings, ArchiveTarget};
use detcd_runtime_sim::{Concern, Event, Rng};
use detcd_testkit::{
    property::{Checked, Context, Property, Stage},
    shared::Shared,
};
use helm::Release;
use kubelet::Claim;
use machine::Fabric;
use std::{collections::BTreeMap, ops::Range, sync::Arc};

pub const PROPERTIES: &[Property] = &[Property {
    name: "pods",
    rule: "no acknowledged write is lost beyond what an order has named, one cluster is ready, and the pods' advice repairs it",
    share: 50,
    expected: &["pods: founded"],
    play,
}];

/// The machines of the release under test, and of a second release in another namespace.
const SLOTS: [Range<usize>; 2] = [0..5, 5..8];
const MACHINES: usize = SLOTS[1].end;
const TICK_MS: u64 = 250;
/// The longest delay of a changed ConfigMap.
const REFRESH_MS: u64 = 15_000;
const ROLLBACK_WINDOW_MS: u64 = 40_000;

/// The release of a machine, and its pod's ordinal.
fn place(slot: usize) -> (usize, u8) {
    let release = usize::from(slot >= SLOTS[1].start);
    (release, (slot - SLOTS[release].start) as u8)
}

struct Kubernetes {
    stage: Stage,
    rng: Rng,
    fabric: Shared<Fabric>,
    archive: Option<Arc<Memory>>,
    /// The configuration of each machine's next member.
    configs: Shared<BTreeMap<usize, Config>>,
    claims: Vec<Claim>,
    releases: [Release; 2],
    ledger: Ledger,
    /// The last fault, change of values, or start or end of a process.
    disturbed_at: u64,
}

fn play(context: &mut Context) -> Checked {
    context.in_world(MACHINES, false, async |stage, rng| {
        let mut kubernetes = Kubernetes::new(stage, rng.u64());
        let result = async {
            kubernetes.inject_faults().await?;
            kubernetes.recover().await
        };
        let result = result.await;
        // Pods and the fabric refer to each other.
        drop(kubernetes.fabric.with(|fabric| std::mem::take(&mut fabric.endpoints)));
        result
    })
}

impl Kubernetes {
    fn new(stage: &Stage, seed: u64) -> Kubernetes {
        let (mut rng, configs) =
            (Rng::new(seed, Concern::Faults), Shared::<BTreeMap<usize, Config>>::default());
        let archive = rng.coin().then(Arc::<Memory>::default);
        stage.handle.enter(|world| {
            (0..MACHINES).for_each(|slot| world.set_address(slot, machine::url(slot)));
            world.link_settings.redial_interval = Span::secs(1);
            if let Some(store) = archive.clone() {
                let settings = ArchiveSettings::default();
                world.archive = Some(Arc::new(move |slot| ArchiveTarget {
                    store: store.clone(),
                    settings,
                    directory: slot as u32,
                }));
            }
            let configs = configs.clone();
            stage.nodes.boot_with(world, move |slot| configs.lock()[&slot].clone());
        });
        Kubernetes {
            stage: stage.clone(),
            fabric: Shared::new(Fabric::new(rng.u64())),
            rng,
            archive,
            configs,
            claims: (0..MACHINES).map(|_| Claim::new()).collect(),
            releases: [0, 1].map(Release::new),
            ledger: Ledger::default(),
            disturbed_at: 0,
        }
    }

    fn now(&self) -> u64 {
        Span(self.stage.handle.now()).as_millis()
    }

    /// A random time within `ms` from now.
    fn within(&mut self, ms: u64) -> u64 {
        self.now() + self.rng.below(ms + 1)
    }

    fn log(&self, line: &str) {
        self.stage.handle.enter(|world| world.record(&Event::Harness { line }));
    }

    /// The machines on which a release has pods.
    fn pods(&self, release: usize) -> Range<usize> {
        SLOTS[release].start..SLOTS[release].start + usize::from(self.releases[release].size)
    }

    async fn tick(&mut self) -> Checked {
        self.stage.sleep_ms(TICK_MS).await;
        (0..MACHINES).try_for_each(|slot| self.run_kubelet(slot))?;
        (0..SLOTS.len()).try_for_each(|release| self.run_jobs(release))?;
        self.observe()
    }

    async fn run_until(&mut self, end: u64) -> Checked {
        while self.now() < end {
            self.tick().await?;
        }
        Ok(())
    }
}
