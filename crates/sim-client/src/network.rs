//! The network between clients and members. It behaves as TCP does: data sent over a cut link arrives when the link
//! heals, and a connection breaks when its member dies.
use crate::{
    journal::Journal,
    witness::{Requests, Witness},
};
use detcd_core::RaftStatus;
use detcd_driver::Node;
use detcd_runtime_sim::{Concern, Latency, Nodes, Rng, Sim, Slot, WorldHandle, founder};
use std::{
    cell::RefCell,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

/// The latency of one direction.
const LATENCY: Latency = Latency::new(80, 400, 10, 20_000);

/// How often data that is held back checks whether its link has healed.
const HELD_CHECK_NS: u64 = 10_000_000;

#[derive(Clone)]
pub(crate) struct Network(Arc<Shared>);

struct Shared {
    handle: WorldHandle,
    nodes: Nodes,
    journal: Journal,
    requests: Requests,
    state: Mutex<State>,
}

struct State {
    rng: Rng,
    /// For each member, the number of faults that cut it off from all clients.
    cut_members: Vec<u32>,
    /// For each client, the number of faults that cut it off from all members.
    cut_clients: Vec<u32>,
    /// The share of answers that are lost, in thousandths.
    lost_permille: u64,
    /// Whether all faults have ended for good.
    is_calm: bool,
}

/// A connection of a client to one life of a member.
#[derive(Clone, Copy)]
pub(crate) struct Connection {
    pub client: usize,
    pub member: Slot,
    pub life: u64,
}

pub(crate) enum Condition {
    Open,
    /// Nothing gets through for now.
    Silent,
    /// The member has died, and the client knows.
    Broken,
}

thread_local! {
    /// The network of this thread's simulation. Weak: the thread outlives it.
    static CURRENT: RefCell<Weak<Shared>> = const { RefCell::new(Weak::new()) };
}

impl Network {
    pub fn new(
        seed: u64,
        members: usize,
        handle: WorldHandle,
        nodes: Nodes,
        journal: Journal,
        requests: Requests,
    ) -> Network {
        let state = State {
            rng: Rng::new(seed, Concern::Workload),
            cut_members: vec![0; members],
            cut_clients: Vec::new(),
            lost_permille: 0,
            is_calm: false,
        };
        Network(Arc::new(Shared { handle, nodes, journal, requests, state: Mutex::new(state) }))
    }

    /// The network of the simulation that calls this.
    pub fn current() -> Option<Network> {
        CURRENT.with_borrow(Weak::upgrade).map(Network)
    }

    /// Clients of this thread connect to this network from now on.
    pub fn make_current(&self) {
        CURRENT.set(Arc::downgrade(&self.0));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn handle(&self) -> &WorldHandle {
        &self.0.handle
    }

    pub fn nodes(&self) -> &Nodes {
        &self.0.nodes
    }

    pub fn members(&self) -> usize {
        self.state().cut_members.len()
    }

    /// Adds a client. Its witness has its number.
    pub fn add_client(&self) -> Witness {
        let mut state = self.state();
        let client = state.cut_clients.len();
        state.cut_clients.push(0);
        self.0.requests.add_client(client);
        Witness { requests: self.0.requests.clone(), handle: self.0.handle.clone(), client, caller: None }
    }

    pub fn clients(&self) -> usize {
        self.state().cut_clients.len()
    }

    /// A random index below `n`, which is not 0.
    pub fn draw(&self, n: usize) -> usize {
        self.state().rng.index(n)
    }

    /// The member and its life, if it serves clients.
    pub fn node(&self, member: Slot) -> Option<(Node<Sim>, u64)> {
        let (node, life) = self.0.nodes.get(&self.0.handle, member)?;
        node.latest().raft_status.is_published.then_some((node, life))
    }

    pub fn cut_member(&self, member: Slot) {
        self.state().cut_members[member] += 1;
    }

    pub fn mend_member(&self, member: Slot) {
        let mut state = self.state();
        state.cut_members[member] = state.cut_members[member].saturating_sub(1);
    }

    pub fn cut_client(&self, client: usize) {
        self.state().cut_clients[client] += 1;
    }

    pub fn mend_client(&self, client: usize) {
        let mut state = self.state();
        state.cut_clients[client] = state.cut_clients[client].saturating_sub(1);
    }

    pub fn lose_answers(&self, permille: u64) {
        self.state().lost_permille = permille;
    }

    pub fn is_calm(&self) -> bool {
        self.state().is_calm
    }

    /// Ends every fault. No more come.
    pub fn heal(&self) {
        {
            let mut state = self.state();
            state.cut_members.fill(0);
            state.cut_clients.fill(0);
            state.lost_permille = 0;
            state.is_calm = true;
        }
        self.0.journal.note(self.0.handle.now(), "every fault ends");
        self.0.handle.enter(|world| {
            world.is_calm = true;
            world.heal_links();
            for member in 0..world.len() {
                world.disk_mut(member).knobs.slowness = 1;
                world.resume(member);
                world.start(member);
            }
        });
    }

    /// The leader, as a member with the newest term knows it.
    pub fn leader(&self) -> Option<Slot> {
        let members = || 0..self.members();
        let statuses = members().filter_map(|member| Some(self.node(member)?.0.latest().raft_status));
        let newest = statuses.filter(|status| status.leader.is_some()).max_by_key(|status| status.term)?;
        members().find(|&member| Some(founder(member).id) == newest.leader)
    }

    /// The term, if every member serves clients and follows the same leader. Members that a client has removed do not count.
    pub fn agreed_term(&self) -> Option<u64> {
        let latest = self.node(self.leader()?)?.0.latest();
        let RaftStatus { leader, term, .. } = latest.raft_status;
        let is_member = |slot: &Slot| latest.view.members.iter().any(|member| member.id == founder(*slot).id);
        let status = |member| Some(self.node(member)?.0.latest().raft_status);
        let agrees = |member| status(member).is_some_and(|it| it.leader == leader && it.term == term);
        (leader.is_some() && (0..self.members()).filter(is_member).all(agrees)).then_some(term)
    }

    pub fn is_cut(&self, client: usize, member: Slot) -> bool {
        let state = self.state();
        state.cut_members[member] > 0 || state.cut_clients[client] > 0
    }

    /// Waits until data that is sent now has arrived.
    pub async fn carry(&self, client: usize, member: Slot) {
        let latency = {
            let mut state = self.state();
            LATENCY.draw(&mut state.rng)
        };
        self.0.handle.sleep(latency).await;
        while self.is_cut(client, member) {
            self.0.handle.sleep(HELD_CHECK_NS).await;
        }
    }

    /// Draws whether the connection breaks in place of an answer.
    pub fn loses_answer(&self) -> bool {
        let is_lost = {
            let mut state = self.state();
            let permille = state.lost_permille;
            permille > 0 && state.rng.permille(permille)
        };
        if is_lost {
            self.0.journal.note(self.0.handle.now(), "a request is carried out, and its answer is lost");
        }
        is_lost
    }

    pub fn condition(&self, connection: Connection) -> Condition {
        let Connection { client, member, life } = connection;
        if self.is_cut(client, member) {
            return Condition::Silent;
        }
        self.0.handle.enter(|world| {
            if !world.is_up(member) || world.life_of(member) != life {
                Condition::Broken
            } else if world.is_paused(member) {
                Condition::Silent
            } else {
                Condition::Open
            }
        })
    }
}
