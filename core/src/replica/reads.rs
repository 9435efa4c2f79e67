//! The reads that wait for a ReadIndex round, and then for their read index to be applied.
//!
//! One round is in flight at a time, and each retry uses a new context. A response to any of the round's requests
//! confirms it, because all its reads arrived before the first request.
use crate::{Moment, Ticket};
use alloc::{collections::VecDeque, vec::Vec};

/// The operation to complete once its read index is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadWaiter {
    /// A linearizable read, which the driver then serves from the latest view.
    Linearizable(Ticket),
    KeepAlive {
        ticket: Ticket,
        lease: i64,
    },
    TimeToLive {
        ticket: Ticket,
        lease: i64,
        keys: bool,
    },
}

impl ReadWaiter {
    pub fn ticket(&self) -> Ticket {
        match self {
            ReadWaiter::Linearizable(ticket)
            | ReadWaiter::KeepAlive { ticket, .. }
            | ReadWaiter::TimeToLive { ticket, .. } => *ticket,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct PendingRead {
    reader: ReadWaiter,
    arrived_at: Moment,
}

#[derive(Clone, Debug)]
struct ReadIndexRound {
    contexts: Vec<u64>,
    requested_at: Moment,
    readers: VecDeque<PendingRead>,
}

#[derive(Clone, Debug)]
struct ConfirmedRound {
    index: u64,
    readers: VecDeque<PendingRead>,
    /// Whether `take_renewals` has already removed the lease renewals that need not wait for `index`.
    is_scanned_for_renewals: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Reads {
    /// The reads that wait for the next ReadIndex round.
    queued: VecDeque<PendingRead>,
    round: Option<ReadIndexRound>,
    /// The reads that wait for their index to be applied.
    confirmed_rounds: VecDeque<ConfirmedRound>,
    pending_count: usize,
}

impl Reads {
    pub fn len(&self) -> usize {
        self.pending_count
    }

    pub fn enqueue(&mut self, reader: ReadWaiter, now: Moment) {
        self.queued.push_back(PendingRead { reader, arrived_at: now });
        self.pending_count += 1;
    }

    /// Whether reads are queued and no ReadIndex round is in flight.
    pub fn should_start_round(&self) -> bool {
        self.round.is_none() && !self.queued.is_empty()
    }

    pub fn start_round(&mut self, ctx: u64, now: Moment) {
        assert!(self.should_start_round(), "one round at a time");
        let readers = core::mem::take(&mut self.queued);
        self.round = Some(ReadIndexRound { contexts: alloc::vec![ctx], requested_at: now, readers });
    }

    /// When the ReadIndex request in flight was last sent.
    pub fn requested_at(&self) -> Option<Moment> {
        self.round.as_ref().map(|round| round.requested_at)
    }

    pub fn retry(&mut self, ctx: u64, now: Moment) {
        // Not simulated: no round in flight; `retry_read_round` has checked for it.
        if let Some(round) = &mut self.round {
            round.contexts.push(ctx);
            round.requested_at = now;
        }
    }

    /// Assigns the read index `index` to the round in flight. Responses to older rounds are ignored.
    pub fn confirm(&mut self, ctx: u64, index: u64) {
        if let Some(round) = self.round.take_if(|round| round.contexts.contains(&ctx)) {
            self.confirmed_rounds.push_back(ConfirmedRound {
                index,
                readers: round.readers,
                is_scanned_for_renewals: false,
            });
        }
    }

    /// Moves the reads whose read index is at most `applied` to `out`.
    pub fn take_ready(&mut self, applied: u64, out: &mut Vec<ReadWaiter>) {
        if self.confirmed_rounds.is_empty() {
            return;
        }
        let before = out.len();
        // Check every round: after a delayed response, a later round can have a lower read index.
        self.confirmed_rounds.retain_mut(|confirmed| {
            if confirmed.index <= applied {
                out.extend(confirmed.readers.drain(..).map(|waiting| waiting.reader));
            }
            !confirmed.readers.is_empty()
        });
        self.pending_count -= out.len() - before;
    }

    /// The highest read index among the confirmed rounds that [`Reads::take_renewals`] has not scanned yet.
    pub fn highest_unscanned_index(&self) -> Option<u64> {
        self.confirmed_rounds
            .iter()
            .filter(|confirmed| !confirmed.is_scanned_for_renewals)
            .map(|confirmed| confirmed.index)
            .max()
    }

    /// Removes the quorum-confirmed renewals whose lease satisfies `unaffected`. Scans each round only once, because
    /// thousands of turns can pass before its read index is applied.
    pub fn take_renewals(&mut self, unaffected: impl Fn(i64) -> bool) -> Vec<(Ticket, i64)> {
        let mut renewals = Vec::new();
        for confirmed in
            self.confirmed_rounds.iter_mut().filter(|confirmed| !confirmed.is_scanned_for_renewals)
        {
            confirmed.is_scanned_for_renewals = true;
            confirmed.readers.retain(|waiting| match waiting.reader {
                ReadWaiter::KeepAlive { ticket, lease } if unaffected(lease) => {
                    renewals.push((ticket, lease));
                    false
                }
                ReadWaiter::KeepAlive { .. }
                | ReadWaiter::Linearizable(_)
                | ReadWaiter::TimeToLive { .. } => true,
            });
        }
        self.confirmed_rounds.retain(|confirmed| !confirmed.readers.is_empty());
        self.pending_count -= renewals.len();
        renewals
    }

    /// Lets [`Reads::take_renewals`] look at every confirmed round again.
    pub fn reset_renewal_scan(&mut self) {
        self.confirmed_rounds.iter_mut().for_each(|confirmed| confirmed.is_scanned_for_renewals = false);
    }

    /// Moves the reads of the ReadIndex round in flight to `out` after a leader change. Any leader can confirm a
    /// linearizable read, so those may stay.
    pub fn abandon_round(&mut self, keeps_linearizable: bool, out: &mut Vec<ReadWaiter>) {
        let Some(round) = &mut self.round else { return };
        round.readers.retain(|waiting| {
            let stays = keeps_linearizable && matches!(waiting.reader, ReadWaiter::Linearizable(_));
            out.extend((!stays).then_some(waiting.reader));
            self.pending_count -= usize::from(!stays);
            stays
        });
        self.round.take_if(|round| round.readers.is_empty());
    }

    /// For `SeededBug::ReadVsLeaderChange`: wrongly adds newly arrived reads to the round in flight.
    pub fn merge_queued_into_round(&mut self) {
        // Not simulated: this function; only the seeded bug calls it.
        if let Some(round) = &mut self.round {
            round.readers.append(&mut self.queued);
        }
    }

    /// The arrival time of the oldest pending read.
    pub fn oldest_arrival(&self) -> Option<Moment> {
        if self.pending_count == 0 {
            return None;
        }
        let confirmed = self.confirmed_rounds.iter().filter_map(|confirmed| confirmed.readers.front());
        let round = self.round.as_ref().and_then(|round| round.readers.front());
        confirmed.chain(round).chain(self.queued.front()).map(|waiting| waiting.arrived_at).min()
    }

    /// Moves the reads that arrived at or before `cutoff` to `out`.
    pub fn take_expired(&mut self, cutoff: Moment, out: &mut Vec<ReadWaiter>) {
        if self.oldest_arrival().is_none_or(|oldest_arrival| oldest_arrival > cutoff) {
            return;
        }
        let before = out.len();
        let mut drain_expired = |readers: &mut VecDeque<PendingRead>| {
            let late = readers.iter().take_while(|waiting| waiting.arrived_at <= cutoff).count();
            out.extend(readers.drain(..late).map(|waiting| waiting.reader));
        };
        for confirmed in &mut self.confirmed_rounds {
            drain_expired(&mut confirmed.readers);
        }
        self.confirmed_rounds.retain(|confirmed| !confirmed.readers.is_empty());
        if let Some(round) = &mut self.round {
            drain_expired(&mut round.readers);
        }
        self.round.take_if(|round| round.readers.is_empty());
        drain_expired(&mut self.queued);
        self.pending_count -= out.len() - before;
    }
}

crate::saved::saved!(enum ReadWaiter {
    0 Linearizable { 0: ticket }
    1 KeepAlive { ticket: ticket, lease: lease }
    2 TimeToLive { ticket: ticket, lease: lease, keys: keys }
});
crate::saved::saved!(struct PendingRead { reader, arrived_at });
crate::saved::saved!(struct ReadIndexRound { contexts, requested_at, readers });
crate::saved::saved!(struct ConfirmedRound { index, readers } since 5 { is_scanned_for_renewals });
crate::saved::saved!(struct Reads { queued, round, confirmed_rounds, pending_count });

#[cfg(test)]
mod tests {
    use super::*;

    fn linearizable_read(number: u64) -> ReadWaiter {
        ReadWaiter::Linearizable(Ticket(number))
    }

    fn take_ready(reads: &mut Reads, applied: u64) -> Vec<ReadWaiter> {
        let mut out = Vec::new();
        reads.take_ready(applied, &mut out);
        out
    }

    #[test]
    fn a_round_confirms_only_the_reads_that_arrived_before_it() {
        let mut reads = Reads::default();
        reads.enqueue(linearizable_read(1), Moment(0));
        reads.enqueue(linearizable_read(2), Moment(1));
        reads.start_round(100, Moment(2));
        reads.enqueue(linearizable_read(3), Moment(3));
        assert!(!reads.should_start_round(), "one round at a time");
        reads.confirm(100, 7);
        assert!(take_ready(&mut reads, 6).is_empty(), "the state is not new enough");
        assert_eq!(take_ready(&mut reads, 7), [linearizable_read(1), linearizable_read(2)]);
        assert!(reads.should_start_round() && reads.len() == 1);
    }

    #[test]
    fn a_round_accepts_any_of_its_contexts_but_no_stale_context() {
        let mut reads = Reads::default();
        reads.enqueue(linearizable_read(1), Moment(0));
        reads.start_round(100, Moment(0));
        reads.retry(101, Moment(5));
        assert_eq!(reads.requested_at(), Some(Moment(5)));
        reads.confirm(100, 3);
        reads.enqueue(linearizable_read(2), Moment(6));
        reads.start_round(102, Moment(6));
        reads.confirm(101, 3);
        assert_eq!(
            take_ready(&mut reads, 9),
            [linearizable_read(1)],
            "the second came after the first round was asked"
        );
        reads.confirm(102, 4);
        assert_eq!(take_ready(&mut reads, 9), [linearizable_read(2)]);
        assert_eq!(reads.len(), 0);
    }

    #[test]
    fn a_read_times_out_wherever_it_waits() {
        let mut reads = Reads::default();
        for (number, at) in [(1, 0), (2, 10)] {
            reads.enqueue(linearizable_read(number), Moment(at));
        }
        reads.start_round(100, Moment(10));
        reads.confirm(100, 50);
        reads.enqueue(linearizable_read(3), Moment(5));
        reads.start_round(101, Moment(11));
        reads.enqueue(linearizable_read(4), Moment(5));
        assert_eq!(reads.oldest_arrival(), Some(Moment(0)));
        let mut late = Vec::new();
        reads.take_expired(Moment(5), &mut late);
        assert_eq!(late, [linearizable_read(1), linearizable_read(3), linearizable_read(4)]);
        assert_eq!((reads.len(), reads.requested_at(), reads.oldest_arrival()), (1, None, Some(Moment(10))));
        assert_eq!(take_ready(&mut reads, 50), [linearizable_read(2)]);
    }

    #[test]
    fn an_abandoned_round_returns_its_reads() {
        let mut reads = Reads::default();
        reads.enqueue(linearizable_read(1), Moment(0));
        reads.start_round(100, Moment(0));
        reads.enqueue(linearizable_read(2), Moment(1));
        let mut out = Vec::new();
        reads.abandon_round(false, &mut out);
        reads.confirm(100, 1);
        assert_eq!((out, reads.len()), (alloc::vec![linearizable_read(1)], 1));
        assert!(take_ready(&mut reads, 9).is_empty());
    }
}
