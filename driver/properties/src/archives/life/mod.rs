//! A cluster that archives for several retention periods, through a sequence of lasting troubles under load.
mod bucket;
mod checks;
mod clones;
mod copies;
mod damage;
mod endings;
mod troubles;
mod upkeep;

pub use bucket::COUNTERS;
pub use clones::play as play_clones;
pub use copies::play as play_copies;
pub use upkeep::play as play_upkeep;

use bucket::{Access, Bucket};
use detcd_core::{Config, SeededBugs, Span};
use detcd_driver::{ArchiveSettings, ArchiveStatus, ArchiveTarget};
use detcd_proto::etcdserverpb::PutRequest;
use detcd_runtime_sim::{Rng, Slot, observer, wall_nanos};
use detcd_testkit::{
    property::{Context, Stage},
    shared::Shared,
};
use std::sync::Arc;

const INTERVAL_MS: u64 = 100;
const COPY_INTERVAL_MS: u64 = 600;
const KEEP_MS: u64 = 2 * COPY_INTERVAL_MS;
const AUDIT_MS: u64 = 2 * INTERVAL_MS;
const LATENCY_MS: u64 = 1;
/// It holds the entries of a few upload intervals.
const SMALL_BUFFER_BYTES: u64 = 3_000;
/// The entries that make a file and a full copy due. The ordinary load stays far below.
const BURST_BYTES: u64 = 16 << 10;
/// Far longer than elections and a read index that times out.
const PATIENCE_MS: u64 = 30_000;

struct Life {
    stage: Stage,
    members: usize,
    bucket: Bucket,
    settings: ArchiveSettings,
    /// This member uploads besides the leader, from its next start on.
    second_uploader: Shared<Option<Slot>>,
    forces_new_cluster: Shared<bool>,
    max_learners: Shared<usize>,
    log: Log,
    /// The acknowledged writes since the last trouble that excuses a gap or a late timestamp.
    writes: Vec<Write>,
    /// The true wall clock at the start.
    origin_ms: u64,
    has_true_clocks: bool,
}

#[derive(Clone, Copy, Debug)]
struct Write {
    acknowledged_ms: u64,
    revision: i64,
    index: u64,
}

/// The members' log lines about the archive.
#[derive(Clone, Default)]
struct Log(Shared<Vec<String>>);

observer! {
    impl Observer for Log (&mut self, _) {
        Noted { line, .. } if line.contains("archive") => { self.0.lock().push(line.to_string()); }
    }
}

pub fn play(context: &mut Context) -> Result<(), String> {
    let (members, bugs) = (*context.rng.pick(&[1, 1, 2, 2, 3]), context.bugs);
    context.in_world(members, false, async move |stage, rng| {
        let mut life = Life::start(stage, members, bugs, settings(16 << 10, rng));
        life.begin(rng).await?;
        for _ in 0..3 {
            life.suffer(rng).await?;
        }
        life.refuse_deletes(rng).await;
        life.check_end().await?;
        if members == 1 { life.end(rng).await } else { Ok(()) }
    })
}

/// No audit falls due, so that every request can be accounted for.
fn settings(part_bytes: usize, rng: &mut Rng) -> ArchiveSettings {
    ArchiveSettings {
        interval: Span::millis(INTERVAL_MS),
        keep: Some(Span::millis(KEEP_MS)),
        // Half the retention period caps the longer interval.
        copy_interval: Span::millis(*rng.pick(&[COPY_INTERVAL_MS, 1_000_000])),
        buffer_bytes: *rng.pick(&[SMALL_BUFFER_BYTES, 1 << 20, 1 << 20]),
        part_bytes,
        audit_intervals: 10_000,
        file_bytes: BURST_BYTES,
        copy_bytes: BURST_BYTES,
        slice_entries: *rng.pick(&[1, 256]),
        ..ArchiveSettings::default()
    }
}

/// Frequent audits, a buffer that never overflows, and no full copy without a cause.
fn audited_settings() -> ArchiveSettings {
    ArchiveSettings {
        interval: Span::millis(INTERVAL_MS),
        audit_intervals: AUDIT_MS / INTERVAL_MS,
        part_bytes: 4 << 10,
        ..ArchiveSettings::default()
    }
}

