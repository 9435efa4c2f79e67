//! Releases, their hook and their jobs.
use super::{
    Kubernetes, REFRESH_MS, SLOTS,
    machine::{Machine, Role, Task, template},
};
use bytes::Bytes;
use detcd_archive::restore::{Request, restore};
use detcd_core::{
    View,
    checkpoint::{Image, LogPosition},
};
use detcd_pods::{
    Client, Source, Spec,
    jobs::{Job, archive_source},
};
use detcd_proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
};
use detcd_testkit::property::Checked;
use sha2::{Digest as _, Sha256};

const JOB_WAIT_MS: u64 = 60_000;

#[derive(Clone)]
pub struct Values {
    pub spec: Spec,
    /// The source for the restore job.
    pub backup: Option<Backup>,
}

#[derive(Clone)]
pub enum Backup {
    Snapshot(Bytes),
    Archive(Request),
}

pub struct Release {
    pub values: Values,
    pub history: Vec<Values>,
    /// The size of the StatefulSet.
    pub size: u8,
    pub hook: Option<Hook>,
    pub job: Option<Task<Result<String, String>>>,
    /// The error of the last restore job.
    pub job_error: Option<String>,
    pub has_auth_job: bool,
}

pub struct Hook {
    pub values: Values,
    is_blind: bool,
    task: Task<Result<String, String>>,
}

impl Release {
    pub fn new(number: usize) -> Release {
        let spec = Spec {
            peer_url: template(number),
            replicas: 0,
            generation: 0,
            survivor: None,
            replaced: None,
            discard: Vec::new(),
            auth: false,
        };
        let values = Values { spec, backup: None };
        Release {
            values,
            history: Vec::new(),
            size: 0,
            hook: None,
            job: None,
            job_error: None,
            has_auth_job: false,
        }
    }
}

impl Values {
    pub fn with(&self, change: impl FnOnce(&mut Spec)) -> Values {
        let mut values = self.clone();
        change(&mut values.spec);
        values
    }

    /// Clears the previous source, and keeps the other values as `--reuse-values` does.
    pub fn with_order(&self, generation: u64, backup: Option<Backup>) -> Values {
        Values { spec: Spec { generation, survivor: None, replaced: None, ..self.spec.clone() }, backup }
    }
}

pub fn snapshot(view: View, position: &LogPosition) -> Bytes {
    let (mut image, mut bytes) = (Image::new(view, position), Vec::new());
    while image.write_next(usize::MAX, &mut bytes) {}
    bytes.extend(Sha256::digest(&bytes));
    bytes.into()
}

impl Kubernetes {
    fn job(&self, spec: &Spec, is_blind: bool) -> Job<Machine> {
        let client = Client { urls: spec.peer_url.clone(), network: self.machine(Role::Job { is_blind }) };
        Job::new(client, spec.replicas, JOB_WAIT_MS, |_| {})
    }

    pub(super) fn upgrade(&mut self, values: Values, is_blind: bool) {
        let mut job = self.job(&values.spec, is_blind);
        let task = Task::spawn(&self.stage.handle, async move { job.resize().await });
        (self.releases[0].hook, self.disturbed_at) = (Some(Hook { values, is_blind, task }), self.now());
    }

    pub(super) fn apply(&mut self, number: usize, values: Values) {
        let source = match &values.backup {
            Some(Backup::Archive(request)) => format!("{:?} of {:?}", request.target, request.cluster),
            backup => format!("{:?}", backup.as_ref().map(|_| "a snapshot")),
        };
        self.log(&format!("values: {:?}, backup: {source}", values.spec));
        self.note_order(number, &values);
        for slot in SLOTS[number].clone() {
            let delay_max = *self.rng.pick(&[1_000, REFRESH_MS]);
            self.claims[slot].refresh_at = self.claims[slot].refresh_at.or(Some(self.within(delay_max)));
        }
        let release = &mut self.releases[number];
        release.has_auth_job |= values.spec.auth && !release.values.spec.auth;
        release.history.push(values.clone());
        (release.size, release.values, release.hook) = (values.spec.replicas, values, None);
        self.disturbed_at = self.now();
        self.start_job(number);
    }

    pub(super) fn start_job(&mut self, number: usize) {
        let Values { spec, backup } = self.releases[number].values.clone();
        let (mut job, archive) = (self.job(&spec, false), self.archive.clone());
        let run = |backup| async move {
            let Some(revision) = job.await_order(spec.generation).await? else {
                return Ok("nothing to do".to_owned());
            };
            let (bytes, source, bound) = match backup {
                Backup::Snapshot(bytes) => (bytes, Source::Backup, 0),
                Backup::Archive(request) => {
                    let store = archive.ok_or("no archive")?;
                    let state = restore(&*store, request, &mut Vec::new())
                        .await
                        .map_err(|error| error.to_string())?;
                    let source = archive_source(request.target, &state);
                    (snapshot(state.view, &state.log_position), source, state.end.revision)
                }
            };
            job.restore(spec.generation, &bytes[..], source, revision.max(bound)).await
        };
        let task =
            backup.filter(|_| spec.generation > 0).map(|backup| Task::spawn(&self.stage.handle, run(backup)));
        (self.releases[number].job, self.releases[number].job_error) = (task, None);
    }

    pub(super) fn run_jobs(&mut self, number: usize) -> Checked {
        if let Some(result) = self.releases[number].hook.as_ref().and_then(|hook| hook.task.result()) {
            let Hook { values, is_blind, .. } = self.releases[number].hook.take().expect("it has ended");
            self.log(&format!("hook for replicas={}: {result:?}", values.spec.replicas));
            self.check_hook(values.spec.replicas, is_blind, &result)?;
            match result {
                Ok(_) => self.apply(number, values),
                Err(_) => self.stage.count("pods: hook failed"),
            }
        }
        if let Some(result) = self.releases[number].job.as_ref().and_then(Task::result) {
            self.log(&format!("restore job: {result:?}"));
            if result.as_ref().is_err_and(|reason| reason.contains("used up")) {
                self.stage.count("pods: order refused");
            }
            let release = &mut self.releases[number];
            release.has_auth_job |= release.values.spec.auth && result.is_ok();
            (release.job, release.job_error) = (None, result.err());
        }
        if self.releases[number].has_auth_job && self.rng.permille(100) {
            self.enable_auth(number);
        }
        Ok(())
    }

    fn enable_auth(&mut self, number: usize) {
        let Some(node) = self.leader(number).and_then(|slot| self.stage.node(slot)) else { return };
        self.releases[number].has_auth_job = !node.latest().view.auth.is_enabled();
        self.stage.handle.spawn(async move {
            let root = || "root".to_owned();
            // An earlier attempt may have done some steps.
            node.user_add(AuthUserAddRequest { name: root(), password: root(), ..Default::default() })
                .await
                .ok();
            node.role_add(AuthRoleAddRequest { name: root() }).await.ok();
            node.user_grant_role(AuthUserGrantRoleRequest { user: root(), role: root() }).await.ok();
            node.auth_enable(AuthEnableRequest {}).await.ok();
        });
    }
}
