//! A scripted leader sends a generated log and its snapshots to a member that restarts and loses checkpoints.
use super::{machine::request_of, solo::Solo, storage::SEGMENT_HEADER_BYTES_MAX};
use detcd_core::{
    Config, Effect, Input, Limits, MemoryBudget, Moment, Note, Pace, Pressure, Span, Ticket,
    checkpoint::LogPosition,
    replica::RestoredState,
    state::{State, bootstrap_entries},
};
use detcd_proto::{
    etcdserverpb::{InternalRaftRequest, request_op::Request},
    raftpb::{ConfState, Entry, Message, MessageType, Snapshot},
};
use detcd_runtime_sim::{Rng, founder};
use detcd_testkit::{
    property::{Checked, Context, Stage, same},
    requests::{delete, entry, put, txn},
};

const STEPS: usize = 120;
const MEMBERS: usize = 3;
const TERM: u64 = 2;
/// The index of the last entry. No member can apply it.
const LAST: u64 = 60;

struct Script {
    solo: Solo,
    /// Each entry with the state after it, by index.
    log: Vec<(Entry, RestoredState)>,
    /// The header of the leader's messages.
    header: Message,
    acked: u64,
    life: Life,
}

/// The observations of one process.
#[derive(Default)]
struct Life {
    started_at: Moment,
    /// The results of checkpoints and received snapshots in progress.
    completions: Vec<Input>,
    /// The WAL's bytes since the newest checkpoint, and since the last checkpoint attempt.
    wal_bytes: [u64; 2],
    publish_attempt: Option<u64>,
    is_reading: bool,
    halted_at: Option<u64>,
}

pub fn play(context: &mut Context) -> Checked {
    let rng = &mut context.rng;
    let config = Config {
        segment_bytes: 2000,
        snapshot_catchup_entries: rng.below(4),
        memory: rng.coin().then(|| MemoryBudget { hot: 1500, ..MemoryBudget::from_limit(1 << 30) }),
        limits: Limits::default().with(|it| it.store.apply_slice_records = *rng.pick(&[2, 2, 30])),
        bugs: context.bugs,
        ..Stage::config(0, MEMBERS)
    };
    let header = Message { from: founder(1).id.0, to: config.me.id.0, term: TERM, ..Message::default() };
    let (log, solo) = (generate(&config, rng), Solo::boot(config, rng.u64()));
    let mut script = Script { solo, log, header, acked: 0, life: Life::default() };
    script.turn(Some(script.snapshot(LAST - 1)), rng)?;
    script.fsync(rng)?;
    ensure!(script.life.completions.is_empty(), "a snapshot is staged although it preceded the WAL");
    // Raft holds its messages until the term is durable, so the first attempt to publish spans two turns.
    script.life.publish_attempt = Some(0);
    script.turn(Some(script.append(rng)), rng)?;
    script.life.publish_attempt = None;
    script.fsync(rng)?;
    (0..STEPS).try_for_each(|_| script.step(rng))
}

fn generate(config: &Config, rng: &mut Rng) -> Vec<(Entry, RestoredState)> {
    let mut entries = [vec![Entry::default()], bootstrap_entries(&config.bootstrap)].concat();
    for index in entries.len() as u64..LAST {
        let mut request = InternalRaftRequest::default();
        match rng.below(6) {
            0 => request.delete_range = Some(delete(0, LAST, false)),
            1 => {
                // Some take so many turns that a snapshot overtakes them.
                let deletes =
                    (0..index % 3 * 40).map(|_| Request::RequestDeleteRange(delete(LAST, LAST + 1, false)));
                request.txn = Some(txn((0..12).map(|key| Request::RequestPut(put(key, 1))).chain(deletes)));
            }
            _ => request.put = Some(put(index, 1000)),
        }
        let data = entry(index, &request).data.filter(|_| rng.permille(850));
        entries.push(Entry { index, term: TERM, data, ..Entry::default() });
    }
    entries.push(Entry { index: LAST, term: TERM, data: Some(vec![0xff].into()), ..Entry::default() });
    let mut state = State::new(config);
    let with_state = |entry: Entry| {
        state.apply(&entry, &mut Vec::new());
        let view = state.view();
        let voters = view.members.iter().map(|member| member.id.0).collect();
        let conf_state = ConfState { voters, ..ConfState::default() };
        let log_position = LogPosition { index: entry.index, term: entry.term, conf_state };
        (entry, RestoredState { view, log_position, bytes: 1 })
    };
    entries.into_iter().map(with_state).collect()
}

