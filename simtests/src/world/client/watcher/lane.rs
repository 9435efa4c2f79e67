//! One watch on a stream that it shares with others. It may be cancelled on request, and created again on the same
//! stream, with the same ID or another one.
use detcd_proto::etcdserverpb::WatchResponse;
use detcd_runtime_sim::Rng;

/// The ID in replies for every watch of a stream.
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
pub(super) struct Lane {
    pub id: i64,
    stage: Stage,
}

/// How a watch takes a reply.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Taken {
    ForOthers,
    Heard,
    /// The cancellation that the client asked for.
    Cancelled,
    /// No correct member sends this.
    Wrong,
}

impl Lane {
    pub fn new(id: i64) -> Lane {
        Lane { id, stage: Stage::Creating }
    }

    pub fn take(&mut self, reply: &WatchResponse) -> Taken {
        match (self.stage, reply.watch_id == self.id) {
            // Progress that was reported before the watch existed.
            (Stage::Creating, false) if reply.watch_id == ALL && !reply.canceled => Taken::ForOthers,
            (_, false) if reply.watch_id != ALL => Taken::ForOthers,
            (Stage::Creating, true) if !reply.created => Taken::Wrong,
            (Stage::Creating, true) => {
                self.stage = Stage::Watching;
                Taken::Heard
            }
            (Stage::Cancelling, true) if reply.canceled && reply.compact_revision == 0 => Taken::Cancelled,
            (Stage::Creating | Stage::Watching | Stage::Cancelling, _) => Taken::Heard,
        }
    }

    pub fn is_watching(&self) -> bool {
        self.stage == Stage::Watching
    }

    pub fn cancel(&mut self) {
        self.stage = Stage::Cancelling;
    }

    /// The watch is created again after its cancellation. `stride`: more than any ID at the beginning.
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
        let mut lane = Lane::new(2);
        assert_eq!(lane.take(&reply(ALL)), Taken::ForOthers);
        assert_eq!(lane.take(&reply(2)), Taken::Wrong);
        assert_eq!(lane.take(&created(1)), Taken::ForOthers);
        assert_eq!(lane.take(&created(2)), Taken::Heard);
        assert_eq!((lane.take(&reply(2)), lane.take(&reply(ALL))), (Taken::Heard, Taken::Heard));
        // The checker handles cancellations without a request.
        assert_eq!(lane.take(&cancelled(2)), Taken::Heard);
        lane.cancel();
        assert_eq!(lane.take(&reply(2)), Taken::Heard);
        let compacted = WatchResponse { compact_revision: 9, ..cancelled(2) };
        assert_eq!(lane.take(&compacted), Taken::Heard);
        assert_eq!(lane.take(&cancelled(2)), Taken::Cancelled);
        lane.create_again(&mut Rng::new(1, Concern::Workload), 10);
        assert!(lane.id == 2 || lane.id == 12);
        let id = lane.id;
        assert_eq!(lane.take(&reply(id)), Taken::Wrong);
        assert_eq!(lane.take(&created(id)), Taken::Heard);
    }
}
