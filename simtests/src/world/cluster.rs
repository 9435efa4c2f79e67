//! The members of one run, with the driver and core that ship, and what the harness does to their machines.
use super::{
    connections::Connections,
    membership_log::{ListedMember, MembershipLog},
};
use crate::plan::settings::Settings;
use detcd_core::{Config, MemberId, Moment, Span, StateUpdate, auth::ROOT};
use detcd_driver::{Caller, Node};
use detcd_proto::{
    Message as _,
    etcdserverpb::AlarmType,
    raftpb::{ConfChange, ConfChangeType, Entry, EntryType},
};
use detcd_runtime_sim::{
    Keep, Nodes, Setup, Sim, Slot, World, WorldHandle, clock::Clock, founder, links::Weather, peer_url,
};
use detcd_testkit::{
    flag::Flag,
    shared::Shared,
    wal::{self, FOLDER},
};
use std::sync::Arc;

/// The harness's view of a machine.
#[derive(Clone, Copy, Debug, Default)]
struct Machine {
    /// The ID with which its member joined.
    joined: Option<MemberId>,
    /// The machine is kept down for now.
    held: bool,
    /// A member has run here.
    used: bool,
    /// Whether the member starts with --force-new-cluster.
    alone: bool,
    memory_doublings: u32,
}