impl Script {
    fn entries(&self, after: u64, upto: u64) -> impl Iterator<Item = &Entry> {
        (after + 1..=upto).map(|index| &self.log[index as usize].0)
    }

    fn append(&self, rng: &mut Rng) -> Input {
        let index = self.solo.replica.status().last_index;
        let last = LAST.min(index + rng.below(6));
        let message = Box::new(Message {
            r#type: MessageType::MsgApp.into(),
            index,
            log_term: self.log[index as usize].0.term,
            entries: self.entries(index, last).cloned().collect(),
            commit: last.saturating_sub(rng.below(3)),
            ..self.header.clone()
        });
        Input::Receive { from: founder(1).id, message }
    }

    fn snapshot(&self, index: u64) -> Input {
        let snapshot =
            Some(Snapshot { data: None, metadata: self.log[index as usize].1.log_position.metadata() });
        let message =
            Box::new(Message { r#type: MessageType::MsgSnap.into(), snapshot, ..self.header.clone() });
        Input::CheckpointArrived { from: founder(1).id, message, draft: index }
    }

    fn fsync(&mut self, rng: &mut Rng) -> Checked {
        let input = self.solo.fsync();
        self.turn(input, rng)
    }

    fn step(&mut self, rng: &mut Rng) -> Checked {
        let restart_weight = if self.life.halted_at.is_some() { 8 } else { 2 };
        let input = match rng.weighted(&[10, 8, 6, 2, 3, 1, 2, 2, 1, restart_weight]) {
            0 => return self.fsync(rng),
            1 => Some(self.append(rng)),
            2 => self.life.completions.pop(),
            3 => {
                let index = self.solo.replica.status().last_index + rng.below(4);
                Some(self.snapshot(index.clamp(MEMBERS as u64 + 1, LAST - 1)))
            }
            4 => Some(Input::Pace(Pace { checkpoint: true, ..Pace::default() })),
            5 => Some(Input::Pressure(Pressure { drops_older: true, ..Pressure::default() })),
            6 => (!self.life.is_reading).then_some(Input::ReadPoint { ticket: Ticket(0) }),
            7 => {
                let end = self.solo.now + Span::millis(rng.below(6000));
                while self.solo.advance(end) {
                    self.turn(None, rng)?;
                }
                None
            }
            8 => Some(Input::Expelled { by: founder(1).id }),
            _ => return self.restart(rng),
        };
        self.turn(input, rng)
    }

    fn restart(&mut self, rng: &mut Rng) -> Checked {
        let (applied, is_damaged) = (self.solo.replica.applied().0, rng.permille(300));
        let may_lose = is_damaged || self.solo.replica.raft().has_lost_tail();
        self.solo.checkpoints.retain(|_, _| !is_damaged || rng.permille(300));
        self.solo.restart(rng.u64())?;
        let replica = &self.solo.replica;
        let (checkpoint, last) = (replica.resource_demand().checkpoint_index, replica.status().last_index);
        ensure!(may_lose || last >= self.acked.max(applied), "a restart loses the entries after {last}");
        let bytes =
            self.entries(checkpoint, last).flat_map(|entry| &entry.data).map(|data| data.len() as u64);
        self.life = Life { started_at: self.solo.now, wal_bytes: [bytes.sum(), 0], ..Life::default() };
        self.turn(None, rng)?;
        // A replica that writes at boot takes no part until the write is durable.
        self.fsync(rng)
    }

    fn turn(&mut self, input: Option<Input>, rng: &mut Rng) -> Checked {
        let (before, is_expelled) =
            (self.solo.replica.applied().0, matches!(input, Some(Input::Expelled { .. })));
        let could_campaign = !self.solo.replica.raft().has_lost_tail();
        self.life.is_reading |= matches!(input, Some(Input::ReadPoint { .. }));
        let (mut sent, mut applied_after) = (Vec::new(), before);
        for effect in self.solo.turn(input) {
            match effect {
                Effect::Send { message, .. } => sent.push(*message),
                Effect::Note(Note::SnapshotApplied { index, .. }) => {
                    (applied_after, self.life.wal_bytes[0]) = (index, 0)
                }
                effect => self.execute(effect, rng)?,
            }
        }
        let of_type = |kind: MessageType| sent.iter().filter(move |message| message.r#type == kind as i32);
        let acks = of_type(MessageType::MsgAppResp).filter(|ack| !ack.reject);
        self.acked = acks.map(|ack| ack.index).fold(self.acked, u64::max);

        let (replica, life) = (&self.solo.replica, &mut self.life);
        let (config, has_leader) = (replica.config(), replica.raft().leader().is_some());
        ensure!(
            !is_expelled || could_campaign || !has_leader,
            "a removed member waits for its leader forever"
        );
        // The leader ignores proposals, so each attempt times out, and the next follows after an election timeout.
        let (age, period) =
            (self.solo.now - life.started_at, config.request_timeout() + config.election_timeout);
        let is_due = has_leader
            && age.0 % period.0 < config.request_timeout().0
            && life.publish_attempt.replace(age.0 / period.0) != Some(age.0 / period.0);
        let proposed = of_type(MessageType::MsgProp).flat_map(|message| &message.entries);
        let attempts = proposed.filter_map(|entry| request_of(entry)?.cluster_member_attr_set).count();
        same("attempts to publish the member's attributes", attempts, usize::from(is_due))?;

        // As in etcd, a leader's empty entry signals that it can serve reads.
        let must_retry = has_leader
            && life.is_reading
            && self.entries(applied_after, replica.applied().0).any(|entry| entry.data.is_none());
        ensure!(!must_retry || of_type(MessageType::MsgReadIndex).count() > 0, "a read waits for its timer");
        self.check_state()
    }

    fn execute(&mut self, effect: Effect, rng: &mut Rng) -> Checked {
        let Script { solo, life, .. } = self;
        match effect {
            Effect::Persist { bytes, .. } => {
                life.wal_bytes = life.wal_bytes.map(|sum| sum + bytes.len() as u64)
            }
            Effect::WriteCheckpoint { view, log_position } => {
                let (index, bytes) = (log_position.index, 1);
                solo.checkpoints
                    .insert(index, RestoredState { view: *view, log_position: *log_position, bytes });
                life.completions.push(Input::CheckpointDone { index, bytes, cold: None });
                life.wal_bytes[1] = 0;
            }
            Effect::StageCheckpoint { draft, .. } => {
                let state = &self.log[draft as usize].1;
                solo.checkpoints.insert(draft, state.clone());
                life.completions.push(match rng.below(6) {
                    0 => Input::CheckpointTooLarge { draft, revision: state.view.keyspace.revision() },
                    kind => Input::CheckpointStaged {
                        draft,
                        restored: (kind > 1).then(|| Box::new(state.clone())),
                    },
                });
            }
            Effect::Forget { .. } => {
                ensure!(
                    solo.replica.status().last_index >= self.acked,
                    "the evidence of lost entries is purged"
                )
            }
            Effect::Note(Note::CheckpointSaved { .. }) => life.wal_bytes[0] = life.wal_bytes[1],
            Effect::Reply { .. } => life.is_reading = false,
            Effect::Halt { why } => {
                ensure!(life.halted_at.replace(solo.replica.applied().0).is_none(), "a second halt: {why}")
            }
            _ => {}
        }
        Ok(())
    }

    fn check_state(&self) -> Checked {
        let (replica, life) = (&self.solo.replica, &self.life);
        let (raft, applied) = (replica.status(), replica.applied().0);
        ensure!(
            raft.last_index >= self.acked || replica.raft().has_lost_tail(),
            "the member may vote with {} of {} acknowledged entries",
            raft.last_index,
            self.acked
        );
        // A partly applied entry may still complete.
        ensure!(life.halted_at.is_none_or(|index| applied <= index + 1), "a halted member applies entries");
        let is_busy =
            life.halted_at.is_some() || self.solo.deadline <= self.solo.now || raft.durable < raft.commit;
        ensure!(is_busy || applied == raft.commit, "committed entries wait for an input");
        if replica.can_commit() {
            let (view, position) = (replica.view(), replica.log_position());
            let expected = &self.log[applied as usize].1;
            same(
                "the state that a stop would save",
                (view.keyspace.revision(), position.metadata()),
                (expected.view.keyspace.revision(), expected.log_position.metadata()),
            )?;
        }
        let error =
            replica.backlog().checkpoint.map_or(0, |growth| growth.log_bytes.abs_diff(life.wal_bytes[0]));
        ensure!(error <= SEGMENT_HEADER_BYTES_MAX, "the WAL's growth is miscounted by {error} bytes");
        Ok(())
    }
}
