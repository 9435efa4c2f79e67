//! The members of one run, with the driver and core that ship, and what the harness does to their machines.
use crate::{
    check::checkers::{Listed, Roster},
    check::invariants::{self, FOLDER},
    plan::{auto_compaction::AutoCompaction, limits},
};
use detcd_core::{ClusterId, Config, Limits, Member, MemberId, SeededBugs, Span, StateUpdate, auth::ROOT};
use detcd_driver::{Caller, Node};
use detcd_proto::{
    Message as _,
    raftpb::{ConfChange, ConfChangeType, Entry, EntryType},
};
use detcd_runtime_sim::{
    Keep, Nodes, Setup, Sim, Slot, WorldHandle, clock::Clock, founder, links::Weather, peer_url,
};
use serde::{Deserialize, Serialize};
use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

/// The settings that all members of a run share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The number of members at the beginning.
    pub members: usize,
    #[serde(default)]
    pub spares: usize,
    /// Rejects membership changes that put the quorum at risk.
    #[serde(default = "yes")]
    pub strict_reconfig: bool,
    #[serde(with = "nanoseconds", rename = "heartbeat_ns")]
    pub heartbeat: Span,
    #[serde(with = "nanoseconds", rename = "election_ns")]
    pub election: Span,
    pub pre_vote: bool,
    #[serde(default)]
    pub advance_first_election: bool,
    pub segment_bytes: u64,
    /// Entries between two checkpoints.
    #[serde(default = "ten_thousand")]
    pub snapshot_count: u64,
    /// Entries kept before a checkpoint, for members that lag.
    #[serde(default = "ten_thousand")]
    pub snapshot_catchup_entries: u64,
    pub max_message_bytes: usize,
    pub max_inflight_messages: usize,
    /// Maximum size of the entries applied in one turn.
    pub max_apply_bytes: usize,
    /// Maximum size of the entries that wait for a quorum.
    pub max_uncommitted_bytes: u64,
    /// The interval of progress notifications to watchers.
    #[serde(with = "nanoseconds", rename = "watch_progress_ns")]
    pub watch_progress: Span,
    /// Maximum number of changes read in one turn for watchers that catch up.
    pub watch_slice_changes: usize,
    /// Maximum number of unread replies of a watch stream.
    pub watch_replies_max: usize,
    /// The size from which a watch reply is fragmented.
    pub watch_fragment_bytes: usize,
    /// The interval of lease checkpoints.
    #[serde(with = "nanoseconds", rename = "lease_checkpoint_ns", default = "five_minutes")]
    pub lease_checkpoint: Span,
    /// 0 for a quota that no run reaches.
    #[serde(default)]
    pub quota_bytes: i64,
    #[serde(rename = "upkeep", default)]
    pub auto_compaction: AutoCompaction,
    /// The interval of corruption checks; 0 for none, not even at boot.
    #[serde(default)]
    pub corrupt_check_ms: u64,
    /// Maximum number of learners.
    #[serde(default = "two")]
    pub learners_max: usize,
    /// Large values that become a part of a checkpoint in one turn.
    #[serde(default = "relocation_batch")]
    pub relocation_batch: usize,
    /// Replicated entries beyond this size leave the memory.
    #[serde(default = "log_memory_bytes")]
    pub log_memory_bytes: u64,
    /// Records that a compaction visits in one turn, and the time between two such turns.
    #[serde(default = "compaction_batch")]
    pub compaction_batch: usize,
    #[serde(with = "nanoseconds", rename = "compaction_pause_ns", default)]
    pub compaction_pause: Span,
    #[serde(with = "limits", default)]
    pub limits: Limits,
    /// Not saved: the same plan runs with and without a seeded bug.
    #[serde(skip)]
    pub bugs: SeededBugs,
}

pub const RELOCATION_BATCH: usize = 64;
pub const COMPACTION_BATCH: usize = 128;
/// More than the log of any run.
pub const LOG_MEMORY_BYTES: u64 = 16 << 20;

fn relocation_batch() -> usize {
    RELOCATION_BATCH
}

fn compaction_batch() -> usize {
    COMPACTION_BATCH
}

fn log_memory_bytes() -> u64 {
    LOG_MEMORY_BYTES
}

fn ten_thousand() -> u64 {
    10_000
}

fn two() -> usize {
    2
}

fn yes() -> bool {
    true
}

fn five_minutes() -> Span {
    Span::secs(300)
}

