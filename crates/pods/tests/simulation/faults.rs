//! The first phase of a run: failures, and an operator who changes values at any moment.
use crate::world::{PODS_MAX, World};
use detcd_pods::Spec;

const SIZES: &[u8] = &[1, 2, 3, 3, 3, 4, 5, 5];
const FAULTS: &[Fault] = &[
    Fault::Crash,
    Fault::Partition,
    Fault::LoseVolume,
    Fault::Resize,
    Fault::ResizeWithoutHook,
    Fault::KubectlScale,
    Fault::Reinstall,
    Fault::Rollback,
    Fault::Restore,
    Fault::Survivor,
    Fault::RepeatJob,
];

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    Partition,
    LoseVolume,
    Resize,
    ResizeWithoutHook,
    KubectlScale,
    Reinstall,
    Rollback,
    Restore,
    Survivor,
    RepeatJob,
}

impl World {
    pub fn inject_faults(&mut self) {
        let replicas = self.pick(SIZES);
        self.apply(Spec { replicas, ..self.config_map.clone() });
        // A few kinds per run reach deeper states than all kinds in every run.
        let kinds: Vec<_> = (0..2 + self.below(5)).map(|_| self.pick(FAULTS)).collect();
        for _ in 0..2 + self.below(14) {
            let pause = self.pick(&[2_000, 10_000, 30_000, 90_000]);
            let until = self.within(pause);
            while self.now < until {
                self.tick();
            }
            let fault = self.pick(&kinds);
            self.inject(fault);
        }
        let ends = (0..PODS_MAX).map(|pod| self.slot(pod).down_until.max(self.slot(pod).partitioned_until));
        let end = ends.max().unwrap_or(0);
        while self.now < end {
            self.tick();
        }
    }

    pub fn next_generation(&self) -> u64 {
        self.releases.iter().map(|release| release.generation).max().unwrap_or(0) + 1
    }

    fn inject(&mut self, fault: Fault) {
        let (pod, replicas) = (self.below(self.replicas.max(1).into()) as u8, self.pick(SIZES));
        let (values, generation) = (self.config_map.clone(), self.next_generation());
        let span = self.pick(&[2_000, 20_000, 150_000]);
        self.log(format!("{fault:?} (pod {pod}, replicas {replicas}, up to {span} ms)"));
        match fault {
            Fault::Crash => self.stop(pod, span),
            Fault::Partition => {
                (self.slot_mut(pod).partitioned_until, self.disturbed_at) = (self.within(span), self.now);
            }
            Fault::LoseVolume => self.delete_claim(pod),
            Fault::RepeatJob => self.start_job(),
            // Helm runs one operation at a time.
            _ if self.hook.is_some() => {}
            Fault::Resize => self.upgrade(Spec { replicas, ..values }),
            Fault::ResizeWithoutHook => self.apply(Spec { replicas, ..values }),
            Fault::KubectlScale => self.scale(replicas),
            Fault::Reinstall => {
                self.scale(0);
                // The claims beyond the new size are forgotten.
                if self.below(2) == 0 {
                    (0..replicas).for_each(|pod| self.delete_claim(pod));
                }
                self.apply(Spec { replicas, generation: 0, survivor: None, ..values });
            }
            Fault::Rollback => {
                let back = 2 + self.below(2) as usize;
                self.upgrade(self.releases[self.releases.len().saturating_sub(back)].clone());
            }
            Fault::Restore => self.upgrade(Spec { generation, survivor: None, ..values }),
            Fault::Survivor => {
                // The operator may correct the source without raising the generation.
                let generation = self.pick(&[generation, generation, values.generation.max(1)]);
                self.upgrade(Spec { generation, survivor: Some(pod % values.replicas), ..values });
            }
        }
    }
}