#[derive(Clone)]
pub struct Cluster {
    handle: WorldHandle,
    nodes: Nodes,
    settings: Arc<Settings>,
    machines: Shared<Vec<Machine>>,
    membership_log: MembershipLog,
    /// Clients use root's certificate, unless they log in.
    pub(super) root: Caller,
    /// None if requests bypass the accounting.
    pub(crate) connections: Option<Connections>,
    /// Members serve no calls before they have published themselves through the log, as in etcd.
    pub serves_when_ready: bool,
    /// See [`Plan::has_full_grammar`](crate::plan::Plan::has_full_grammar).
    pub has_full_grammar: bool,
    /// Set while the storm is extended because the checkers have had too little work.
    pub overtime: Flag,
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
        // Placeholder IDs for machines that have no member yet.
        let id = |slot| {
            if slot < settings.members { founder(slot).id } else { MemberId(slot as u64 + 1) }
        };
        let slots = settings.slots();
        let members = (0..slots).map(id).collect();
        let machines =
            (0..slots).map(|slot| Machine { used: slot < settings.members, ..Machine::default() }).collect();
        let handle = WorldHandle::new(Setup { seed, members, clocks, weather, keep, budget });
        let membership_log = MembershipLog::new(settings.learners_max);
        let nodes = Nodes::new(slots);
        let cluster = Cluster {
            handle: handle.clone(),
            nodes,
            settings: Arc::new(settings),
            machines: Shared::new(machines),
            membership_log,
            root: Caller::default().with_common_name(ROOT),
            serves_when_ready: false,
            has_full_grammar: false,
            overtime: Flag::default(),
            connections: None,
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

    pub fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    /// The configuration of the member's next boot.
    pub fn config(&self, slot: Slot) -> Config {
        let Machine { joined, alone, memory_doublings, .. } = self.machine(slot);
        let mut config = Config { force_new_cluster: alone, ..self.settings.config(slot, joined) };
        let mut size = self.settings.size(slot);
        size.memory_bytes = size.memory_bytes.map(|bytes| bytes << memory_doublings);
        size.configure(&mut config);
        config
    }

    /// Doubles the machine's memory, with effect from the member's next boot.
    pub fn double_memory(&self, slot: Slot) {
        self.edit_machine(slot, |machine| machine.memory_doublings += 1);
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The number of machines.
    pub fn len(&self) -> usize {
        self.settings.slots()
    }

    fn machine(&self, slot: Slot) -> Machine {
        self.machines.lock()[slot]
    }

    fn edit_machine(&self, slot: Slot, edit: impl FnOnce(&mut Machine)) {
        edit(&mut self.machines.lock()[slot]);
    }

    /// The members, as the log names them.
    pub fn membership_log(&self) -> &MembershipLog {
        &self.membership_log
    }

    pub fn slot_at(&self, member: &ListedMember) -> Option<Slot> {
        (0..self.len()).find(|&slot| member.peer_urls.contains(&peer_url(slot)))
    }

    /// Whether the member has been assigned to its machine, running or not.
    pub fn is_settled(&self, member: &ListedMember) -> bool {
        let slot = self.slot_at(member);
        slot.is_some_and(|slot| self.handle.enter(|world| world.id_of(slot) == member.id))
    }

    /// Assigns a machine to the member and starts it. The disk is wiped if it belonged to another member.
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
        // An unassigned machine has no member ID yet, and would bootstrap a new cluster.
        let stays_down = held || !self.machine(slot).used;
        self.handle.enter(|world| world.keep_down(slot, stays_down));
    }

    /// The machine whose disk has all committed entries: the one that every other voter would elect. A machine whose
    /// log removes its own member does not count.
    fn most_complete(&self) -> Option<Slot> {
        if self.handle.enter(|world| (0..world.len()).any(|slot| world.disk(slot).flipped().is_some())) {
            // The WAL with the flipped bit may be the most complete.
            return None;
        }
        let listed = self.membership_log.newest();
        let voters = listed.iter().filter(|member| !member.is_learner && self.is_settled(member));
        let ends = voters.filter_map(|member| {
            let slot = self.slot_at(member)?;
            let log = self.handle.enter(|world| wal::read(world.disk(slot).durable(FOLDER)))??;
            // `--force-new-cluster` treats the whole log as committed, and a removed member cannot come back.
            if log.entries.iter().any(|entry| removes(entry, member.id)) {
                return None;
            }
            let last = log.entries.last().map(|entry| (entry.term, entry.index));
            let start = log.committed_checkpoints().map(|start| (start.term, start.index)).max();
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
        self.membership_log.set_sole_survivor(Some(survivor));
        self.edit_machine(survivor, |machine| machine.alone = true);
        self.handle.enter(|world| {
            world.crash(survivor);
            world.start(survivor);
        });
        Some(survivor)
    }

    /// Whether the survivor leads its one-member cluster. It then boots normally again.
    pub fn has_formed_new_cluster(&self, survivor: Slot) -> bool {
        let id = self.handle.enter(|world| world.id_of(survivor));
        let leads = self.update(survivor).is_some_and(|update| update.raft_status.leader == Some(id));
        let is_alone = matches!(&self.membership_log.newest()[..], [member] if member.id == id);
        if leads && is_alone {
            self.edit_machine(survivor, |machine| machine.alone = false);
            self.membership_log.set_sole_survivor(None);
        }
        leads && is_alone
    }

    fn is_listed(&self, slot: Slot) -> bool {
        self.membership_log.newest().iter().any(|member| member.peer_urls.contains(&peer_url(slot)))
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

    pub fn leader_slot(&self) -> Option<Slot> {
        self.leader().and_then(|leader| self.handle.enter(|world| world.slot_of(leader)))
    }

    /// The time on one member's own clock.
    pub fn clock(&self, slot: Slot) -> Moment {
        self.handle.enter(|world| world.clock_of(slot).read(world.now()))
    }

    pub fn votes(&self, slot: Slot) -> bool {
        let id = self.handle.enter(|world| world.id_of(slot));
        self.settings.spares == 0
            || self.membership_log.newest().iter().any(|member| member.id == id && !member.is_learner)
    }

    /// The machines of current members that have not failed permanently.
    pub fn living(&self) -> Vec<Slot> {
        let listed = self.membership_log.newest();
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

    /// The members' clocks; see [`read_clocks`].
    pub fn clocks(&self) -> Vec<Moment> {
        self.handle.enter(|world| read_clocks(world))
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

    pub fn booted(&self, slot: Slot) -> Option<(Node<Sim>, u64)> {
        let (node, life) = self.nodes.get(&self.handle, slot)?;
        Some((node.with_caller(self.root.clone()), life))
    }

    /// The latest state that the member has published.
    pub fn update(&self, slot: Slot) -> Option<Arc<StateUpdate>> {
        self.booted(slot).map(|(node, _)| node.latest())
    }

    /// Whether a fault may have corrupted the member's mmapped values. Reading such a value panics, so checkers skip
    /// the member's state. The member is restarted before the final checks.
    pub fn has_changed_pages(&self, slot: Slot) -> bool {
        self.handle.enter(|world| world.disk(slot).has_changed_pages())
    }

    /// The latest state of each living member that runs.
    pub fn updates(&self) -> impl Iterator<Item = (Slot, Arc<StateUpdate>)> {
        self.living().into_iter().filter_map(|slot| Some((slot, self.update(slot)?)))
    }

    pub fn has_alarm(&self) -> bool {
        self.updates().any(|(_, update)| !update.view.alarms.is_empty())
    }

    pub fn has_raised_nospace(&self, slot: Slot) -> bool {
        self.node(slot).is_some_and(|(node, _)| {
            let own = (node.config().me.id.0, AlarmType::Nospace.into());
            node.latest().view.alarms.iter().any(|alarm| (alarm.member_id, alarm.alarm) == own)
        })
    }

    /// Whether another machine has more memory than this one.
    pub fn has_larger_peer(&self, slot: Slot) -> bool {
        let limit = |slot| self.config(slot).memory.map_or(u64::MAX, |budget| budget.limit);
        (0..self.len()).any(|peer| limit(peer) > limit(slot))
    }

    /// Whether a check has reported a violation. The run need not go on then.
    pub fn has_violation(&self) -> bool {
        self.handle.enter(|world| !world.violations().is_empty())
    }

    /// Ends the run; see [`WorldHandle::end`].
    pub async fn end(&self) {
        self.nodes.clear();
        self.connections.iter().for_each(|connections| *connections.lock() = Default::default());
        self.handle.end().await;
    }
}

fn removes(entry: &Entry, id: MemberId) -> bool {
    let data = entry.data.as_deref().filter(|_| entry.r#type == EntryType::EntryConfChange as i32);
    let change = data.and_then(|data| ConfChange::decode(data).ok());
    change.is_some_and(|it| it.r#type == ConfChangeType::ConfChangeRemoveNode as i32 && it.node_id == id.0)
}

/// Every member's clock, advanced by the jumps of all other clocks. A leader may use up part of a lease's TTL and hand
/// the rest to its successor in a checkpoint, so jumps of both clocks shorten the lease. Time also counts twice if the
/// successor's clock was frozen when it took over, and then catches up.
pub fn read_clocks(world: &World) -> Vec<Moment> {
    let clocks = || (0..world.len()).map(|slot| world.clock_of(slot));
    let jumped = clocks().fold(Span::ZERO, |sum, clock| sum + clock.jumped());
    clocks().map(|clock| clock.read(world.now()) + Span(jumped.0 - clock.jumped().0)).collect()
}
