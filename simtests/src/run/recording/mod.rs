//! One run as a value: all that a person, a page or another tool needs to see what happened. It can be read without the
//! simulator.
//!
//! A run is recorded only with [`Options::record`](crate::run::Options::record), which does not change its digest.
pub mod blame;
pub mod derive;
pub mod entries;
pub mod points;
pub mod recorder;
pub mod renewals;
pub mod requests;
mod states;

use self::points::Point;
use crate::{check::spec::TracedStep, check::verdict::Verdict};
use detcd_jepsen_like::history::{KeyValue, Operation};
use detcd_runtime_sim::{Digest, Event, Recorded, Slot};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The version of the format. Readers refuse any other.
pub const FORMAT: u32 = 1;

/// Times are simulated nanoseconds since the beginning; members are slots from 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recording {
    pub format: u32,
    pub title: String,
    pub seed: String,
    pub verdict: RecordedVerdict,
    /// The command that replays the run.
    pub replay: String,
    pub configuration: Vec<Line>,
    /// Injected faults, in order.
    pub faults: Vec<Fault>,
    pub members: usize,
    pub simulated_ns: u64,
    pub digest: String,
    pub events: Vec<Recorded>,
    pub calls: Vec<Call>,
    pub watchers: Vec<Watcher>,
    /// Term, commit index and last index of each member, whenever they changed.
    #[serde(rename = "standings")]
    pub raft_statuses: Vec<RaftStatus>,
    pub counts: BTreeMap<String, u64>,
    /// The entries that some member has applied.
    #[serde(default)]
    pub log: Vec<LoggedEntry>,
    /// The ranges of entries that members skipped by installing snapshots.
    #[serde(default)]
    pub skips: Vec<Skip>,
    /// The first state of a member that does not follow from the log.
    #[serde(default)]
    pub divergence: Option<Divergence>,
    /// The messages that reject a request: their time, sender, receiver and index.
    #[serde(default)]
    pub rejections: BTreeSet<(u64, Slot, Slot, u64)>,
    /// Only for the replay of real members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// The members' durable WAL files at the end of the run.
    #[serde(skip)]
    pub files: Vec<MemberFile>,
    /// The recordings of the members' lives, as `etcd --record` writes them.
    #[serde(skip)]
    pub lives: Vec<MemberFile>,
    #[serde(skip)]
    pub raft_steps: RaftSteps,
}

/// Metadata that only a replay of real members has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Time 0, in microseconds since 1970.
    pub wall_us: u64,
    /// The name of each slot's member, or its ID.
    pub names: Vec<String>,
    /// Each member's role before the first event.
    pub roles: Vec<derive::Role>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedEntry {
    pub index: u64,
    /// When a member was first seen to have applied the entry.
    pub at: u64,
    pub kind: EntryKind,
    /// Whether applying the entry's request returned an error.
    pub is_refused: bool,
    /// The entry's index, term, request and client.
    pub text: String,
}

/// The part of the state that an entry is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntryKind {
    Members,
    Users,
    Compaction,
    Other,
}

/// A member has replaced its state after the entry `from` with a leader's snapshot of the entries up to `upto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skip {
    pub at: u64,
    pub member: Slot,
    pub from: u64,
    pub upto: u64,
}

/// The step in which a member's state diverged from a replay of its log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    pub at: u64,
    pub member: Slot,
    pub text: String,
}

/// Every step of Raft. Not compared: the events differ if the steps do.
#[derive(Clone, Debug, Default)]
pub struct RaftSteps(pub Arc<Vec<TracedStep>>);

impl PartialEq for RaftSteps {
    fn eq(&self, _: &RaftSteps) -> bool {
        true
    }
}

