//! Records a complete member across a crash. Its values move to files, while its replay keeps them on the heap.
use super::{
    ensure,
    file::{File, INPUTS},
    redaction,
    replay::replay_life,
    workload,
};
use detcd_core::{Config, MemoryBudget};
use detcd_driver::recorder::{DeferredRecords, MemorySink, NamedFile, RecordingOptions, Sink, SinkDemand};
use detcd_proto::etcdserverpb::CompactionRequest;
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    flag::Flag,
    property::{Context, Stage, same},
};
use std::sync::Arc;

struct FallibleSink {
    files: MemorySink,
    has_failed: Flag,
}

impl Sink for FallibleSink {
    fn append_records(&mut self, records: &[u8]) {
        self.files.append_records(records);
    }

    fn append_deferred(&mut self, work: DeferredRecords) {
        self.files.append_deferred(work);
    }

    fn demand(&self) -> SinkDemand {
        if self.has_failed.is_set() { SinkDemand::Stop } else { self.files.demand() }
    }
}

pub fn play(context: &mut Context) -> Result<(), String> {
    let config = Config {
        snapshot_count: context.rng.between(5, 20),
        segment_bytes: 10_000,
        cold_from_bytes: Some(100),
        memory: Some(MemoryBudget { hot: 500, ..MemoryBudget::from_limit(1 << 30) }),
        bugs: context.bugs,
        ..Stage::config(0, 1)
    };
    let has_tasks = context.rng.coin();
    let lives = context.in_world(1, has_tasks, async move |stage, rng| {
        stage.handle.enter(|world| stage.nodes.boot_with(world, move |_| config.clone()));
        Ok([live(stage, rng).await?, live(stage, rng).await?])
    })?;
    ensure(
        lives.iter().flat_map(|life| &life.files).is_sorted_by(|a, b| a.0 < b.0),
        "names do not sort by time",
    )?;
    lives.iter().try_for_each(Life::check)
}

struct Life {
    files: Vec<NamedFile>,
    group_bytes: usize,
    is_redacted: bool,
    /// The member's revision when the recording ended.
    revision: i64,
}

async fn live(stage: &Stage, rng: &mut Rng) -> Result<Life, String> {
    let (group_bytes, redaction_key) = (200 + rng.index(2000), rng.coin().then_some([7; 32]));
    let (sink, has_failed) = (MemorySink::new(group_bytes), Flag::default());
    stage.handle.enter(|world| {
        let (files, has_failed) = (sink.clone(), has_failed.clone());
        world.record_life = Some(Arc::new(move |_| {
            let sink = Box::new(FallibleSink { files: files.clone(), has_failed: has_failed.clone() });
            RecordingOptions { sink, redaction_key }
        }));
        world.start(0);
    });
    let revision = write(stage, rng, 12).await?;
    let fails = rng.coin();
    if fails {
        stage.count("recorded-member: the sink fails");
        has_failed.set(true);
        write(stage, rng, 2).await?;
    }
    let node = stage.node(0).ok_or("the member has exited")?;
    let metrics = [node.meters().recording.get(), node.meters().recordings_failed.get()];
    same("active and failed recordings", metrics, [!fails, fails].map(u64::from))?;
    stage.handle.enter(|world| world.crash(0));
    Ok(Life { files: sink.files(), group_bytes, is_redacted: redaction_key.is_some(), revision })
}

/// Returns the last revision.
async fn write(stage: &Stage, rng: &mut Rng, puts: usize) -> Result<i64, String> {
    let mut revision = 0;
    for _ in 0..puts {
        let request = workload::put(rng);
        let put = stage.insist("a put", 0, |node| {
            let request = request.clone();
            async move { node.put(request).await }
        });
        revision = put.await?.header.unwrap_or_default().revision;
        if rng.permille(100) {
            let request = CompactionRequest { revision, physical: rng.coin() };
            stage.insist("a compaction", 0, |node| async move { node.compact(request).await }).await?;
        }
        stage.sleep_ms(rng.below(20)).await;
    }
    Ok(revision)
}

impl Life {
    fn check(&self) -> Result<(), String> {
        let replayer = replay_life(&self.files, |replayer, turn| {
            let replayed = replayer.replay(turn).map_err(|error| error.to_string())?;
            ensure(replayed.is_complete, "its outputs are missing")?;
            same("divergence", replayed.differences, Vec::new())
        })?;
        same("replayed revision", replayer.replica().last_update().view.keyspace.revision(), self.revision)?;
        same("writer", replayer.header().program_version.as_str(), env!("CARGO_PKG_VERSION"))?;
        same("values are hidden", redaction::check_no_secret(&self.files).is_ok(), self.is_redacted)?;
        for (number, (_, bytes)) in self.files.iter().enumerate() {
            let file = File::parse(bytes);
            let full = file.offset(2) + self.group_bytes;
            ensure(file.positions(INPUTS).all(|at| file.offset(at) <= full), "a turn begins in a full file")?;
            ensure(bytes.len() > full || number + 1 == self.files.len(), "a file ends before it is full")?;
        }
        Ok(())
    }
}
