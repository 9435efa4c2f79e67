//! Runs the production driver on a world's machines, and gives access to each member's API.
use crate::{
    runtime::Sim,
    slot::Slot,
    world::{Pending, World, WorldHandle},
};
use detcd_core::{Config, Member, MemberId, Span, StateUpdate};
use detcd_driver::{Connections, Node, Runtime as _, shut_down};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The peer URL of a machine.
pub fn peer_url(slot: Slot) -> String {
    format!("http://m{}:2380", slot + 1)
}

/// The client URL of a machine.
pub fn client_url(slot: Slot) -> String {
    format!("http://m{}:2379", slot + 1)
}

/// The member that runs on this machine in the initial cluster.
pub fn founder(slot: Slot) -> Member {
    let peer_urls = vec![peer_url(slot)];
    Member {
        id: MemberId::for_initial_member(&peer_urls, "etcdsim"),
        name: format!("m{}", slot + 1),
        peer_urls,
        client_urls: vec![client_url(slot)],
        is_learner: false,
    }
}

/// The booted members, by their machines.
#[derive(Clone)]
pub struct Nodes(Arc<Mutex<Vec<Option<Booted>>>>);

/// A booted member, with the number of its life.
struct Booted {
    life: u64,
    node: Node<Sim>,
}

/// The client connections of a simulated member. Clients call the member directly, so their calls reach it until it
/// stops, like calls that a real server accepted before draining.
#[derive(Clone)]
struct Clients(Sim);

impl Connections for Clients {
    fn drain(&mut self) {}

    async fn wait_until_drained(&mut self) {
        // In every second life, simulate a connection that stays open after the watches have closed.
        if self.0.life_number().is_multiple_of(2) {
            self.0.sleep_until(self.0.now() + Span::millis(5)).await;
        }
    }

    /// Nothing to do: the world closes the connections when the process exits.
    fn close_all(&mut self) {}
}

impl Nodes {
    pub fn new(machines: usize) -> Nodes {
        Nodes(Arc::new(Mutex::new((0..machines).map(|_| None).collect())))
    }

    /// Starts a member that the world does not manage. Boxed, so that the caller's crate need not compile the member.
    pub fn start_unlisted(sim: Sim, config: Config) -> Pending<Result<Node<Sim>, detcd_driver::Fault>> {
        Box::pin(detcd_driver::start(sim, config))
    }

    /// Sets how members start. `config` is called at every boot.
    pub fn boot_with(&self, world: &mut World, config: impl Fn(Slot) -> Config + Send + Sync + 'static) {
        self.boot_with_shared(world, Arc::new(config));
    }

    /// Not generic, so that the member is compiled here, and not again for each caller.
    fn boot_with_shared(&self, world: &mut World, config: Arc<dyn Fn(Slot) -> Config + Send + Sync>) {
        let nodes = self.clone();
        world.set_boot(Arc::new(move |sim| {
            let (nodes, config) = (nodes.clone(), config.clone());
            Box::pin(async move {
                let (slot, life) = (sim.member(), sim.life_number());
                let config = config(slot);
                let auth = sim.handle().enter(|world| world.overrides.auth.clone());
                let node = if sim.is_queued() {
                    let (node, turns) = detcd_driver::start_polled_with(sim.clone(), config, auth).await?;
                    sim.drive(turns);
                    node
                } else {
                    detcd_driver::start_with(sim.clone(), config, auth).await?
                };
                let serving = node.clone();
                sim.serve_peers(Arc::new(move |call| {
                    let node = serving.clone();
                    Box::pin(async move { node.serve_peer_call(call).await })
                }));
                let (stopping, clients) = (node.clone(), Clients(sim.clone()));
                sim.on_stop(Arc::new(move || {
                    let (node, mut clients) = (stopping.clone(), clients.clone());
                    Box::pin(async move { shut_down(&node, &mut clients).await })
                }));
                let leading = node.clone();
                sim.on_transfer_leadership(Arc::new(move |to| {
                    let node = leading.clone();
                    // Only the leader accepts the request, so errors are expected.
                    Box::pin(async move { node.transfer_leadership(Some(to)).await.unwrap_or_default() })
                }));
                let (leaving, watched) = (node.clone(), sim.clone());
                sim.spawn("expelled", async move {
                    leaving.wait_for_removal().await;
                    shut_down(&leaving, &mut Clients(watched.clone())).await;
                    watched.exit("member: removed, and ended");
                });
                let before = nodes.lock()[slot].replace(Booted { life, node });
                drop(before);
                Ok(())
            })
        }));
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Option<Booted>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The member on a machine and the number of its life, if it has booted and still runs.
    pub fn get(&self, handle: &WorldHandle, slot: Slot) -> Option<(Node<Sim>, u64)> {
        let life = handle.enter(|world| world.is_up(slot).then(|| world.life_of(slot)))?;
        let nodes = self.lock();
        let booted = nodes[slot].as_ref().filter(|booted| booted.life == life)?;
        Some((booted.node.clone(), life))
    }

    /// The latest state of the member on a machine, if it has booted and still runs. For observers of the world.
    pub fn latest(&self, world: &World, slot: Slot) -> Option<Arc<StateUpdate>> {
        self.running(world, slot).map(|node| node.latest())
    }

    /// Like [`Nodes::get`], for observers of the world.
    pub fn running(&self, world: &World, slot: Slot) -> Option<Node<Sim>> {
        let is_running = |booted: &&Booted| world.is_up(slot) && booted.life == world.life_of(slot);
        self.lock().get(slot)?.as_ref().filter(is_running).map(|booted| booted.node.clone())
    }

    /// Drops all members, before the world ends.
    pub fn clear(&self) {
        let nodes = std::mem::take(&mut *self.lock());
        drop(nodes);
    }
}
