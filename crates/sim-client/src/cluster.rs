//! The members, as a test sees them.
use crate::network::Network;
use detcd_runtime_sim::{Slot, client_url};
use std::time::Duration;

/// The time for which members follow one leader before the cluster counts as healed: two election timeouts.
const SETTLED_NS: u64 = 2_000_000_000;

const CHECK_NS: u64 = 50_000_000;

/// The simulation's members, `m1`, `m2` and so on. A test can cause faults itself, at an exact place.
#[derive(Clone)]
pub struct Cluster {
    network: Network,
}

impl Cluster {
    pub(crate) fn new(network: Network) -> Cluster {
        Cluster { network }
    }

    /// The client URLs of all members, for [`Client::connect`](crate::Client::connect).
    pub fn endpoints(&self) -> Vec<String> {
        (0..self.network.members()).map(client_url).collect()
    }

    /// The name of the leader, if a running member knows one.
    pub fn leader(&self) -> Option<String> {
        self.network.leader().map(|slot| format!("m{}", slot + 1))
    }

    /// The simulated time since the run began, as in the report of a failure.
    pub fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.network.handle().now())
    }

    /// Kills a member's process. It stays down until [`Cluster::start`], or until a random crash of the same
    /// member ends.
    pub fn crash(&self, member: &str) {
        let slot = self.slot(member);
        self.network.handle().enter(|world| world.crash(slot));
    }

    /// Starts a member that is down.
    pub fn start(&self, member: &str) {
        let slot = self.slot(member);
        self.network.handle().enter(|world| world.start(slot));
    }

    /// Cuts a member off from peers and clients, until [`Cluster::reconnect`].
    pub fn isolate(&self, member: &str) {
        let slot = self.slot(member);
        self.network.cut_member(slot);
        self.network.handle().enter(|world| world.isolate(slot));
    }

    /// Undoes one [`Cluster::isolate`].
    pub fn reconnect(&self, member: &str) {
        let slot = self.slot(member);
        self.network.mend_member(slot);
        self.network.handle().enter(|world| world.reconnect(slot));
    }

    /// Asks the leader to transfer its leadership to this member.
    pub fn lead(&self, member: &str) {
        let slot = self.slot(member);
        self.network.handle().enter(|world| world.transfer_leadership(slot));
    }

    /// Ends every fault, starts every member, and waits until all of them serve and follow one leader. No more faults
    /// come, so a test can check its final state.
    pub async fn heal(&self) {
        self.network.heal();
        let handle = self.network.handle();
        let (mut term, mut since) = (None, handle.now());
        while term.is_none() || handle.now() - since < SETTLED_NS {
            handle.sleep(CHECK_NS).await;
            let agreed = self.network.agreed_term();
            if agreed != term {
                (term, since) = (agreed, handle.now());
            }
        }
    }

    /// # Panics
    /// If there is no member of this name.
    fn slot(&self, member: &str) -> Slot {
        let count = self.network.members();
        let slot = (0..count).find(|slot| member == format!("m{}", slot + 1));
        slot.unwrap_or_else(|| panic!("no member is called {member:?}; there are m1 to m{count}"))
    }
}
