//! Observers that compare the members' steps with the specification, or record them.
use super::{CHECKER, Server, Unmet, explain, messages::leaves, next::Next, server::EntriesInFiles};
use crate::{check::invariants::LOST_CHECKPOINTS, world::membership_log::MembershipLog};
use detcd_core::{
    MemberId,
    raft::trace::{Step, TracePoint},
};
use detcd_proto::raftpb::Message;
use detcd_runtime_sim::{Slot, World, event::kind_name, observer};
use detcd_testkit::shared::Shared;
use std::collections::BTreeMap;

/// Parts of the lines that a member logs when it cannot read its newest checkpoint, and starts from older data.
const FALLBACK_LINES: [&str; 2] = ["store from snapshot instead", "from its beginning instead"];

/// Reports the first step that no action explains.
pub struct RaftSpec {
    servers: BTreeMap<Slot, Server>,
    /// The files of members that start without their checkpoints.
    abandoned: BTreeMap<Slot, EntriesInFiles>,
    membership_log: MembershipLog,
    is_done: bool,
}

impl RaftSpec {
    pub fn new(membership_log: MembershipLog) -> RaftSpec {
        RaftSpec { servers: BTreeMap::new(), abandoned: BTreeMap::new(), membership_log, is_done: false }
    }

    fn step(&mut self, member: Slot, step: &Step, world: &mut World) {
        let is_start = matches!(step.point, TracePoint::Started);
        // After `--force-new-cluster`, a member treats its whole log as committed.
        if is_start && self.membership_log.alone().is_some() {
            self.servers.remove(&member);
        }
        let Some(server) = self.servers.get_mut(&member) else {
            let mut server = Server::new(world.id_of(member).0, &step.state_after);
            server.durable.earlier = self.abandoned.remove(&member).unwrap_or_default();
            self.servers.insert(member, server);
            return;
        };
        match explain(server, step) {
            Ok(_) => server.adopt(step),
            Err(unmet) => {
                let after = Next { before: server, after: &step.state_after }.to_string();
                let what = described(&step.point);
                let text = violation(member, &what, &unmet, server, &after);
                self.is_done = true;
                world.report_violation(CHECKER, text);
            }
        }
    }

    fn sending(&mut self, from: Slot, m: &Message, world: &mut World) {
        let Some(server) = self.servers.get(&from) else { return };
        if let Err(unmet) = leaves(server, m) {
            let text = violation(from, &format!("releases {}", message(m)), &unmet, server, "the same");
            self.is_done = true;
            world.report_violation(CHECKER, text);
        }
    }
}

fn violation(member: Slot, what: &str, unmet: &Unmet, before: &Server, after: &str) -> String {
    let Unmet { action, condition } = unmet;
    format!("m{} {what}, but {action} needs: {condition}\nbefore: {before}\nafter:  {after}", member + 1)
}

fn described(point: &TracePoint) -> String {
    let text = match point {
        TracePoint::Started => "starts",
        TracePoint::Received(m) => return format!("receives {}", message(m)),
        TracePoint::MessageHandled => "has handled a message",
        TracePoint::BecameFollower => "becomes follower",
        TracePoint::BecamePreCandidate => "asks for a pre-vote",
        TracePoint::BecameCandidate => "becomes candidate",
        TracePoint::BecameLeader => "becomes leader",
        TracePoint::Appended => "appends an entry as leader",
        TracePoint::Committed => "advances its commit index as leader",
        TracePoint::MessageQueued(m) => return format!("sends {}", message(m)),
        TracePoint::MessagesSent => "releases its messages",
        TracePoint::WriteStarted(_) => "begins a write",
        TracePoint::Persisted => "has a write on its disk",
        TracePoint::MembershipChanged => "changes its configuration",
        TracePoint::SnapshotRestored(_) => "takes over a snapshot",
    };
    text.to_owned()
}

fn message(m: &Message) -> String {
    let Message { from, to, term, index, log_term, commit, reject, .. } = m;
    let entries = m.entries.len();
    format!(
        "{} (from {} to {}, term {term}, index {index}, log term {log_term}, {entries} entries, commit {commit}, \
         reject {reject})",
        kind_name(m.r#type),
        MemberId(*from),
        MemberId(*to)
    )
}

observer! {
    impl Observer for RaftSpec (&mut self, world) {
        Stepped { member, steps } if !self.is_done => {
            world.count_many("raft: steps compared with the specification", steps.len() as u64);
            for step in steps {
                if !self.is_done {
                    self.step(member, step, world);
                }
            }
        }
        Sending { from, message, .. } if !self.is_done => { self.sending(from, message, world) }
        Wiped { member } => { self.servers.remove(&member); }
        Noted { member, line } if line.contains(LOST_CHECKPOINTS) => {
            if let Some(server) = self.servers.remove(&member) {
                self.abandoned.insert(member, server.into_files());
            }
        }
        Noted { member, line } if FALLBACK_LINES.iter().any(|text| line.contains(text)) => {
            if let Some(server) = self.servers.get_mut(&member) {
                server.lost_checkpoint = true;
            }
        }
    }
}

/// A step of the member with this ID.
#[derive(Clone, Debug)]
pub struct TracedStep {
    pub member: Slot,
    pub id: u64,
    pub step: Step,
}

/// Keeps every step for an export.
#[derive(Clone, Default)]
pub struct StepRecorder(Shared<Vec<TracedStep>>);

impl StepRecorder {
    pub fn take(&self) -> Vec<TracedStep> {
        std::mem::take(&mut *self.0.lock())
    }
}

observer! {
    impl Observer for StepRecorder (&mut self, world) {
        Stepped { member, steps } => {
            let id = world.id_of(member).0;
            let steps = steps.iter().map(|step| TracedStep { member, id, step: step.clone() });
            self.0.lock().extend(steps);
        }
    }
}
