//! The first phase of a run: failures, and an operator who changes values at any moment.
use super::{
    Kubernetes, MACHINES, SLOTS,
    helm::{Backup, Values},
    machine::{Role, template},
};
use detcd_archive::restore::{Request, Target};
use detcd_pods::Host as _;
use detcd_runtime_sim::file_system::Failure;
use detcd_testkit::property::Checked;

const SIZES: &[u8] = &[1, 1, 2, 3, 3, 3, 3, 5];

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    CrashAtFileStep,
    Partition,
    /// Most pods stop, and the operator orders a restore without waiting for them.
    Outage,
    LoseVolumes,
    StaleAddress,
    Clone,
    Resize,
    BlindHook,
    NoHook,
    KubectlScale,
    Reinstall,
    /// The operator starts again with one pod, and later scales up over the old claims.
    OldClaims,
    Rollback,
    Order,
    RepeatJob,
    Password,
}

impl Fault {
    const ALL: &[Fault] = {
        use Fault::*;
        &[
            Crash,
            CrashAtFileStep,
            Partition,
            Outage,
            LoseVolumes,
            LoseVolumes,
            StaleAddress,
            Clone,
            Resize,
            BlindHook,
            NoHook,
            KubectlScale,
            Reinstall,
            OldClaims,
            Rollback,
            Order,
            Order,
            Order,
            RepeatJob,
            Password,
        ]
    };
}

impl Kubernetes {
    pub(super) async fn inject_faults(&mut self) -> Checked {
        let first = (*self.rng.pick(SIZES), self.rng.permille(200));
        self.apply(0, self.releases[0].values.with(|spec| (spec.replicas, spec.auth) = first));
        let installed = self.within(30_000);
        self.run_until(installed).await?;
        // A few kinds per run reach deeper states than all kinds in every run.
        let kinds = Vec::from_iter((0..self.rng.between(2, 5)).map(|_| *self.rng.pick(Fault::ALL)));
        for _ in 0..self.rng.between(2, 9) {
            let (fault, pause) = (*self.rng.pick(&kinds), *self.rng.pick(&[2_000, 10_000, 30_000, 60_000]));
            self.inject(fault)?;
            let end = self.within(pause);
            self.run_until(end).await?;
        }
        self.releases[1].size = 0;
        self.claims.iter().filter(|claim| !claim.volume.is_broken()).for_each(|claim| claim.volume.repair());
        let end = self.claims.iter().map(|claim| claim.down_until.max(claim.cut_until)).max();
        self.run_until(end.unwrap_or(0)).await
    }

    pub(super) fn next_generation(&self) -> u64 {
        self.releases[0].history.iter().map(|values| values.spec.generation).max().unwrap_or(0) + 1
    }

    /// The values with a new order, from any source. The operator may also correct a source under the same generation.
    fn draw_order(&mut self, values: &Values) -> Values {
        let generation =
            if self.rng.permille(150) { values.spec.generation.max(1) } else { self.next_generation() };
        let pod = Some(self.rng.below(values.spec.replicas.into()) as u8);
        let (snapshots, has_archive) = (&self.ledger.snapshots, self.archive.is_some());
        let weights =
            [2, generation.min(2) * 2 - 2, 3 * u64::from(!snapshots.is_empty()), 5 * u64::from(has_archive)];
        let backup = match self.rng.weighted(&weights) {
            0 => return values.with_order(generation, None).with(|spec| spec.survivor = pod),
            1 => return values.with_order(generation, None).with(|spec| spec.replaced = pod),
            2 => Backup::Snapshot(self.rng.pick(snapshots).clone()),
            _ => {
                let time = self.machine(Role::Job { is_blind: false }).wall_ms() - self.rng.below(20_000);
                let target = *self.rng.pick(&[Target::Newest, Target::Time(time), Target::Time(time)]);
                // A value that `--reuse-values` has kept.
                let cluster = self.ledger.first_cluster().filter(|_| self.rng.permille(300));
                Backup::Archive(Request { target, cluster, ..Request::default() })
            }
        };
        values.with_order(generation, Some(backup))
    }

    fn crash(&mut self, slot: usize, span: u64) -> Checked {
        (self.claims[slot].loses_power, self.claims[slot].down_until) = (self.rng.coin(), self.within(span));
        self.kill(slot)
    }