impl Eq for RaftSteps {}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberFile {
    pub member: Slot,
    pub name: String,
    pub content: Vec<u8>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedVerdict {
    /// CLEAN, FAIL, UNKNOWN or BROKEN.
    pub word: String,
    #[serde(rename = "judge")]
    pub checker: String,
    pub text: String,
    pub at: u64,
    /// The event that reports the violation, if it was found during the run.
    pub event: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    pub label: String,
    pub text: String,
}

/// An injected fault. `from` equals `upto` if it had no duration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    pub from: u64,
    pub upto: u64,
    pub text: String,
    pub members: Vec<Slot>,
    /// The index of the event that announces the fault.
    pub event: usize,
}

/// One request of one client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// The operation's index in the history.
    pub id: usize,
    pub client: u32,
    pub member: Option<Slot>,
    pub call: u64,
    pub ret: Option<u64>,
    pub request: String,
    pub response: String,
    #[serde(rename = "fate")]
    pub result: CallResult,
    /// The call's linearization point, if revisions determine one.
    pub point: Option<Point>,
    /// The call's part in proving that the history is not linearizable.
    #[serde(rename = "accused")]
    pub evidence: Evidence,
    pub call_event: Option<usize>,
    pub ret_event: Option<usize>,
    pub operation: Operation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallResult {
    Ok,
    Refused,
    Unknown,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Evidence {
    #[default]
    No,
    Witness,
    Impossible,
}

/// A watching client, with every stream it had.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watcher {
    pub number: usize,
    pub key: String,
    pub range_end: String,
    pub prev_kv: bool,
    pub no_puts: bool,
    pub no_deletes: bool,
    pub streams: Vec<WatchStream>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchStream {
    pub at: u64,
    pub member: Slot,
    /// 0 for the current revision.
    pub start_revision: i64,
    pub replies: Vec<Reply>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    pub at: u64,
    pub revision: i64,
    pub created: bool,
    pub cancelled: bool,
    pub compact_revision: i64,
    pub events: Vec<Change>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub is_delete: bool,
    pub kv: KeyValue,
    pub prev_kv: Option<KeyValue>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftStatus {
    pub at: u64,
    pub member: Slot,
    pub term: u64,
    pub commit: u64,
    pub last_index: u64,
}

impl Recording {
    /// The transcript's text.
    pub fn text(&self) -> String {
        self.events.iter().map(|kept| self.line(kept) + "\n").collect()
    }

    fn line(&self, kept: &Recorded) -> String {
        detcd_runtime_sim::transcript::line(kept.at, &kept.event)
    }

    pub fn parse(json: &str) -> Result<Recording, String> {
        let recording: Recording =
            serde_json::from_str(json).map_err(|error| format!("not a recording: {error}"))?;
        if recording.format == FORMAT {
            Ok(recording)
        } else {
            Err(format!("a recording of format {}, and only {FORMAT} is known", recording.format))
        }
    }

    /// Sets the verdict, and finds the event that reports it.
    pub fn conclude(&mut self, verdict: &Verdict, digest: Digest) {
        self.digest = digest.to_string();
        let (word, checker, text) = match verdict {
            Verdict::Clean => ("CLEAN", "", ""),
            Verdict::Fail { checker, text } => ("FAIL", checker.as_str(), text.as_str()),
            Verdict::Unknown(text) => ("UNKNOWN", "linearizability", text.as_str()),
            Verdict::Broken(text) => ("BROKEN", "simulator", text.as_str()),
        };
        let reported = format!("{checker}: {text}");
        let event = self.events.iter().position(
            |kept| matches!(&kept.event, Event::Harness { line } if !checker.is_empty() && *line == reported),
        );
        let mut at = event.map_or(self.simulated_ns, |event| self.events[event].at);
        if checker == "linearizability" {
            let impossible = self.calls.iter().find(|call| call.evidence == Evidence::Impossible);
            at = impossible.and_then(|call| call.ret).unwrap_or(at);
        }
        self.verdict =
            RecordedVerdict { word: word.into(), checker: checker.into(), text: text.into(), at, event };
    }
}
