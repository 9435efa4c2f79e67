//! One watch on a stream that it shares with others. It may be cancelled on request, and created again on the same
//! stream, with the same ID or another one.
use detcd_proto::etcdserverpb::WatchResponse;
use detcd_runtime_sim::Rng;

/// The watch ID of replies that address every watch on a stream.
const ALL: i64 = -1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The member has not confirmed that the watch exists.
    Creating,
    Watching,
    /// The member has not confirmed the cancellation. Events that it sent before still arrive.
    Cancelling,
}

#[derive(Debug)]
pub(super) struct StreamWatch {
    pub id: i64,
    stage: Stage,
}

/// The meaning of a reply for one watch.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Disposition {
    ForOthers,
    Heard,
    /// The cancellation that the client asked for.
    Cancelled,
    /// No correct member sends this.
    Wrong,
}

impl StreamWatch {
    pub fn new(id: i64) -> StreamWatch {
        StreamWatch { id, stage: Stage::Creating }
    }

    pub fn take(&mut self, reply: &WatchResponse) -> Disposition {
        match (self.stage, reply.watch_id == self.id) {
            // Progress that was reported before the watch existed.
            (Stage::Creating, false) if reply.watch_id == ALL && !reply.canceled => Disposition::ForOthers,
            (_, false) if reply.watch_id != ALL => Disposition::ForOthers,
            (Stage::Creating, true) if !reply.created => Disposition::Wrong,
            (Stage::Creating, true) => {
                self.stage = Stage::Watching;
                Disposition::Heard
            }
            (Stage::Cancelling, true) if reply.canceled && reply.compact_revision == 0 => {
                Disposition::Cancelled
            }
            (Stage::Creating | Stage::Watching | Stage::Cancelling, _) => Disposition::Heard,
        }
    }

    pub fn is_watching(&self) -> bool {
        self.stage == Stage::Watching
    }

    pub fn cancel(&mut self) {
        self.stage = Stage::Cancelling;
    }

    /// The watch is created again after its cancellation. `stride` must exceed every first ID.
    pub fn create_again(&mut self, rng: &mut Rng, stride: i64) {
        if rng.coin() {
            self.id += stride;
        }
        self.stage = Stage::Creating;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_runtime_sim::Concern;

    #[test]
    fn a_cancelled_watch_takes_nothing_until_it_is_created_again() {
        let reply = |watch_id| WatchResponse { watch_id, ..WatchResponse::default() };
        let created = |watch_id| WatchResponse { created: true, ..reply(watch_id) };
        let cancelled = |watch_id| WatchResponse { canceled: true, ..reply(watch_id) };
        let mut watch = StreamWatch::new(2);
        assert_eq!(watch.take(&reply(ALL)), Disposition::ForOthers);
        assert_eq!(watch.take(&reply(2)), Disposition::Wrong);
        assert_eq!(watch.take(&created(1)), Disposition::ForOthers);
        assert_eq!(watch.take(&created(2)), Disposition::Heard);
        assert_eq!(
            (watch.take(&reply(2)), watch.take(&reply(ALL))),
            (Disposition::Heard, Disposition::Heard)
        );
        // The checker handles cancellations without a request.
        assert_eq!(watch.take(&cancelled(2)), Disposition::Heard);
        watch.cancel();
        assert_eq!(watch.take(&reply(2)), Disposition::Heard);
        let compacted = WatchResponse { compact_revision: 9, ..cancelled(2) };
        assert_eq!(watch.take(&compacted), Disposition::Heard);
        assert_eq!(watch.take(&cancelled(2)), Disposition::Cancelled);
        watch.create_again(&mut Rng::new(1, Concern::Workload), 10);
        assert!(watch.id == 2 || watch.id == 12);
        let id = watch.id;
        assert_eq!(watch.take(&reply(id)), Disposition::Wrong);
        assert_eq!(watch.take(&created(id)), Disposition::Heard);
    }
}