/// Spans as numbers, since the core does not use serde.
mod nanoseconds {
    use detcd_core::Span;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(span: &Span, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(span.as_nanos())
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Span, D::Error> {
        u64::deserialize(deserializer).map(Span::nanos)
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} members, heartbeat {} ms, election {} ms, pre-vote {}, segments of {} bytes, a checkpoint after {} entries, \
             {} before it kept, messages of {} bytes, {} in flight, \
             {} bytes applied at once, {} may wait for a quorum, watchers hear of progress every {} ms, past changes are \
             looked at by {}, {} replies wait for them and those of {} bytes are split, leases are noted every {} ms",
            self.members,
            self.heartbeat.as_millis(),
            self.election.as_millis(),
            if self.pre_vote { "on" } else { "off" },
            self.segment_bytes,
            self.snapshot_count,
            self.snapshot_catchup_entries,
            self.max_message_bytes,
            self.max_inflight_messages,
            self.max_apply_bytes,
            self.max_uncommitted_bytes,
            self.watch_progress.as_millis(),
            self.watch_slice_changes,
            self.watch_replies_max,
            self.watch_fragment_bytes,
            self.lease_checkpoint.as_millis()
        )?;
        if self.auto_compaction != AutoCompaction::None || self.quota_bytes > 0 {
            write!(f, ", {}, in {} bytes", self.auto_compaction, self.quota_bytes)?;
        }
        if self.advance_first_election {
            write!(f, ", the first election comes early")?;
        }
        if self.corrupt_check_ms > 0 {
            write!(f, ", members are compared every {} ms", self.corrupt_check_ms)?;
        }
        if (self.relocation_batch, self.log_memory_bytes) != (RELOCATION_BATCH, LOG_MEMORY_BYTES) {
            write!(
                f,
                ", {} large values move to a checkpoint at once, {} bytes of entries stay in memory",
                self.relocation_batch, self.log_memory_bytes
            )?;
        }
        if self.compaction_batch != COMPACTION_BATCH {
            let pause = self.compaction_pause.as_millis();
            write!(f, ", compactions visit {} records every {pause} ms", self.compaction_batch)?;
        }
        for (limit, value) in self.limits.changed() {
            write!(f, ", {} {value}", limit.name)?;
        }
        if self.spares > 0 {
            let strict = if self.strict_reconfig { "with" } else { "without" };
            write!(f, ", {} machines that may join, {strict} a look at the quorum", self.spares)?;
            if self.learners_max != two() {
                write!(f, ", learners up to {}", self.learners_max)?;
            }
        }
        Ok(())
    }
}

impl Settings {
    /// The first members, with the names and URLs that they will publish.
    pub fn founders(&self) -> Vec<Member> {
        (0..self.members).map(founder).collect()
    }

    /// The number of machines.
    pub fn slots(&self) -> usize {
        self.members + self.spares
    }

    /// `joined`: its id if it joined an existing cluster.
    fn config(&self, slot: Slot, joined: Option<MemberId>) -> Config {
        let named = self.founders();
        let me = founder(slot);
        let me = Member { id: joined.unwrap_or(me.id), ..me };
        let cluster_id = ClusterId::of_members(named.iter().map(|member| member.id));
        let bootstrap = named
            .iter()
            .filter(|_| joined.is_none())
            .map(|member| Member { name: String::new(), client_urls: Vec::new(), ..member.clone() })
            .collect();
        let corrupt_check = (self.corrupt_check_ms > 0).then(|| Span::millis(self.corrupt_check_ms));
        Config {
            initial_corrupt_check: corrupt_check.is_some(),
            corrupt_check_interval: corrupt_check,
            compact_hash_check_interval: corrupt_check,
            heartbeat_interval: self.heartbeat,
            election_timeout: self.election,
            pre_vote: self.pre_vote,
            advance_first_election: self.advance_first_election,
            segment_bytes: self.segment_bytes,
            snapshot_count: self.snapshot_count,
            snapshot_catchup_entries: self.snapshot_catchup_entries,
            max_message_bytes: self.max_message_bytes,
            max_inflight_messages: self.max_inflight_messages,
            max_apply_bytes: self.max_apply_bytes,
            max_write_bytes: self.max_apply_bytes as u64,
            max_uncommitted_bytes: self.max_uncommitted_bytes,
            watch_progress_interval: self.watch_progress,
            watch_slice_changes: self.watch_slice_changes,
            watch_replies_max: self.watch_replies_max,
            watch_fragment_bytes: Some(self.watch_fragment_bytes),
            lease_checkpoint_interval: self.lease_checkpoint,
            quota_backend_bytes: self.quota_bytes,
            auto_compaction: self.auto_compaction.retention(),
            bugs: self.bugs,
            strict_reconfig_check: self.strict_reconfig,
            max_learners: self.learners_max,
            relocation_batch: self.relocation_batch,
            log_memory_bytes: self.log_memory_bytes,
            compaction_batch: self.compaction_batch,
            compaction_pause: self.compaction_pause,
            limits: self.limits,
            ..Config::new(me, cluster_id, bootstrap)
        }
    }
}

