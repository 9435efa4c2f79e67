//! Releases, and models of `etcdutl pods resize` as their hook and `etcdutl pods restore` as their Job.
use crate::{
    raft::Group,
    world::{Poll, World},
};
use detcd_pods::{Spec, Status, jobs};

const HOOK_TIMEOUT_MS: u64 = 120_000;

pub struct Hook {
    release: Spec,
    begun: u64,
    count: u8,
    poll: Poll,
    /// Set when the hook has succeeded.
    applies_at: Option<u64>,
}

pub enum RestoreJob {
    Polling(Poll),
    Uploading { until: u64 },
}

impl World {
    pub fn upgrade(&mut self, release: Spec) {
        self.log(format!("hook starts for replicas={}", release.replicas));
        let count = jobs::pods_to_search(release.replicas);
        let poll = self.begin_poll(count, None);
        self.hook = Some(Hook { release, begun: self.now, count, poll, applies_at: None });
    }

    pub fn apply(&mut self, release: Spec) {
        let Spec { replicas, generation, survivor, .. } = release;
        self.log(format!("release has replicas={replicas} generation={generation} survivor={survivor:?}"));
        self.scale(replicas);
        self.releases.push(release.clone());
        (self.config_map, self.hook) = (release, None);
        self.start_job();
    }

    pub fn start_job(&mut self) {
        let Spec { replicas, generation, survivor, .. } = self.config_map;
        self.job = (generation > 0 && survivor.is_none())
            .then(|| RestoreJob::Polling(self.begin_poll(jobs::pods_to_search(replicas), None)));
    }

    pub fn step_hook(&mut self) {
        let Some(mut hook) = self.hook.take() else { return };
        let replicas = hook.release.replicas;
        self.dismissed_at[usize::from(replicas)..].fill(Some(self.now));
        if hook.applies_at.is_some_and(|at| self.now >= at) {
            self.check_resize(replicas);
            return self.apply(hook.release);
        }
        if hook.applies_at.is_none() && self.advance_poll(&mut hook.poll, false, Some(replicas)) {
            hook.count = hook.poll.pods.values().map(Status::extent).fold(hook.count, u8::max);
            match jobs::resize(replicas, &hook.poll.pods) {
                Ok(()) => hook.applies_at = Some(self.within(5_000)),
                Err(reason) if self.now >= hook.begun + HOOK_TIMEOUT_MS => {
                    self.check_failed_hook();
                    return self.log(format!("hook fails: {reason}"));
                }
                Err(_) => hook.poll = self.begin_poll(hook.count, None),
            }
        }
        self.hook = Some(hook);
    }

    pub fn step_job(&mut self) {
        let Spec { replicas, generation, .. } = self.config_map;
        match self.job.take() {
            Some(RestoreJob::Polling(mut poll)) => {
                let is_complete = self.advance_poll(&mut poll, false, None);
                match is_complete.then(|| jobs::restore(replicas, generation, &poll.pods)) {
                    None => self.job = Some(RestoreJob::Polling(poll)),
                    Some(Ok(true)) => self.job = Some(RestoreJob::Uploading { until: self.within(10_000) }),
                    Some(Ok(false)) => {}
                    Some(Err(_)) => self.start_job(),
                }
            }
            Some(RestoreJob::Uploading { until }) if self.now >= until => {
                let spec = self.slot(0).process.as_ref().map(|process| &process.spec);
                let is_expected =
                    spec.is_some_and(|spec| spec.generation == generation && spec.survivor.is_none());
                if !is_expected || self.generation(0) >= generation || self.is_partitioned(0) {
                    return self.start_job();
                }
                self.log(format!("job restores generation {generation}"));
                self.check_restore(generation);
                self.slot_mut(0).has_retired_data |= self.slot(0).data.is_some();
                let id = self.new_id();
                self.create_group(0, id, Group { cluster: id, generation, ..Group::default() });
                self.stop(0, 1_000);
            }
            job => self.job = job,
        }
    }
}
