//! The world of the story, and the invariant that neither limit is exceeded.
use super::{CHECKER, Draw, Told};
use detcd_core::{ClientError, Span, replica::RESTART_FOR_SNAPSHOT};
use detcd_driver::Node;
use detcd_runtime_sim::{
    Keep, Nodes, Observer, Setup, Sim, Slot, World, WorldEvent, WorldHandle, clock::Clock, founder,
    links::Weather, oneshot,
};

/// Longer than any timeout of a member.
const CALL_TIMEOUT: Span = Span::secs(20);
const PATIENCE: Span = Span::secs(40);

#[derive(Clone)]
pub struct Cluster {
    pub handle: WorldHandle,
    pub draw: Draw,
    nodes: Nodes,
}

struct WithinLimits(Nodes, Draw);

impl Observer for WithinLimits {
    fn happened(&mut self, what: &WorldEvent<'_>, world: &mut World) {
        let member = match *what {
            WorldEvent::Halted { member, why } if why == RESTART_FOR_SNAPSHOT => {
                world.count("budgets: a restart for a snapshot");
                return world.after(1_000_000, move |world| world.start(member));
            }
            WorldEvent::Halted { member, why } => {
                return world.report_violation(CHECKER, format!("member {member} halts: {why}"));
            }
            WorldEvent::Appending { member, .. } | WorldEvent::Synced { member, .. } => member,
            _ => return,
        };
        let space = &mut world.disk_mut(member).space;
        if let Some(name) = space.overflowed.take().filter(|_| space.foreign == 0) {
            world.report_violation(
                CHECKER,
                format!("member {member} has filled its disk, and cannot write {name}"),
            );
        }
        let counted = self
            .0
            .running(world, member)
            .map_or(0, |node| node.meters().memory_accounted.get() + node.unread_budget().used_bytes());
        if self.1.memory.is_some_and(|limit| counted > limit) {
            world.report_violation(CHECKER, format!("member {member} takes {counted} bytes of memory"));
        }
    }
}

impl Cluster {
    pub fn start(seed: u64, draw: Draw, traces: bool) -> Cluster {
        let handle = WorldHandle::new(Setup {
            seed,
            members: (0..draw.members).map(|slot| founder(slot).id).collect(),
            clocks: vec![Clock::TRUE; draw.members],
            weather: Weather::FINE,
            keep: if traces { Keep::Text } else { Keep::Nothing },
            budget: 20_000_000,
        });
        let nodes = Nodes::new(draw.members);
        handle.enter(|world| {
            nodes.boot_with(world, move |slot| draw.config(slot));
            world.add_observer(WithinLimits(nodes.clone(), draw));
            for slot in 0..draw.members {
                world.set_address(slot, founder(slot).peer_urls.remove(0));
                world.disk_mut(slot).space.size = Some(draw.disk);
                world.start(slot);
            }
        });
        Cluster { handle, draw, nodes }
    }

    pub async fn end(self, result: Result<(), String>) -> Told {
        let told = self.handle.enter(|world| Told {
            result: world.violations().first().map_or(result, |violation| Err(violation.text.clone())),
            counts: world
                .counts()
                .clone()
                .into_iter()
                .filter(|(name, _)| name.starts_with(CHECKER))
                .collect(),
            transcript: world.take_text(),
        });
        self.nodes.clear();
        self.handle.end().await;
        told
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
