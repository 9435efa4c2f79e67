//! The responses that one client has yet to read, limited in number and in bytes.
use detcd_proto::{
    Message as _,
    etcdserverpb::{ResponseHeader, WatchResponse},
};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};
use tokio::sync::{
    Notify,
    mpsc::{Permit, Sender, error::TrySendError},
};
use tonic::Status;

/// Maximum number of unread items.
pub const UNREAD_MAX: usize = 256;
/// Events are refused while the unread responses have this many bytes.
const BYTES_MAX: usize = 4 << 20;

/// Items for the client's stream, in their order.
pub enum Delivery {
    Response {
        response: WatchResponse,
        /// The client accepts a large response in parts.
        fragment: bool,
    },
    /// The client has requested the progress of these watchers; it gets the lowest of their revisions.
    ProgressAsked(BTreeSet<i64>),
    /// These watchers have sent everything up to the header's revision.
    Progress {
        ids: Vec<i64>,
        header: ResponseHeader,
    },
    /// A progress notification to each of these watchers.
    Notification {
        ids: Vec<i64>,
        header: ResponseHeader,
    },
    End(Status),
}

impl Delivery {
    fn bytes(&self) -> usize {
        match self {
            Delivery::Response { response, .. } => response.encoded_len(),
            _ => 0,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offered {
    Taken,
    /// The client has too many unread responses.
    Full,
    /// The client has gone.
    Gone,
}

#[derive(Clone)]
pub struct Outbox {
    items: Sender<Delivery>,
    unread: Arc<Unread>,
}

/// Counts the bytes of the unread responses.
#[derive(Default)]
pub struct Unread {
    bytes: AtomicUsize,
    /// Notified when the unread bytes fall to half of the limit.
    room: Notify,
}

impl Unread {
    /// Subtracts an item that the client reads.
    pub fn remove(&self, item: &Delivery) {
        let bytes = item.bytes();
        let before = self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        if before > BYTES_MAX / 2 && before - bytes <= BYTES_MAX / 2 {
            self.room.notify_waiters();
        }
    }
}

impl Outbox {
    /// The reader of `items` has to remove each from [`Outbox::unread`].
    pub fn new(items: Sender<Delivery>) -> Outbox {
        Outbox { items, unread: Arc::default() }
    }

    pub fn unread(&self) -> Arc<Unread> {
        self.unread.clone()
    }

    /// Takes the item unless the client has too much to read.
    pub fn offer(&self, item: Delivery) -> Offered {
        match self.items.try_reserve() {
            Err(TrySendError::Closed(())) => Offered::Gone,
            Ok(place) if self.unread.bytes.load(Ordering::Relaxed) < BYTES_MAX => {
                self.put(place, item);
                Offered::Taken
            }
            Ok(_) | Err(TrySendError::Full(())) => Offered::Full,
        }
    }

    /// Waits for a free slot in the queue, and ignores the limit of bytes.
    pub async fn send(&self, item: Delivery) {
        // Fails if the client has gone.
        if let Ok(place) = self.items.reserve().await {
            self.put(place, item);
        }
    }

    /// Like `send`, in the background if the queue is full.
    pub fn send_soon(&self, item: Delivery) {
        match self.items.try_reserve() {
            Ok(place) => self.put(place, item),
            Err(TrySendError::Full(())) => {
                let outbox = self.clone();
                tokio::spawn(async move { outbox.send(item).await });
            }
            Err(TrySendError::Closed(())) => {}
        }
    }

    fn put(&self, place: Permit<'_, Delivery>, item: Delivery) {
        // Count before sending, so that the reader never subtracts more than there is.
        self.unread.bytes.fetch_add(item.bytes(), Ordering::Relaxed);
        place.send(item);
    }

    /// Waits for room for many responses, since all watchers of the client wait together.
    pub async fn room(&self) {
        // Fails if the client has gone, which the next offer notices.
        self.items.reserve_many(UNREAD_MAX / 2).await.ok();
        tokio::select! {
            () = self.room_for_bytes() => {}
            () = self.items.closed() => {}
        }
    }

    async fn room_for_bytes(&self) {
        loop {
            // Register before reading the count, so that no notification is missed.
            let room = self.unread.room.notified();
            if self.unread.bytes.load(Ordering::Relaxed) <= BYTES_MAX / 2 {
                return;
            }
            room.await;
        }
    }

    /// Waits until the client has gone.
    pub async fn closed(&self) {
        self.items.closed().await;
    }

    pub fn is_same(&self, other: &Outbox) -> bool {
        Arc::ptr_eq(&self.unread, &other.unread)
    }

    /// Identifies the client, to sort watchers by client.
    pub fn address(&self) -> usize {
        Arc::as_ptr(&self.unread).addr()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_proto::mvccpb::{Event, KeyValue};
    use tokio::sync::mpsc::channel;

    #[tokio::test]
    async fn a_client_has_few_large_responses_unread() {
        let (sender, mut inbox) = channel(UNREAD_MAX);
        let outbox = Outbox::new(sender);
        let offer = |len: usize| {
            let kv = Some(KeyValue { value: vec![0; len].into(), ..KeyValue::default() });
            let events = vec![Event { kv, ..Event::default() }];
            let response = WatchResponse { events, ..WatchResponse::default() };
            outbox.offer(Delivery::Response { response, fragment: false })
        };
        assert_eq!(offer(2 * BYTES_MAX), Offered::Taken, "an empty outbox takes any response");
        assert_eq!(offer(1), Offered::Full);
        let read = async { outbox.unread().remove(&inbox.recv().await.unwrap()) };
        tokio::join!(outbox.room(), read);
        assert_eq!([offer(BYTES_MAX), offer(1)], [Offered::Taken, Offered::Full]);
        drop(inbox);
        assert_eq!(offer(1), Offered::Gone);
    }
}