/// The harness's view of a machine.
#[derive(Clone, Copy, Debug, Default)]
struct Machine {
    /// The id with which its member joined.
    joined: Option<MemberId>,
    /// It is kept down for now.
    held: bool,
    /// A member has run here.
    used: bool,
    /// It starts with --force-new-cluster.
    alone: bool,
}

#[derive(Clone)]
pub struct Cluster {
    handle: WorldHandle,
    nodes: Nodes,
    settings: Arc<Settings>,
    machines: Arc<Mutex<Vec<Machine>>>,
    roster: Roster,
    /// Clients use root's certificate, unless they log in.
    root: Caller,
    /// Members serve no calls before they have published themselves through the log, as in etcd.
    pub serves_when_ready: bool,
}

impl Cluster {
    /// Creates the world. No member runs yet.
    pub fn new(
        seed: u64,
        settings: Settings,
        clocks: Vec<Clock>,
        weather: Weather,
        keep: Keep,
        budget: u64,
    ) -> Cluster {
        // Placeholder ids for machines that have no member yet.
        let id = |slot| {
            if slot < settings.members { founder(slot).id } else { MemberId(slot as u64 + 1) }
        };
        let slots = settings.slots();
        let members = (0..slots).map(id).collect();
        let machines =
            (0..slots).map(|slot| Machine { used: slot < settings.members, ..Machine::default() }).collect();
        let handle = WorldHandle::new(Setup { seed, members, clocks, weather, keep, budget });
        let roster = Roster::new(settings.learners_max);
        let nodes = Nodes::new(slots);
        let cluster = Cluster {
            handle: handle.clone(),
            nodes,
            settings: Arc::new(settings),
            machines: Arc::new(Mutex::new(machines)),
            roster,
            root: Caller::default().with_name(ROOT),
            serves_when_ready: false,
        };
        let booting = cluster.clone();
        handle.enter(|world| {
            (0..slots).for_each(|slot| world.set_address(slot, peer_url(slot)));
            (cluster.settings.members..slots).for_each(|slot| world.keep_down(slot, true));
            cluster.nodes.boot_with(world, move |slot| booting.config(slot));
        });
        cluster
    }

    pub fn handle(&self) -> &WorldHandle {
        &self.handle
    }