impl Life {
    fn start(stage: &Stage, members: usize, bugs: SeededBugs, settings: ArchiveSettings) -> Life {
        let life = Life {
            stage: stage.clone(),
            members,
            bucket: Bucket::default(),
            settings,
            second_uploader: Shared::default(),
            forces_new_cluster: Shared::default(),
            max_learners: Shared::new(1),
            log: Log::default(),
            writes: Vec::new(),
            origin_ms: stage.handle.enter(|world| wall_nanos(world, 0) - world.now()) / 1_000_000,
            has_true_clocks: true,
        };
        let (bucket, handle, second) =
            (life.bucket.clone(), stage.handle.clone(), life.second_uploader.clone());
        stage.handle.enter(|world| {
            world.add_observer(life.log.clone());
            world.archive = Some(Arc::new(move |member| ArchiveTarget {
                store: Arc::new(Access { bucket: bucket.clone(), handle: handle.clone(), member }),
                settings: ArchiveSettings { always: *second.lock() == Some(member), ..settings },
                directory: 0,
            }));
        });
        let (forces_new_cluster, max_learners) = (life.forces_new_cluster.clone(), life.max_learners.clone());
        stage.start(move |slot| Config {
            // A machine after the members holds a copy of the first member, which runs without its peers.
            force_new_cluster: *forces_new_cluster.lock() || (slot == members && members > 1),
            max_learners: *max_learners.lock(),
            heartbeat_interval: Span::millis(200),
            bugs,
            ..Stage::config(slot % members, members)
        });
        life
    }

    fn now_ms(&self) -> u64 {
        self.origin_ms + self.stage.handle.now() / 1_000_000
    }

    fn status(&self, slot: Slot) -> ArchiveStatus {
        self.stage.node(slot).and_then(|node| Some(node.archive_status()?.0)).unwrap_or_default()
    }

    fn uploaders(&self) -> impl Iterator<Item = Slot> {
        (0..self.members).filter(|slot| self.status(*slot).is_uploader)
    }

    fn applied(&self, slot: Slot) -> u64 {
        self.stage.node(slot).map_or(0, |node| node.latest().log_position.index)
    }

    async fn wait_until(&self, what: &str, patience_ms: u64, holds: impl Fn() -> bool) -> Result<(), String> {
        let deadline = self.now_ms() + patience_ms;
        while !holds() {
            ensure!(self.now_ms() < deadline, "{what} takes more than {patience_ms} ms");
            self.stage.sleep_ms(20).await;
        }
        Ok(())
    }

    async fn leader(&self) -> Result<Slot, String> {
        let leads = |slot: &Slot| {
            self.stage.node(*slot).is_some_and(|node| {
                let update = node.latest();
                update.raft_status.leader == Some(node.config().me.id)
                    && update.raft_status.term == update.log_position.term
            })
        };
        self.wait_until("an election", PATIENCE_MS, || (0..self.members).filter(leads).count() == 1).await?;
        Ok((0..self.members).find(leads).unwrap_or_default())
    }

    async fn write(&mut self, slot: Slot) -> Result<(), String> {
        let put =
            PutRequest { key: "key".into(), value: self.now_ms().to_string().into(), ..Default::default() };
        let attempt = |node: detcd_driver::Node<_>| {
            let put = put.clone();
            async move { node.put(put).await }
        };
        let revision = self.stage.insist("a put", slot, attempt).await?.header.unwrap_or_default().revision;
        self.writes.push(Write { acknowledged_ms: self.now_ms(), revision, index: self.applied(slot) });
        Ok(())
    }

    /// Writes for longer than the time between two full copies. No write may stay unarchived for `lag_ms_max`.
    async fn load(&mut self, lag_ms_max: u64) -> Result<(), String> {
        let (leader, first) = (self.leader().await?, self.writes.len());
        for _ in 0..15 {
            self.write(leader).await?;
            self.stage.sleep_ms(INTERVAL_MS * 2 / 3).await;
            self.check_lag(&self.writes[first..], lag_ms_max)?;
        }
        Ok(())
    }

    /// Waits until every member has applied and every uploader has archived all entries.
    async fn settle(&self, patience_ms: u64) -> Result<(), String> {
        let is_done = |slot| {
            let ArchiveStatus { archived_index, lag, .. } = self.status(slot);
            lag == Span::ZERO && (0..self.members).all(|member| self.applied(member) == archived_index)
        };
        self.wait_until("catching up", patience_ms, || {
            self.uploaders().count() > 0 && self.uploaders().all(is_done)
        })
        .await
    }
}
