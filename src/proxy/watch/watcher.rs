//! One client's watcher, which takes its part of the events of a shared watch.
use super::outbox::{Delivery, Offered, Outbox};
use detcd_proto::{
    etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse, watch_create_request::FilterType},
    mvccpb::{Event, event::EventType},
};
use tonic::Status;

pub struct Watcher {
    /// Identifies the watcher in this process.
    pub number: u64,
    /// The watch ID on the client's stream.
    pub id: i64,
    pub outbox: Outbox,
    /// The first revision that the watcher still needs.
    pub next: i64,
    no_put: bool,
    no_delete: bool,
    prev_kv: bool,
    fragment: bool,
    progress_notify: bool,
    pub is_progress_asked: bool,
}

impl Watcher {
    pub fn new(number: u64, id: i64, next: i64, request: &WatchCreateRequest, outbox: Outbox) -> Watcher {
        let filters = |filter: FilterType| request.filters.contains(&(filter as i32));
        Watcher {
            number,
            id,
            outbox,
            next,
            no_put: filters(FilterType::Noput),
            no_delete: filters(FilterType::Nodelete),
            prev_kv: request.prev_kv,
            fragment: request.fragment,
            progress_notify: request.progress_notify,
            is_progress_asked: false,
        }
    }

    /// Offers the events from `next` on to the client. `then`: the revision after the last event.
    pub fn offer(&mut self, response: &WatchResponse, then: i64) -> Offered {
        let events: Vec<Event> = response.events.iter().filter_map(|event| self.own(event)).collect();
        let offered = match events.is_empty() {
            true => Offered::Taken,
            false => {
                let response = WatchResponse { events, ..self.header(response) };
                self.outbox.offer(Delivery::Response { response, fragment: self.fragment })
            }
        };
        if offered == Offered::Taken {
            self.next = self.next.max(then);
        }
        offered
    }

    fn own(&self, event: &Event) -> Option<Event> {
        let is_delete = event.r#type == EventType::Delete as i32;
        let is_unwanted = if is_delete { self.no_delete } else { self.no_put };
        if is_unwanted || event.kv.as_ref()?.mod_revision < self.next {
            return None;
        }
        let prev_kv = event.prev_kv.clone().filter(|_| self.prev_kv);
        Some(Event { r#type: event.r#type, kv: event.kv.clone(), prev_kv })
    }

    fn header(&self, response: &WatchResponse) -> WatchResponse {
        WatchResponse { header: response.header, watch_id: self.id, ..WatchResponse::default() }
    }

    /// Tells the client that the cluster has cancelled the watcher.
    pub fn cancel(self, response: &WatchResponse) {
        let response = WatchResponse { events: Vec::new(), watch_id: self.id, ..response.clone() };
        self.outbox.send_soon(Delivery::Response { response, fragment: false });
    }

    /// Ends the client's stream.
    pub fn end(self, why: Status) {
        self.outbox.send_soon(Delivery::End(why));
    }
}

/// The cluster has sent every event up to the header's revision to these watchers of one client. They share a place in
/// its outbox.
pub fn progress(watchers: &mut [Watcher], header: ResponseHeader, is_periodic: bool) {
    let Some(outbox) = watchers.first().map(|watcher| watcher.outbox.clone()) else { return };
    let (mut asked, mut notified) = (Vec::new(), Vec::new());
    // A watcher that starts at a future revision gets no notification.
    for watcher in watchers.iter_mut().filter(|watcher| watcher.next <= header.revision + 1) {
        watcher.next = header.revision + 1;
        if std::mem::take(&mut watcher.is_progress_asked) {
            asked.push(watcher.id);
        }
        if is_periodic && watcher.progress_notify {
            notified.push(watcher.id);
        }
    }
    if !asked.is_empty() {
        outbox.send_soon(Delivery::Progress { ids: asked, header });
    }
    if !notified.is_empty() {
        // Dropped if the outbox is full: the client has events to read, and the next notification tries again.
        outbox.offer(Delivery::Notification { ids: notified, header });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_proto::mvccpb::KeyValue;
    use tokio::sync::mpsc::channel;

    fn events(revisions: &[i64]) -> WatchResponse {
        let pair = |mod_revision| Some(KeyValue { mod_revision, ..KeyValue::default() });
        let event = |&revision: &i64| Event { r#type: 0, kv: pair(revision), prev_kv: pair(1) };
        WatchResponse { events: revisions.iter().map(event).collect(), ..WatchResponse::default() }
    }

    #[test]
    fn a_watcher_gets_each_event_once_from_its_start_on() {
        let (outbox, mut inbox) = channel(1);
        let mut watcher = Watcher::new(0, 7, 5, &WatchCreateRequest::default(), Outbox::new(outbox));
        assert_eq!(watcher.offer(&events(&[3, 4]), 5), Offered::Taken, "nothing for it");
        assert_eq!(watcher.offer(&events(&[4, 5, 5, 6]), 7), Offered::Taken);
        let Ok(Delivery::Response { response, .. }) = inbox.try_recv() else { panic!("no response") };
        let seen: Vec<_> =
            response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision).collect();
        assert_eq!((response.watch_id, &seen[..]), (7, &[5, 5, 6][..]));
        assert!(response.events.iter().all(|event| event.prev_kv.is_none()), "it did not ask for them");
        assert_eq!(watcher.offer(&events(&[6]), 7), Offered::Taken);
        assert!(inbox.try_recv().is_err(), "it has that event");

        assert_eq!(watcher.offer(&events(&[8]), 9), Offered::Taken);
        assert_eq!(watcher.offer(&events(&[9]), 10), Offered::Full);
        inbox.try_recv().ok();
        assert_eq!(watcher.offer(&events(&[9]), 10), Offered::Taken, "the same again");
        drop(inbox);
        assert_eq!(watcher.offer(&events(&[10]), 11), Offered::Gone);
    }

    #[test]
    fn filters_and_previous_pairs_are_the_watchers_own() {
        let (outbox, mut inbox) = channel(4);
        let request = WatchCreateRequest {
            filters: vec![FilterType::Noput as i32],
            prev_kv: true,
            ..WatchCreateRequest::default()
        };
        let mut watcher = Watcher::new(0, 0, 1, &request, Outbox::new(outbox));
        let mut all = events(&[2, 3]);
        all.events[1].r#type = EventType::Delete as i32;
        watcher.offer(&all, 4);
        let Ok(Delivery::Response { response, .. }) = inbox.try_recv() else { panic!("no response") };
        assert_eq!(response.events, all.events[1..]);
    }
}
