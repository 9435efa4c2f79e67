//! The watchers of one range. Those at the same revision share a watch of the cluster: a group. Watchers that
//! need earlier events, or whose client reads too slowly, have a group of their own until they have caught up
//! with another one.
use super::{
    outbox::{Offered, Outbox},
    watcher::{self, Watcher},
};
use detcd_proto::{
    etcdserverpb::{
        ResponseHeader, WatchProgressRequest, WatchRequest, WatchResponse, watch_request::RequestUnion,
    },
    mvccpb::Event,
};
use detcd_runtime_tokio::api::metrics::ProxyMetrics;
use std::{collections::VecDeque, sync::Arc};
use tokio::{sync::mpsc::UnboundedSender, task::AbortHandle};
use tonic::Status;

pub struct Group {
    number: u64,
    watchers: Vec<Watcher>,
    /// The revision of the first event that its watch has not delivered.
    next: i64,
    /// The cluster's revision when its watch was opened. Until `next` has passed it, the watch can be busy with old events.
    present: i64,
    /// Whether the group's only client has too many unread responses, and holds up the watch.
    is_waiting: bool,
    requests: Option<UnboundedSender<WatchRequest>>,
    task: Option<AbortHandle>,
}

pub struct Groups {
    metrics: Arc<ProxyMetrics>,
    groups: VecDeque<Group>,
    /// Groups made here whose watch is to be started.
    new: Vec<u64>,
    last_number: u64,
}

/// The result of a delivery to a group.
pub enum Delivered {
    Done,
    /// Offer the same again when this outbox has room.
    Wait(Outbox),
    /// The group was removed: its watchers have left or joined another one.
    Over,
}

