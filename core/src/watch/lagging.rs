//! Chooses the stream that gets the next catch-up batch. Clients get equal shares of the work, and so do the connections
//! of a client. The streams of a connection are served round robin.
use super::{interface::StreamId, stream::next_round_robin};
use crate::fair_order::{FairOrder, ItemId, ShareKey};
use alloc::collections::{BTreeMap, BTreeSet};

/// A connection has a single item in the order, which stays there while any of its streams lags.
const NEXT_BATCH: ItemId = 0;

/// Streams that have lagging watchers and can accept a reply.
#[derive(Debug, Default)]
pub struct LaggingStreams {
    order: FairOrder,
    connections: BTreeMap<ShareKey, RoundRobin>,
}

#[derive(Debug, Default)]
struct RoundRobin {
    streams: BTreeSet<StreamId>,
    last_served: Option<StreamId>,
}

impl LaggingStreams {
    pub fn len(&self) -> usize {
        self.connections.values().map(|connection| connection.streams.len()).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.order.next_key().is_none()
    }

    pub fn insert(&mut self, owner: ShareKey, stream: StreamId) {
        let streams = &mut self.connections.entry(owner).or_default().streams;
        if streams.is_empty() {
            self.order.push(owner, NEXT_BATCH, 1);
        }
        streams.insert(stream);
    }

    pub fn remove(&mut self, owner: ShareKey, stream: StreamId) {
        let Some(RoundRobin { streams, .. }) = self.connections.get_mut(&owner) else { return };
        if streams.remove(&stream) && streams.is_empty() {
            self.order.remove(owner, NEXT_BATCH);
            // The member never disconnects, so the cursor of its own streams can stay.
            if owner != ShareKey::default() {
                self.connections.remove(&owner);
            }
        }
    }

    pub fn select_next(&mut self) -> Option<StreamId> {
        // Not simulated: a queued key without a connection; `insert` and `remove` update both together.
        let connection = self.connections.get_mut(&self.order.next_key()?)?;
        connection.last_served = next_round_robin(&connection.streams, connection.last_served);
        connection.last_served
    }

    /// Call this before the served stream is removed, or its last batch is free.
    pub fn charge(&mut self, owner: ShareKey, cost: usize) {
        self.order.charge(owner, cost as u64);
    }
}
