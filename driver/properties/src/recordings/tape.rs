//! Records a replica into a slow sink, and keeps an independent account of its turns.
use super::{
    ensure,
    file::{FRAMING_BYTES, INPUTS},
    workload::KEYS,
};
use detcd_core::{Effect, Effects, Input, Moment, Replica, raft::Status};
use detcd_driver::recorder::{
    DeferredRecords, GroupHeader, NamedFile, Recorder, RecordingOptions, Sink, SinkDemand,
};
use detcd_proto::raftpb::Entry;
use detcd_runtime_sim::Rng;
use detcd_testkit::shared::Shared;

const BUILD: &str = "1.2.3+abc";

pub struct Tape {
    recorder: Recorder,
    backlog: Shared<Backlog>,
    started_ns: u64,
    pub is_redacted: bool,
    pub has_delayed_a_file: bool,
    /// The headers that the files must have.
    pub headers: Vec<GroupHeader>,
    pub turns: Vec<LiveTurn>,
}

pub struct LiveTurn {
    pub now: Moment,
    /// See [`describe`]. Only for a sample of the turns without redaction, because formatting is slow.
    pub inputs: Option<Vec<String>>,
    pub effects: Vec<Effect>,
    pub wake: Option<Moment>,
    pub state: Observed,
}

/// The state after a turn, read without the serialization under test.
#[derive(Debug, PartialEq)]
pub struct Observed {
    status: Status,
    applied_entry: Option<Entry>,
    values: [Option<(i64, Option<Vec<u8>>)>; KEYS.len()],
}

impl Observed {
    pub fn of(replica: &Replica, is_redacted: bool) -> Observed {
        let keyspace = &replica.last_update().view.keyspace;
        let value = |key: &str| {
            let record = keyspace.current(key.as_bytes())?;
            Some((record.version(), (!is_redacted).then(|| record.value().to_vec())))
        };
        Observed {
            status: replica.status(),
            applied_entry: replica.entry(replica.applied().0).filter(|_| !is_redacted).cloned(),
            values: KEYS.map(value),
        }
    }
}

/// The part of an input that a recording keeps.
pub fn describe(input: &Input) -> String {
    match input {
        Input::CheckpointDone { index, bytes, cold } => format!("done {index} {bytes} {cold:?}"),
        Input::Spilled { cold } => format!("spilled {cold:?}"),
        Input::CheckpointStaged { draft, restored: Some(restored) } => {
            format!("staged {draft} {:?} {}", restored.log_position, restored.bytes)
        }
        _ => format!("{input:?}"),
    }
}

/// Nothing is encoded before the run ends, so deferred records must not change with the replica.
#[derive(Default)]
struct Backlog {
    /// Deferred records, each with the encoded records that follow it.
    records: Vec<(DeferredRecords, Vec<u8>)>,
    /// The kind of the first record in the last append.
    last_kind: Option<u8>,
    is_file_full: bool,
    started_ns_min: u64,
}

struct LateSink(Shared<Backlog>);

impl Sink for LateSink {
    fn build(&self) -> &'static str {
        BUILD
    }

    fn append_records(&mut self, records: &[u8]) {
        self.0.lock().last_kind = records.get(FRAMING_BYTES - 1).copied();
        self.0
            .lock()
            .records
            .last_mut()
            .expect("a recording begins with a state")
            .1
            .extend_from_slice(records);
    }

    fn append_deferred(&mut self, work: DeferredRecords) {
        let mut backlog = self.0.lock();
        backlog.is_file_full &= work.file_name().is_none();
        backlog.records.push((work, Vec::new()));
    }

    fn demand(&self) -> SinkDemand {
        if self.0.lock().is_file_full { SinkDemand::NewGroup } else { SinkDemand::Records }
    }

    fn started_ns_min(&self) -> u64 {
        self.0.lock().started_ns_min
    }
}

impl Tape {
    pub fn new(rng: &mut Rng) -> Tape {
        let (wall_ns, started_ns_min) = (rng.u64(), rng.u64());
        let backlog = Shared::new(Backlog { started_ns_min, ..Backlog::default() });
        let redaction_key = rng.coin().then(|| [rng.u64() as u8; 32]);
        Tape {
            recorder: Recorder::new(
                RecordingOptions { sink: Box::new(LateSink(backlog.clone())), redaction_key },
                wall_ns,
            ),
            backlog,
            started_ns: wall_ns.max(started_ns_min),
            is_redacted: redaction_key.is_some(),
            has_delayed_a_file: false,
            headers: Vec::new(),
            turns: Vec::new(),
        }
    }

    /// Runs and records [`Replica::turn`].
    pub fn turn(
        &mut self,
        replica: &mut Replica,
        now: Moment,
        inputs: Vec<Input>,
        effects: &mut Effects,
        rng: &mut Rng,
    ) -> Option<Moment> {
        let wall_ns = rng.u64();
        if self.starts_file(replica, rng) {
            self.headers.push(GroupHeader {
                program_version: BUILD.into(),
                member: replica.config().me.id,
                cluster: replica.config().cluster_id,
                started_ns: self.started_ns,
                group: self.headers.len() as u64,
                turn: self.turns.len() as u64,
                now,
                wall_ns,
                is_redacted: self.is_redacted,
            });
        }
        assert!(self.recorder.begin_turn(now, &inputs, replica, || wall_ns), "the sink has not stopped");
        let last = self.backlog.lock().last_kind;
        assert_eq!(last, Some(INPUTS), "the sink has the inputs before the turn can panic");
        let described = (!self.is_redacted && rng.coin()).then(|| inputs.iter().map(describe).collect());
        let prior_effects = effects.len();
        let wake = replica.turn(now, inputs.into_iter(), effects);
        self.recorder.end_turn(effects, prior_effects, wake, replica);
        let effects = effects.iter().skip(prior_effects).cloned().collect();
        let state = Observed::of(replica, self.is_redacted);
        self.turns.push(LiveTurn { now, inputs: described, effects, wake, state });
        wake
    }

    /// Lets the sink ask for a new file at random. Returns whether the next turn must start one.
    fn starts_file(&mut self, replica: &Replica, rng: &mut Rng) -> bool {
        // The phases of an installation last a turn or two, and would seldom be saved otherwise.
        let mut last_effects = self.turns.iter().rev().take(2).flat_map(|turn| &turn.effects);
        let is_installing = last_effects.any(|effect| matches!(effect, Effect::StageCheckpoint { .. }));
        let mut backlog = self.backlog.lock();
        backlog.is_file_full |= rng.permille(if is_installing { 500 } else { 60 });
        self.has_delayed_a_file |= backlog.is_file_full && replica.is_entry_partly_applied();
        self.headers.is_empty() || backlog.is_file_full && !replica.is_entry_partly_applied()
    }

    pub fn take_files(&self) -> Result<Vec<NamedFile>, String> {
        let mut files: Vec<NamedFile> = Vec::new();
        for (work, following) in self.backlog.lock().records.drain(..) {
            files.extend(work.file_name().map(|name| (name, Vec::new())));
            let (_, file) = files.last_mut().ok_or("the first records start no file")?;
            let len_min = file.len() + work.bytes_min() as usize;
            work.write(&mut |bytes| file.extend_from_slice(bytes));
            ensure(file.len() >= len_min, "a state is smaller than its lower bound")?;
            file.extend_from_slice(&following);
        }
        Ok(files)
    }
}