    /// The configuration of the member's next boot.
    pub fn config(&self, slot: Slot) -> Config {
        let Machine { joined, alone, .. } = self.machine(slot);
        Config { force_new_cluster: alone, ..self.settings.config(slot, joined) }
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The number of machines.
    pub fn len(&self) -> usize {
        self.settings.slots()
    }

    fn machine(&self, slot: Slot) -> Machine {
        self.machines.lock().unwrap_or_else(PoisonError::into_inner)[slot]
    }

    fn edit_machine(&self, slot: Slot, edit: impl FnOnce(&mut Machine)) {
        edit(&mut self.machines.lock().unwrap_or_else(PoisonError::into_inner)[slot]);
    }

    /// The members, as the log names them.
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// The peer URL of a machine.
    pub fn url(&self, slot: Slot) -> String {
        peer_url(slot)
    }

    pub fn slot_at(&self, member: &Listed) -> Option<Slot> {
        (0..self.len()).find(|&slot| member.peer_urls.contains(&peer_url(slot)))
    }

    /// Whether the member has its machine, running or not.
    pub fn is_settled(&self, member: &Listed) -> bool {
        let slot = self.slot_at(member);
        slot.is_some_and(|slot| self.handle.enter(|world| world.id_of(slot) == member.id))
    }

    /// Gives a machine to this member, with an empty disk unless it has it already, and starts it.
    pub fn settle(&self, slot: Slot, id: MemberId) {
        self.edit_machine(slot, |machine| {
            *machine = Machine { joined: Some(id), used: true, ..Machine::default() }
        });
        self.handle.enter(|world| {
            if world.id_of(slot) != id {
                world.crash(slot);
                world.wipe(slot);
                world.rename(slot, id);
            }
            world.keep_down(slot, false);
            world.start(slot);
        });
    }

    /// While `held`, the machine does not start.
    pub fn hold(&self, slot: Slot, held: bool) {
        self.edit_machine(slot, |machine| machine.held = held);
        self.handle.enter(|world| world.keep_down(slot, held));
    }

    /// The machine whose disk has all committed entries: the one that every other voter would elect. None whose log
    /// removes it.
    fn most_complete(&self) -> Option<Slot> {
        let listed = self.roster.newest();
        let voters = listed.iter().filter(|member| !member.is_learner && self.is_settled(member));
        let ends = voters.filter_map(|member| {
            let slot = self.slot_at(member)?;
            let log = self.handle.enter(|world| invariants::read(world.disk(slot).durable(FOLDER)))??;
            // A forced start takes the whole log for committed, and a removed member cannot come back.
            if log.entries.iter().any(|entry| removes(entry, member.id)) {
                return None;
            }
            let last = log.entries.last().map(|entry| (entry.term, entry.index));
            let start = log.starts().map(|start| (start.term, start.index)).max();
            Some((last.max(start)?, slot))
        });
        ends.max().map(|(_, slot)| slot)
    }

    /// Loses all machines but one, and restarts that one as a new cluster. None if no machine has all committed
    /// entries.
    pub fn lose_all_but_one(&self) -> Option<Slot> {
        let survivor = self.most_complete()?;
        for slot in (0..self.len()).filter(|&slot| slot != survivor) {
            self.edit_machine(slot, |machine| *machine = Machine { held: true, ..Machine::default() });
            self.handle.enter(|world| {
                world.keep_down(slot, true);
                world.crash(slot);
                world.wipe(slot);
            });
        }
        self.roster.leave_alone(Some(survivor));
        self.edit_machine(survivor, |machine| machine.alone = true);
        self.handle.enter(|world| {
            world.crash(survivor);
            world.start(survivor);
        });
        Some(survivor)
    }

    /// Whether the survivor leads its one-member cluster. It then boots normally again.
    pub fn has_gone_on(&self, survivor: Slot) -> bool {
        let id = self.handle.enter(|world| world.id_of(survivor));
        let leads = self.update(survivor).is_some_and(|update| update.raft_status.leader == Some(id));
        let is_alone = matches!(&self.roster.newest()[..], [member] if member.id == id);
        if leads && is_alone {
            self.edit_machine(survivor, |machine| machine.alone = false);
            self.roster.leave_alone(None);
        }
        leads && is_alone
    }

    fn is_listed(&self, slot: Slot) -> bool {
        self.roster.newest().iter().any(|member| member.peer_urls.contains(&peer_url(slot)))
    }

    pub fn free_slots(&self) -> Vec<Slot> {
        (0..self.len()).filter(|&slot| !self.machine(slot).used && !self.is_listed(slot)).collect()
    }

    pub fn removed_slots(&self) -> Vec<Slot> {
        let is_removed = |slot: &Slot| {
            let machine = self.machine(*slot);
            machine.used && !machine.held && !self.is_listed(*slot)
        };
        (0..self.len()).filter(is_removed).collect()
    }

    /// The leader, as a voter with the newest term knows it.
    pub fn leader(&self) -> Option<MemberId> {
        let voters = self.living().into_iter().filter(|&slot| self.votes(slot));
        let raft_statuses = voters.filter_map(|slot| Some(self.update(slot)?.raft_status));
        raft_statuses
            .filter(|raft_status| raft_status.leader.is_some())
            .max_by_key(|raft_status| raft_status.term)?
            .leader
    }

    pub fn votes(&self, slot: Slot) -> bool {
        let id = self.handle.enter(|world| world.id_of(slot));
        self.settings.spares == 0
            || self.roster.newest().iter().any(|member| member.id == id && !member.is_learner)
    }

    /// Members without permanent failures.
    pub fn living(&self) -> Vec<Slot> {
        let listed = self.roster.newest();
        let is_member = |id| {
            self.settings.spares == 0 || listed.is_empty() || listed.iter().any(|member| member.id == id)
        };
        self.handle.enter(|world| {
            (0..world.len())
                .filter(|&slot| !world.has_failed_permanently(slot) && !world.is_excluded(slot))
                .filter(|&slot| is_member(world.id_of(slot)))
                .collect()
        })
    }

    pub fn member_ids(&self) -> Vec<MemberId> {
        self.handle.enter(|world| (0..world.len()).map(|slot| world.id_of(slot)).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The member and the number of its life, if it serves calls.
    pub fn node(&self, slot: Slot) -> Option<(Node<Sim>, u64)> {
        let is_ready = |node: &Node<Sim>| !self.serves_when_ready || node.latest().raft_status.is_published;
        self.booted(slot).filter(|(node, _)| is_ready(node))
    }

    fn booted(&self, slot: Slot) -> Option<(Node<Sim>, u64)> {
        let (node, life) = self.nodes.get(&self.handle, slot)?;
        Some((node.asked_by(self.root.clone()), life))
    }

    /// The latest state that the member has published.
    pub fn update(&self, slot: Slot) -> Option<Arc<StateUpdate>> {
        self.booted(slot).map(|(node, _)| node.latest())
    }

    /// Ends the run; see [`WorldHandle::end`].
    pub async fn end(&self) {
        self.nodes.clear();
        self.handle.end().await;
    }
}

fn removes(entry: &Entry, id: MemberId) -> bool {
    let data = entry.data.as_deref().filter(|_| entry.r#type == EntryType::EntryConfChange as i32);
    let change = data.and_then(|data| ConfChange::decode(data).ok());
    change.is_some_and(|it| it.r#type == ConfChangeType::ConfChangeRemoveNode as i32 && it.node_id == id.0)
}