impl Groups {
    pub fn new(metrics: Arc<ProxyMetrics>) -> Groups {
        Groups { metrics, groups: VecDeque::new(), new: Vec::new(), last_number: 0 }
    }

    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// The groups whose watch must be started.
    pub fn take_new(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.new)
    }

    pub fn is_started(&mut self, number: u64, task: AbortHandle) {
        match self.find(number) {
            Some(group) => group.task = Some(task),
            None => task.abort(),
        }
    }

    fn position(&self, number: u64) -> Option<usize> {
        self.groups.iter().position(|group| group.number == number)
    }

    fn find(&mut self, number: u64) -> Option<&mut Group> {
        self.groups.iter_mut().find(|group| group.number == number)
    }

    /// Adds a watcher to the group that is furthest ahead without having passed its start.
    pub fn join(&mut self, watcher: Watcher) {
        let fits = |group: &&mut Group| group.next == watcher.next || group.can_serve(watcher.next);
        let groups = self.groups.iter_mut().filter(|group| !group.is_waiting);
        match groups.filter(fits).max_by_key(|group| group.next) {
            Some(group) => {
                group.watchers.push(watcher);
                self.metrics.watchers_coalescing.inc();
            }
            None => self.add_group(watcher),
        }
    }

    fn add_group(&mut self, watcher: Watcher) {
        self.last_number += 1;
        let number = self.last_number;
        self.groups.push_back(Group {
            number,
            next: watcher.next,
            watchers: vec![watcher],
            present: i64::MAX,
            is_waiting: false,
            requests: None,
            task: None,
        });
        self.new.push(number);
    }

    pub fn leave(&mut self, watcher: u64) {
        for at in 0..self.groups.len() {
            let group = &mut self.groups[at];
            let before = group.watchers.len();
            group.watchers.retain(|member| member.number != watcher);
            if group.watchers.len() < before {
                if let Some(task) = self.lost(at, 1) {
                    task.abort();
                }
                return;
            }
        }
    }

    /// Counts watchers that have left a group. Removes it if it is empty, and returns the task of its watch, which ends by
    /// itself at the next response.
    fn lost(&mut self, at: usize, count: usize) -> Option<AbortHandle> {
        let is_empty = self.groups[at].watchers.is_empty();
        // The metric counts only the watchers beyond the first of each group.
        let counted = count.saturating_sub(usize::from(is_empty));
        self.metrics.watchers_coalescing.sub(i64::try_from(counted).unwrap_or(i64::MAX));
        if is_empty { self.groups.remove(at)?.task } else { None }
    }

    /// Asks for a progress notification to this watcher.
    pub fn ask_progress(&mut self, watcher: u64) {
        for group in &mut self.groups {
            if let Some(member) = group.watchers.iter_mut().find(|member| member.number == watcher) {
                member.is_progress_asked = true;
                group.request_progress();
            }
        }
    }

    /// The first revision that a group's watch has yet to deliver. `None` if the group was removed.
    pub fn next(&mut self, number: u64) -> Option<i64> {
        self.find(number).map(|group| group.next)
    }

    /// Notes that a group's watch was opened when the cluster was at this revision.
    pub fn opened(
        &mut self,
        number: u64,
        requests: &UnboundedSender<WatchRequest>,
        revision: i64,
    ) -> Delivered {
        let Some(group) = self.find(number) else { return Delivered::Over };
        group.requests = Some(requests.clone());
        group.present = revision;
        if group.watchers.iter().any(|watcher| watcher.is_progress_asked) {
            group.request_progress();
        }
        self.merge(number)
    }

    /// Asks the cluster whether a group's watch has reached the present. Returns false if that is known.
    pub fn find_present(&mut self, number: u64) -> bool {
        let Some(group) = self.find(number).filter(|group| group.is_behind()) else { return false };
        group.request_progress();
        true
    }

    /// Hands events to the watchers of a group.
    pub fn deliver(&mut self, number: u64, response: &WatchResponse) -> Delivered {
        let Some(at) = self.position(number) else {
            return Delivered::Over;
        };
        let revision = |event: Option<&Event>| Some(event?.kv.as_ref()?.mod_revision);
        let group = &mut self.groups[at];
        let first = revision(response.events.first()).unwrap_or(group.next);
        let then = revision(response.events.last()).map_or(group.next, |last| last + 1);
        let all = group.watchers.len();
        let (mut served, mut slow) = (Vec::with_capacity(all), Vec::new());
        for mut watcher in group.watchers.drain(..) {
            match watcher.offer(response, then) {
                Offered::Taken => served.push(watcher),
                Offered::Full => {
                    // Those that started at different revisions can share a watch now.
                    watcher.next = watcher.next.max(first);
                    slow.push(watcher);
                }
                Offered::Gone => {}
            }
        }
        if let Some(outbox) = slow.first().map(|watcher| watcher.outbox.clone())
            && served.iter().all(|watcher| watcher.outbox.is_same(&outbox))
        {
            // Only this client waits, and it gets no event twice.
            let (own, others): (Vec<_>, Vec<_>) =
                slow.into_iter().partition(|watcher| watcher.outbox.is_same(&outbox));
            group.is_waiting = true;
            group.watchers = served;
            group.watchers.extend(own);
            let gone = all - group.watchers.len();
            self.lost(at, gone);
            others.into_iter().for_each(|watcher| self.join(watcher));
            return Delivered::Wait(outbox);
        }
        (group.next, group.is_waiting) = (then, false);
        self.metrics.events_coalescing.inc_by(served.len().saturating_sub(1) as u64);
        group.watchers = served;
        let gone = all - group.watchers.len();
        self.lost(at, gone);
        slow.into_iter().for_each(|watcher| self.join(watcher));
        self.merge(number)
    }

    /// Handles a progress notification of a group's watch. `is_periodic`: the cluster sent it without a request.
    pub fn progress(&mut self, number: u64, header: ResponseHeader, is_periodic: bool) -> Delivered {
        let Some(group) = self.find(number) else { return Delivered::Over };
        group.next = group.next.max(header.revision + 1);
        group.watchers.sort_by_key(|watcher| watcher.outbox.address());
        for of_client in group.watchers.chunk_by_mut(|a, b| a.outbox.is_same(&b.outbox)) {
            watcher::progress(of_client, header, is_periodic);
        }
        self.merge(number)
    }

    /// Moves the watchers of a group to another one, if both have reached the present.
    fn merge(&mut self, number: u64) -> Delivered {
        let Some(at) = self.position(number) else {
            return Delivered::Over;
        };
        let group = &self.groups[at];
        let next = group.next;
        let fits = |other: &Group| other.number != number && !other.is_waiting && other.can_serve(next);
        let Some(other) = self.groups.iter().position(fits).filter(|_| !group.is_behind()) else {
            return Delivered::Done;
        };
        let watchers = std::mem::take(&mut self.groups[at].watchers);
        self.groups[other].watchers.extend(watchers);
        self.groups.remove(at);
        self.metrics.watchers_coalescing.inc();
        Delivered::Over
    }

    /// Everything before `revision` was compacted: cancels the watchers of a group that still need it.
    pub fn compacted(&mut self, number: u64, response: &WatchResponse) {
        let Some(at) = self.position(number) else { return };
        let group = &mut self.groups[at];
        let revision = response.compact_revision;
        group.next = group.next.max(revision);
        let (lost, kept): (Vec<_>, _) = group.watchers.drain(..).partition(|watcher| watcher.next < revision);
        group.watchers = kept;
        let count = lost.len();
        lost.into_iter().for_each(|watcher| watcher.cancel(response));
        self.lost(at, count);
    }

    /// Ends the streams of a group's clients.
    pub fn failed(&mut self, number: u64, why: &Status) {
        let Some(at) = self.position(number) else { return };
        let watchers = std::mem::take(&mut self.groups[at].watchers);
        let count = watchers.len();
        watchers.into_iter().for_each(|watcher| watcher.end(Status::new(why.code(), why.message())));
        self.lost(at, count);
    }
}

