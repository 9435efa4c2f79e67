//! Records a run while it lasts.
use super::{
    Call, CallResult, Change, Evidence, FORMAT, Line, MemberFile, RaftStatus, RaftSteps, Recording, Reply,
    WatchStream, Watcher, derive, points::points, states::StateRecorder,
};
use crate::{
    check::{
        checkers::{self, RunHistory},
        spec::StepRecorder,
    },
    run::{actors::FIRST_WATCHER, harness::Harness},
    world::client::{
        Short, ShortOutcome,
        watcher::{Stream, WatchHistory},
    },
};
use detcd_driver::recorder::{
    DeferredRecords, MemorySink, RecordingOptions as LifeRecording, Sink, SinkDemand,
};
use detcd_jepsen_like::history::{Operation, Outcome, Request, messages};
use detcd_proto::{etcdserverpb::WatchResponse, mvccpb, raftpb::Message};
use detcd_runtime_sim::{Recorded, Slot, World, WorldHandle, observer, transcript::printable};
use detcd_testkit::{
    shared::Shared,
    wal::{FOLDER, Record, is_log, records},
};
use std::sync::Arc;

pub struct RunRecorder {
    plan: String,
    raft_statuses: Shared<Vec<RaftStatus>>,
    raft_steps: StepRecorder,
    lives: Lives,
    states: StateRecorder,
}

/// The recording of each life of each member, in the order of their starts.
type Lives = Shared<Vec<(Slot, MemorySink)>>;

/// The size of a part of a recording that can be replayed alone.
const GROUP_BYTES: usize = 256 << 10;

/// Stops recording once a fault has corrupted the member's mmapped pages. Reading them would kill the member earlier
/// than in an unrecorded run.
struct LifeSink {
    files: MemorySink,
    member: Slot,
    handle: WorldHandle,
}

impl Sink for LifeSink {
    fn append_records(&mut self, records: &[u8]) {
        self.files.append_records(records);
    }

    fn append_deferred(&mut self, work: DeferredRecords) {
        self.files.append_deferred(work);
    }

    fn demand(&self) -> SinkDemand {
        let is_damaged = self.handle.enter(|world| world.disk(self.member).has_changed_pages());
        if is_damaged { SinkDemand::Stop } else { self.files.demand() }
    }
}

impl RunRecorder {
    /// The world must keep its events.
    pub fn begin(harness: &Harness) -> RunRecorder {
        let raft_statuses = Shared::<Vec<RaftStatus>>::default();
        let observer = RaftStatusObserver { last: Vec::new(), raft_statuses: raft_statuses.clone() };
        let raft_steps = StepRecorder::default();
        let lives = Lives::default();
        let (recorded, handle) = (lives.clone(), harness.cluster.handle().clone());
        let states = StateRecorder::new(harness);
        harness.cluster.handle().enter(|world| {
            world.add_observer(states.clone());
            world.add_observer(observer);
            world.add_observer(raft_steps.clone());
            world.traces_raft = true;
            world.record_life = Some(Arc::new(move |member| {
                let sink = LifeSink { files: MemorySink::new(GROUP_BYTES), member, handle: handle.clone() };
                recorded.lock().push((member, sink.files.clone()));
                LifeRecording { sink: Box::new(sink), redaction_key: None }
            }));
        });
        RunRecorder { plan: harness.plan.to_string(), raft_statuses, raft_steps, lives, states }
    }

    /// Returns everything but the verdict. `times`: see [`crate::world::client::HistoryRecorder::times`].
    pub fn finish(self, harness: &Harness, world: &mut World, seen: RunHistory, times: &[u64]) -> Recording {
        let (seed, histories) = (harness.plan.seed, &harness.watch_histories);
        let replayed = self.states.finish(world, seen.history);
        let events = world.take_events().unwrap_or_default();
        let raft_statuses = std::mem::take(&mut *self.raft_statuses.lock());
        let watchers = (FIRST_WATCHER..).zip(histories).map(|(number, history)| watcher(number, history));
        Recording {
            format: FORMAT,
            title: format!("etcdsim seed {seed:#x}"),
            seed: format!("{seed:#x}"),
            configuration: self.plan.lines().map(labelled).collect(),
            faults: derive::faults(&events),
            members: world.len(),
            simulated_ns: world.now(),
            calls: calls(seen, times, &events),
            watchers: watchers.collect(),
            raft_statuses,
            counts: world.counts().iter().map(|(&what, &n)| (what.to_owned(), n)).collect(),
            files: files(world),
            lives: lives(&self.lives),
            raft_steps: RaftSteps(Arc::new(self.raft_steps.take())),
            log: replayed.log,
            skips: replayed.skips,
            divergence: replayed.divergence,
            rejections: replayed.rejections,
            events,
            ..Recording::default()
        }
    }
}

fn lives(lives: &Lives) -> Vec<MemberFile> {
    let lives = lives.lock();
    let files = |(member, sink): &(Slot, MemorySink)| {
        let member = *member;
        sink.files().into_iter().map(move |(name, content)| MemberFile { member, name, content })
    };
    lives.iter().flat_map(files).collect()
}

fn files(world: &World) -> Vec<MemberFile> {
    let of = |member: Slot| {
        let file = move |(name, content): (&str, &[u8])| MemberFile {
            member,
            name: name.to_owned(),
            content: content.to_vec(),
        };
        world.disk(member).durable(FOLDER).map(file)
    };
    (0..world.len()).flat_map(of).collect()
}

