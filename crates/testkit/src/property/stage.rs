//! The world of a property: machines with true clocks and healthy links, and calls to their members.
use detcd_core::{ClientError, ClusterId, Config, Member, Span};
use detcd_driver::Node;
use detcd_runtime_sim::{
    Keep, Nodes, Setup, Sim, Slot, WorldHandle, clock::Clock, founder, links::Weather, oneshot, peer_url,
};

/// Longer than any timeout of a member.
const CALL_TIMEOUT: Span = Span::secs(20);
const PATIENCE: Span = Span::secs(40);

#[derive(Clone)]
pub struct Stage {
    pub handle: WorldHandle,
    pub nodes: Nodes,
}

impl Stage {
    pub(super) fn new(seed: u64, machines: usize, keep: Keep) -> Stage {
        let (members, clocks) =
            ((0..machines).map(|slot| founder(slot).id).collect(), vec![Clock::TRUE; machines]);
        let handle = WorldHandle::new(Setup {
            seed,
            members,
            clocks,
            weather: Weather::FINE,
            keep,
            budget: 20_000_000,
        });
        handle.enter(|world| (0..machines).for_each(|slot| world.set_address(slot, peer_url(slot))));
        Stage { handle, nodes: Nodes::new(machines) }
    }

    /// The default configuration of a founder of a cluster with this many members.
    pub fn config(slot: Slot, members: usize) -> Config {
        let unnamed = |slot| Member { name: String::new(), client_urls: Vec::new(), ..founder(slot) };
        let founders = Vec::from_iter((0..members).map(unnamed));
        Config::new(founder(slot), ClusterId::from_members(founders.iter().map(|member| member.id)), founders)
    }

    /// Starts every machine that is not kept down. `config` is called at every boot.
    pub fn start(&self, config: impl Fn(Slot) -> Config + Send + Sync + 'static) {
        self.handle.enter(|world| {
            self.nodes.boot_with(world, config);
            (0..world.len()).for_each(|slot| world.start(slot));
        });
    }

    /// Starts machine 0 without a member, and returns its runtime, for a component that is driven directly.
    pub async fn bare_runtime(&self) -> Sim {
        let booted = crate::shared::Shared::new(None);
        self.handle.enter(|world| {
            let booted = booted.clone();
            world.set_boot(std::sync::Arc::new(move |sim| {
                *booted.lock() = Some(sim);
                Box::pin(async { Ok(()) })
            }));
            world.start(0);
        });
        loop {
            self.sleep_ms(1).await;
            if let Some(sim) = booted.with(Option::take) {
                return sim;
            }
        }
    }

    pub fn node(&self, slot: Slot) -> Option<Node<Sim>> {
        self.nodes.get(&self.handle, slot).map(|(node, _)| node)
    }

    pub fn count(&self, what: &'static str) {
        self.handle.enter(|world| world.count(what));
    }

    pub async fn sleep_ms(&self, ms: u64) {
        self.handle.sleep(Span::millis(ms).as_nanos()).await;
    }

    /// One call. It times out if its member dies.
    pub async fn call<T, F>(&self, slot: Slot, call: impl FnOnce(Node<Sim>) -> F) -> Result<T, ClientError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let (node, life) = self.nodes.get(&self.handle, slot).ok_or(ClientError::Stopped)?;
        let ((sender, mut result), call) = (oneshot(), call(node));
        self.handle.spawn(async move { sender.send(call.await) });
        let deadline = self.handle.now() + CALL_TIMEOUT.as_nanos();
        while self.handle.now() < deadline
            && self.nodes.get(&self.handle, slot).is_some_and(|(_, now)| now == life)
        {
            if let Some(result) =
                result.until(&self.handle, self.handle.now() + Span::millis(100).as_nanos()).await
            {
                return result;
            }
        }
        Err(ClientError::Timeout)
    }

    /// Repeats a call until it succeeds. `what` names it in the error.
    pub async fn insist<T, F>(
        &self,
        what: &str,
        slot: Slot,
        call: impl Fn(Node<Sim>) -> F,
    ) -> Result<T, String>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let deadline = self.handle.now() + PATIENCE.as_nanos();
        loop {
            match self.call(slot, &call).await {
                Ok(response) => return Ok(response),
                Err(error) if self.handle.now() > deadline => {
                    return Err(format!("{what} keeps failing at member {slot}: {error}"));
                }
                Err(_) => self.sleep_ms(100).await,
            }
        }
    }
}