impl Group {
    fn is_behind(&self) -> bool {
        self.next <= self.present
    }

    /// Whether a watcher that needs the events from `next` on gets them here without waiting for older ones.
    fn can_serve(&self, next: i64) -> bool {
        !self.is_behind() && self.next <= next
    }

    fn request_progress(&self) {
        if let Some(requests) = &self.requests {
            let request = RequestUnion::ProgressRequest(WatchProgressRequest {});
            // If the stream is broken, `opened` repeats the request on the next one.
            requests.send(WatchRequest { request_union: Some(request) }).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::watch::outbox::Delivery;
    use detcd_proto::{etcdserverpb::WatchCreateRequest, mvccpb::KeyValue};
    use detcd_runtime_tokio::api::grpc::front::GrpcFrontend;
    use tokio::sync::mpsc::{Receiver, channel, unbounded_channel};

    struct Clients {
        groups: Groups,
        inboxes: Vec<Receiver<Delivery>>,
    }

    impl Clients {
        fn new() -> Clients {
            let metrics = ProxyMetrics::new(GrpcFrontend::new(0).call_metrics()).unwrap();
            Clients { groups: Groups::new(Arc::new(metrics)), inboxes: Vec::new() }
        }

        /// Adds a watcher that takes two responses unread. Returns the number of its group if that is new.
        fn join(&mut self, next: i64) -> Option<u64> {
            let (outbox, inbox) = channel(2);
            let (number, request) = (self.inboxes.len() as u64, WatchCreateRequest::default());
            self.inboxes.push(inbox);
            self.groups.join(Watcher::new(number, 0, next, &request, Outbox::new(outbox)));
            self.groups.take_new().pop()
        }

        fn opened(&mut self, group: u64, revision: i64) -> Delivered {
            self.groups.opened(group, &unbounded_channel().0, revision)
        }

        fn deliver(&mut self, group: u64, revision: i64) -> Delivered {
            let kv = Some(KeyValue { mod_revision: revision, ..KeyValue::default() });
            let events = vec![Event { kv, ..Event::default() }];
            self.groups.deliver(group, &WatchResponse { events, ..WatchResponse::default() })
        }

        /// The revisions that a client reads now.
        fn read(&mut self, client: usize) -> Vec<i64> {
            let mut seen = Vec::new();
            while let Ok(Delivery::Response { response, .. }) = self.inboxes[client].try_recv() {
                seen.extend(response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision));
            }
            seen
        }

        fn shared(&self) -> i64 {
            self.groups.metrics.watchers_coalescing.get()
        }
    }

    #[test]
    fn a_watcher_with_old_events_to_read_joins_the_others_when_it_has_them() {
        let mut clients = Clients::new();
        let now = clients.join(10).unwrap();
        assert_eq!(clients.join(10), None, "the same place");
        assert!(matches!(clients.opened(now, 9), Delivered::Done));
        assert_eq!(clients.join(12), None, "the group is up to date");
        let old = clients.join(3).unwrap();
        assert!(matches!(clients.opened(old, 11), Delivered::Done));
        assert!(matches!(clients.deliver(old, 5), Delivered::Done));
        assert_eq!((clients.groups.groups.len(), clients.shared()), (2, 2));
        assert!(matches!(clients.deliver(now, 11), Delivered::Done));
        assert!(matches!(clients.deliver(old, 11), Delivered::Over), "it has reached the present");
        assert_eq!(clients.read(3), [5, 11]);
        assert!(matches!(clients.deliver(now, 13), Delivered::Done));
        let seen: Vec<_> = (0..4).map(|client| clients.read(client)).collect();
        assert_eq!(seen, [vec![11, 13], vec![11, 13], vec![13], vec![13]]);
        assert_eq!((clients.groups.groups.len(), clients.shared()), (1, 3));
    }

    #[test]
    fn a_slow_client_does_not_hold_up_the_others() {
        let mut clients = Clients::new();
        let first = clients.join(1).unwrap();
        clients.join(1);
        clients.opened(first, 0);
        for revision in 1..4 {
            assert!(matches!(clients.deliver(first, revision), Delivered::Done));
            clients.read(0);
        }
        let slow = clients.groups.take_new().pop().expect("a watch of its own");
        assert_eq!((clients.groups.next(slow), clients.shared()), (Some(3), 0));
        clients.opened(slow, 3);
        assert!(matches!(clients.deliver(slow, 3), Delivered::Wait(_)));
        assert_eq!(clients.read(1), [1, 2]);
        assert!(matches!(clients.deliver(slow, 3), Delivered::Over), "it has caught up");
        clients.deliver(first, 4);
        assert_eq!((clients.read(0), clients.read(1)), (vec![4], vec![3, 4]));
        assert_eq!(clients.shared(), 1);
        clients.groups.leave(0);
        clients.groups.leave(1);
        assert!(clients.groups.is_empty() && clients.shared() == 0);
    }

    #[test]
    fn all_watchers_of_a_slow_client_wait_together() {
        let mut clients = Clients::new();
        let (outbox, inbox) = channel(2);
        let outbox = Outbox::new(outbox);
        clients.inboxes.push(inbox);
        for number in 10..15 {
            let request = WatchCreateRequest::default();
            clients.groups.join(Watcher::new(number, 0, 1, &request, outbox.clone()));
        }
        let group = clients.groups.take_new().pop().unwrap();
        clients.opened(group, 0);
        for _ in 0..2 {
            assert!(matches!(clients.deliver(group, 1), Delivered::Wait(_)));
            assert_eq!(clients.read(0), [1, 1]);
        }
        assert!(matches!(clients.deliver(group, 1), Delivered::Done));
        assert_eq!(clients.read(0), [1], "each watcher has the event once");
        assert_eq!((clients.groups.take_new().len(), clients.shared()), (0, 4));

        assert_eq!(clients.join(2), None, "another client");
        assert!(matches!(clients.deliver(group, 2), Delivered::Done));
        assert_eq!((clients.read(1), clients.groups.take_new().len()), (vec![2], 1));
    }

    #[test]
    fn any_number_of_watchers_of_a_client_report_progress() {
        let mut clients = Clients::new();
        let (outbox, mut inbox) = channel(2);
        let outbox = Outbox::new(outbox);
        let request = WatchCreateRequest { progress_notify: true, ..WatchCreateRequest::default() };
        for id in 0..300 {
            clients.groups.join(Watcher::new(id, id as i64, 1, &request, outbox.clone()));
            clients.groups.ask_progress(id);
        }
        let group = clients.groups.take_new().pop().unwrap();
        clients.opened(group, 0);
        clients.groups.progress(group, ResponseHeader { revision: 1, ..ResponseHeader::default() }, true);
        let all: Vec<i64> = (0..300).collect();
        assert!(matches!(inbox.try_recv(), Ok(Delivery::Progress { ids, .. }) if ids == all));
        assert!(matches!(inbox.try_recv(), Ok(Delivery::Notification { ids, .. }) if ids == all));
    }

    #[tokio::test]
    async fn a_compaction_cancels_only_watchers_that_need_older_events() {
        let mut clients = Clients::new();
        let group = clients.join(5).unwrap();
        clients.opened(group, 4);
        clients.join(9);
        clients.groups.compacted(group, &WatchResponse { compact_revision: 8, ..WatchResponse::default() });
        assert_eq!((clients.groups.next(group), clients.shared()), (Some(8), 0));
        let Some(Delivery::Response { response, .. }) = clients.inboxes[0].recv().await else { panic!() };
        assert_eq!(response.compact_revision, 8);
        assert!(clients.inboxes[1].try_recv().is_err());
    }
}