/// A request in more detail than in the transcript, with the operations of a transaction.
pub(crate) fn asked_text(request: &Request) -> String {
    if let Request::Txn(txn) = request {
        let list = |requests: &[Request]| {
            let mut texts: Vec<String> = requests.iter().take(PARTS_SHOWN).map(asked_text).collect();
            texts.extend((requests.len() > PARTS_SHOWN).then(|| "…".to_owned()));
            texts.join(", ")
        };
        let (then, or_else) = (list(&txn.success), list(&txn.failure));
        return match txn.compares.len() {
            0 => format!("txn [{then}]"),
            n => format!("txn if {n} hold [{then}] else [{or_else}]"),
        };
    }
    let text = printable(&Short(request).to_string());
    if let Request::Delete(delete) = request
        && delete.range_end.is_empty()
    {
        return text.trim_end_matches("..").to_owned();
    }
    text.strip_prefix("sget ").map_or(text.clone(), |rest| format!("serializable get {rest}"))
}

const PARTS_SHOWN: usize = 4;

fn labelled(line: &str) -> Line {
    let (label, text) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    Line { label: label.into(), text: text.trim_start().into() }
}

fn calls(seen: RunHistory, times: &[u64], events: &[Recorded]) -> Vec<Call> {
    let history = seen.history;
    let asked = derive::asked(events);
    let evidence = checkers::impossible(seen);
    let points = points(history, times, evidence.first().copied());
    let time = |clock: u64| times.get((clock as usize).wrapping_sub(1)).copied().unwrap_or(0);
    let call = |(id, operation): (usize, &Operation)| {
        let asked = asked.get(&id);
        Call {
            id,
            client: operation.client,
            member: asked.map(|asked| asked.member),
            call: time(operation.call),
            ret: operation.ret.map(time),
            request: asked_text(&operation.request),
            response: printable(&ShortOutcome(&operation.outcome).to_string()),
            result: match &operation.outcome {
                Outcome::Ok(_) => CallResult::Ok,
                Outcome::Failed(_) => CallResult::Refused,
                Outcome::Unknown(_) => CallResult::Unknown,
            },
            point: points[id],
            evidence: match evidence.iter().position(|&named| named == id) {
                None => Evidence::No,
                Some(0) => Evidence::Impossible,
                Some(_) => Evidence::Witness,
            },
            call_event: asked.map(|asked| asked.event),
            ret_event: asked.and_then(|asked| asked.answer_event),
            operation: operation.clone(),
        }
    };
    history.ops().iter().enumerate().map(call).collect()
}

fn watcher(number: usize, history: &WatchHistory) -> Watcher {
    let options = history.options();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Watcher {
        number,
        key: text(&options.key),
        range_end: text(&options.range_end),
        prev_kv: options.prev_kv,
        no_puts: options.no_puts,
        no_deletes: options.no_deletes,
        streams: history.take_streams().into_iter().map(stream).collect(),
    }
}

fn stream(stream: Stream) -> WatchStream {
    WatchStream {
        at: stream.at_ns,
        member: stream.member,
        start_revision: stream.start_revision,
        replies: stream.replies.iter().map(|(at, reply)| heard(*at, reply)).collect(),
    }
}

fn heard(at: u64, reply: &WatchResponse) -> Reply {
    let change = |event: &mvccpb::Event| Change {
        is_delete: event.r#type != 0,
        kv: event.kv.clone().map(messages::key_value).unwrap_or_default(),
        prev_kv: event.prev_kv.clone().map(messages::key_value),
    };
    Reply {
        at,
        revision: reply.header.as_ref().map_or(0, |header| header.revision),
        created: reply.created,
        cancelled: reply.canceled,
        compact_revision: reply.compact_revision,
        events: reply.events.iter().map(change).collect(),
    }
}

/// Follows the Raft status of each member by what it writes and sends.
struct RaftStatusObserver {
    last: Vec<RaftStatus>,
    raft_statuses: Shared<Vec<RaftStatus>>,
}

impl RaftStatusObserver {
    fn note(&mut self, world: &World, member: Slot, change: impl FnOnce(&mut RaftStatus)) {
        if self.last.len() <= member {
            self.last.resize_with(world.len().max(member + 1), RaftStatus::default);
        }
        let before = self.last[member];
        let mut after = RaftStatus { member, ..before };
        change(&mut after);
        if after != before {
            after.at = world.now();
            self.last[member] = after;
            self.raft_statuses.lock().push(after);
        }
    }

    fn appending(&mut self, member: Slot, bytes: &[u8], world: &World) {
        let records = records(bytes);
        self.note(world, member, |raft_status| {
            for record in records.iter() {
                match *record {
                    Record::Entry { index, .. } => raft_status.last_index = index,
                    Record::State(state) => {
                        raft_status.term = state.term;
                        raft_status.commit = raft_status.commit.max(state.commit);
                    }
                    Record::Checkpoint { .. } => {}
                }
            }
        });
    }

    fn sending(&mut self, from: Slot, message: &Message, world: &World) {
        let (term, commit) = (message.term, message.commit);
        self.note(world, from, |raft_status| {
            // A pre-vote names the next term without entering it.
            if !derive::is_pre_vote(message.r#type) {
                raft_status.term = raft_status.term.max(term);
            }
            if derive::leads(message.r#type) {
                raft_status.commit = raft_status.commit.max(commit);
            }
        });
    }
}

observer! {
    impl Observer for RaftStatusObserver (&mut self, world) {
        Appending { member, name, bytes } if is_log(name) => {
            self.appending(member, bytes, world);
        }
        Sending { from, message, .. } => { self.sending(from, message, world) }
    }
}
