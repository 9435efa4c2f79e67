//! The order of a fair queue: self-clocked fair queueing between clients, and between the connections of each client.
//! More connections therefore give a client no larger share.
use alloc::collections::{BTreeMap, BTreeSet};

/// The default key is that of the member's own work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShareKey {
    pub client: u64,
    pub connection: u64,
}

/// The items of one connection are served by ascending ID.
pub type ItemId = u64;

#[derive(Debug, Default)]
pub struct FairOrder(Lanes<Lanes<BTreeMap<ItemId, u64>>>);

impl FairOrder {
    pub fn push(&mut self, key: ShareKey, id: ItemId, cost: u64) {
        self.0.edit(key.client, |client| client.edit(key.connection, |items| items.insert(id, cost)));
    }

    pub fn remove(&mut self, key: ShareKey, id: ItemId) {
        self.0.edit(key.client, |client| client.edit(key.connection, |items| items.remove(&id)));
    }

    pub fn pop(&mut self) -> Option<ItemId> {
        self.0.serve(|client| client.serve(BTreeMap::pop_first)).map(|(id, _)| id)
    }

    /// The key of the item that [`FairOrder::pop`] would return.
    pub fn next_key(&self) -> Option<ShareKey> {
        let (client, connections) = self.0.first()?;
        // Not simulated: a queued client without a queued connection; empty lanes are not scheduled.
        Some(ShareKey { client, connection: connections.first()?.0 })
    }

    /// Delays the queued items of `key`, to pay for work whose cost was known only afterwards.
    pub fn charge(&mut self, key: ShareKey, cost: u64) {
        self.0.charge(key.client, cost, |client| client.charge(key.connection, cost, |_| ()));
    }
}

trait Backlog: Default {
    fn next_cost(&self) -> Option<u64>;
}

impl Backlog for BTreeMap<ItemId, u64> {
    fn next_cost(&self) -> Option<u64> {
        self.values().next().copied()
    }
}

/// The lane whose next item would finish first in virtual time is served. An empty lane is forgotten, with any debt from
/// `charge`.
#[derive(Debug, Default)]
struct Lanes<B> {
    /// Each backlog, with the virtual start time of its next item.
    lanes: BTreeMap<u64, (u64, B)>,
    by_finish: BTreeSet<(u64, u64)>,
    virtual_now: u64,
}

impl<B: Backlog> Backlog for Lanes<B> {
    fn next_cost(&self) -> Option<u64> {
        self.first()?.1.next_cost()
    }
}

impl<B: Backlog> Lanes<B> {
    fn first(&self) -> Option<(u64, &B)> {
        let (_, key) = *self.by_finish.first()?;
        // Not simulated: a key in `by_finish` that has no lane; `reschedule` updates both together.
        Some((key, &self.lanes.get(&key)?.1))
    }

    fn charge(&mut self, key: u64, cost: u64, edit: impl FnOnce(&mut B)) {
        // Not simulated: a charge for a key without queued items, and an empty schedule after the charge.
        let Some(&(start, _)) = self.lanes.get(&key) else { return };
        self.reschedule(key, Some(start + cost), edit);
        // A new lane starts behind the next lane, so a lane that leaves and returns cannot starve the other lanes.
        if let Some(&(finish, _)) = self.by_finish.first() {
            self.virtual_now = self.virtual_now.max(finish);
        }
    }

    fn edit<T>(&mut self, key: u64, edit: impl FnOnce(&mut B) -> T) -> T {
        self.reschedule(key, None, edit)
    }

    fn serve<T>(&mut self, take: impl FnOnce(&mut B) -> Option<T>) -> Option<T> {
        let (finish, key) = *self.by_finish.first()?;
        self.virtual_now = self.virtual_now.max(finish);
        self.reschedule(key, Some(finish), take)
    }

    fn reschedule<T>(&mut self, key: u64, new_start: Option<u64>, edit: impl FnOnce(&mut B) -> T) -> T {
        let (start, backlog) = self.lanes.entry(key).or_insert_with(|| (self.virtual_now, B::default()));
        if let Some(cost) = backlog.next_cost() {
            self.by_finish.remove(&(*start + cost, key));
        }
        let result = edit(backlog);
        *start = new_start.unwrap_or(*start);
        if let Some(cost) = backlog.next_cost() {
            self.by_finish.insert((*start + cost, key));
        } else {
            self.lanes.remove(&key);
        }
        result
    }
}