    fn inject(&mut self, fault: Fault) -> Checked {
        let (size, values) = (self.pods(0).len(), self.releases[0].values.clone());
        let (pod, replicas) = (self.rng.index(size), *self.rng.pick(SIZES));
        let (span, resized) =
            (*self.rng.pick(&[2_000, 20_000, 120_000]), values.with(|spec| spec.replicas = replicas));
        self.log(&format!("{fault:?} (pod {pod}, replicas {replicas}, up to {span} ms)"));
        self.disturbed_at = self.now();
        match fault {
            Fault::Crash => self.crash(pod, span)?,
            Fault::CrashAtFileStep => {
                let slot = *self.rng.pick(&[0, pod]);
                (self.claims[slot].loses_power, self.claims[slot].down_until) =
                    (self.rng.coin(), self.within(span));
                self.claims[slot]
                    .volume
                    .fail_after(self.rng.below(if slot == 0 { 90 } else { 20 }), Failure::Kill);
                self.inject(Fault::Order)?;
            }
            Fault::Partition => self.claims[pod].cut_until = self.within(span),
            Fault::Outage => {
                self.rng
                    .subset(size, size / 2 + 1)
                    .into_iter()
                    .try_for_each(|slot| self.crash(slot, span))?;
                self.inject(Fault::Order)?;
            }
            Fault::LoseVolumes => {
                let count = *self.rng.pick(&[1, 1, size / 2 + 1, size]);
                self.rng.subset(size, count).into_iter().try_for_each(|slot| self.delete_claim(slot))?;
            }
            Fault::StaleAddress => {
                if self.releases[1].size == 0 {
                    // Its pods stay empty while one of them is pending.
                    self.claims[SLOTS[1].start].down_until = self.within(60_000);
                    self.apply(1, self.releases[1].values.with(|spec| spec.replicas = 2));
                }
                let others = [SLOTS[1].start + 1, self.rng.index(MACHINES)];
                let alias = (*self.rng.pick(&others), self.within(10_000));
                self.fabric.lock().endpoints[pod].alias = Some(alias);
                self.crash(pod, 5_000)?;
                self.disturbed_at = alias.1;
            }
            Fault::Clone if self.releases[1].size == 0 => self.clone_release(&values)?,
            Fault::Clone => {
                let order = self.releases[1].values.with_order(self.next_generation(), None);
                self.apply(1, order.with(|spec| spec.survivor = Some(pod as u8 % spec.replicas)));
            }
            Fault::RepeatJob => self.start_job(0),
            // Helm runs one operation at a time.
            _ if self.releases[0].hook.is_some() => {}
            Fault::Resize => self.upgrade(resized, false),
            Fault::BlindHook => self.upgrade(resized, true),
            Fault::NoHook => self.apply(0, resized),
            Fault::KubectlScale => self.releases[0].size = replicas,
            Fault::OldClaims if size == 1 => {
                self.upgrade(values.with_order(0, None).with(|spec| spec.replicas = 3), false)
            }
            Fault::OldClaims => self.reinstall(values.with(|spec| spec.replicas = 1))?,
            Fault::Reinstall => self.reinstall(resized)?,
            Fault::Rollback => {
                let earlier = self.rng.pick(&self.releases[0].history).clone();
                self.upgrade(earlier, false);
            }
            Fault::Order => {
                let order = self.draw_order(&values);
                self.upgrade(order, false);
            }
            Fault::Password => self.upgrade(values.with(|spec| spec.auth = true), false),
        }
        Ok(())
    }

    /// The values come from Git: with the last order, a new one, or none. The claims beyond the new size are forgotten.
    fn reinstall(&mut self, values: Values) -> Checked {
        self.releases[0].size = 0;
        SLOTS[0].clone().try_for_each(|slot| self.run_kubelet(slot))?;
        if self.rng.coin() {
            (0..values.spec.replicas.into()).try_for_each(|slot| self.delete_claim(slot))?;
        }
        let choices = [values.with_order(0, None), self.draw_order(&values), values];
        let values = self.rng.pick(&choices).clone();
        self.releases[0].has_auth_job = values.spec.auth;
        self.apply(0, values);
        Ok(())
    }

    /// Restores snapshots of the volumes into another namespace, with the same values.
    fn clone_release(&mut self, values: &Values) -> Checked {
        let count = self.pods(0).len().min(SLOTS[1].len());
        for (original, copy) in (0..count).zip(SLOTS[1].clone()) {
            self.claims[copy].volume = self.claims[original].volume.fork();
            self.copy_member_files(original, &self.claims[copy].volume)?;
        }
        self.apply(1, values.with(|spec| (spec.peer_url, spec.replicas) = (template(1), count as u8)));
        Ok(())
    }
}
