//! The reads that wait for a ReadIndex round, and then for their read index to be applied.
//!
//! One round is in flight at a time, and each retry uses a new context. A response to any of the round's requests
//! confirms it, because all its reads arrived before the first request.
use crate::{Moment, Ticket};
use alloc::{collections::VecDeque, vec::Vec};

/// The operation to complete once its read index is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// A linearizable read, which the driver then serves from the latest view.
    Point(Ticket),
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

impl Reader {
    pub fn ticket(&self) -> Ticket {
        match self {
            Reader::Point(ticket) | Reader::KeepAlive { ticket, .. } | Reader::TimeToLive { ticket, .. } => {
                *ticket
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Waiting {
    reader: Reader,
    since: Moment,
}

#[derive(Clone, Debug)]
struct Round {
    contexts: Vec<u64>,
    asked: Moment,
    readers: VecDeque<Waiting>,
}

#[derive(Clone, Debug)]
struct Confirmed {
    index: u64,
    readers: VecDeque<Waiting>,
    /// Whether `take_renewals` has already removed the lease renewals that need not wait for `index`.
    is_screened: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Reads {
    /// The reads that wait for the next ReadIndex round.
    arrived: VecDeque<Waiting>,
    round: Option<Round>,
    /// The reads that wait for their index to be applied; ascending by index.
    confirmed: VecDeque<Confirmed>,
    waiting: usize,
}

impl Reads {
    pub fn len(&self) -> usize {
        self.waiting
    }

    pub fn arrive(&mut self, reader: Reader, now: Moment) {
        self.arrived.push_back(Waiting { reader, since: now });
        self.waiting += 1;
    }

    /// Whether reads are queued and no ReadIndex round is in flight.
    pub fn wants_round(&self) -> bool {
        self.round.is_none() && !self.arrived.is_empty()
    }

    pub fn begin(&mut self, ctx: u64, now: Moment) {
        debug_assert!(self.wants_round(), "one round at a time");
        let readers = core::mem::take(&mut self.arrived);
        self.round = Some(Round { contexts: alloc::vec![ctx], asked: now, readers });
    }

    /// When the ReadIndex request in flight was last sent.
    pub fn asked(&self) -> Option<Moment> {
        self.round.as_ref().map(|round| round.asked)
    }

    pub fn retry(&mut self, ctx: u64, now: Moment) {
        if let Some(round) = &mut self.round {
            round.contexts.push(ctx);
            round.asked = now;
        }
    }

    /// Assigns the read index `index` to the round in flight. Responses to older rounds are ignored.
    pub fn confirm(&mut self, ctx: u64, index: u64) {
        if let Some(round) = self.round.take_if(|round| round.contexts.contains(&ctx)) {
            self.confirmed.push_back(Confirmed { index, readers: round.readers, is_screened: false });
        }
    }

    /// Moves the reads whose read index is at most `applied` to `out`.
    pub fn ready(&mut self, applied: u64, out: &mut Vec<Reader>) {
        if self.confirmed.is_empty() {
            return;
        }
        let before = out.len();
        // Check every round: after a delayed response, a later round can have a lower read index.
        self.confirmed.retain_mut(|confirmed| {
            if confirmed.index <= applied {
                out.extend(confirmed.readers.drain(..).map(|waiting| waiting.reader));
            }
            !confirmed.readers.is_empty()
        });
        self.waiting -= out.len() - before;
    }

    /// The highest read index among the confirmed rounds that [`Reads::take_renewals`] has not scanned yet.
    pub fn unscreened_index(&self) -> Option<u64> {
        self.confirmed
            .iter()
            .filter(|confirmed| !confirmed.is_screened)
            .map(|confirmed| confirmed.index)
            .max()
    }

    /// Removes the quorum-confirmed renewals whose lease satisfies `unaffected`. Scans each round only once, because
    /// thousands of turns can pass before its read index is applied.
    pub fn take_renewals(&mut self, unaffected: impl Fn(i64) -> bool) -> Vec<(Ticket, i64)> {
        let mut renewals = Vec::new();
        for confirmed in self.confirmed.iter_mut().filter(|confirmed| !confirmed.is_screened) {
            confirmed.is_screened = true;
            confirmed.readers.retain(|waiting| match waiting.reader {
                Reader::KeepAlive { ticket, lease } if unaffected(lease) => {
                    renewals.push((ticket, lease));
                    false
                }
                Reader::KeepAlive { .. } | Reader::Point(_) | Reader::TimeToLive { .. } => true,
            });
        }
        self.confirmed.retain(|confirmed| !confirmed.readers.is_empty());
        self.waiting -= renewals.len();
        renewals
    }

    /// Lets [`Reads::take_renewals`] look at every confirmed round again.
    pub fn screen_again(&mut self) {
        self.confirmed.iter_mut().for_each(|confirmed| confirmed.is_screened = false);
    }

    /// Cancels the ReadIndex round in flight after a leader change, and moves its reads to `out`.
    pub fn abandon(&mut self, out: &mut Vec<Reader>) {
        if let Some(round) = self.round.take() {
            self.waiting -= round.readers.len();
            out.extend(round.readers.into_iter().map(|waiting| waiting.reader));
        }
    }

    /// For `SeededBug::ReadVsLeaderChange`: wrongly adds newly arrived reads to the round in flight.
    pub fn join(&mut self) {
        if let Some(round) = &mut self.round {
            round.readers.append(&mut self.arrived);
        }
    }

    /// The arrival time of the oldest pending read.
    pub fn oldest(&self) -> Option<Moment> {
        if self.waiting == 0 {
            return None;
        }
        let confirmed = self.confirmed.iter().filter_map(|confirmed| confirmed.readers.front());
        let round = self.round.as_ref().and_then(|round| round.readers.front());
        confirmed.chain(round).chain(self.arrived.front()).map(|waiting| waiting.since).min()
    }

    /// Moves the reads that arrived at or before `cutoff` to `out`.
    pub fn expired(&mut self, limit: Moment, out: &mut Vec<Reader>) {
        if self.oldest().is_none_or(|oldest| oldest > limit) {
            return;
        }
        let before = out.len();
        let mut from = |readers: &mut VecDeque<Waiting>| {
            let late = readers.iter().take_while(|waiting| waiting.since <= limit).count();
            out.extend(readers.drain(..late).map(|waiting| waiting.reader));
        };
        for confirmed in &mut self.confirmed {
            from(&mut confirmed.readers);
        }
        self.confirmed.retain(|confirmed| !confirmed.readers.is_empty());
        if let Some(round) = &mut self.round {
            from(&mut round.readers);
        }
        self.round.take_if(|round| round.readers.is_empty());
        from(&mut self.arrived);
        self.waiting -= out.len() - before;
    }
}

crate::saved::saved!(enum Reader {
    0 Point { 0: ticket }
    1 KeepAlive { ticket: ticket, lease: lease }
    2 TimeToLive { ticket: ticket, lease: lease, keys: keys }
});
crate::saved::saved!(struct Waiting { reader, since });
crate::saved::saved!(struct Round { contexts, asked, readers });
crate::saved::saved!(struct Confirmed { index, readers } since 5 { is_screened });
crate::saved::saved!(struct Reads { arrived, round, confirmed, waiting });

#[cfg(test)]
mod tests {
    use super::*;

    fn point(number: u64) -> Reader {
        Reader::Point(Ticket(number))
    }

    fn ready(reads: &mut Reads, applied: u64) -> Vec<Reader> {
        let mut out = Vec::new();
        reads.ready(applied, &mut out);
        out
    }

    #[test]
    fn a_round_answers_the_reads_that_arrived_before_it() {
        let mut reads = Reads::default();
        reads.arrive(point(1), Moment(0));
        reads.arrive(point(2), Moment(1));
        reads.begin(100, Moment(2));
        reads.arrive(point(3), Moment(3));
        assert!(!reads.wants_round(), "one round at a time");
        reads.confirm(100, 7);
        assert!(ready(&mut reads, 6).is_empty(), "the state is not new enough");
        assert_eq!(ready(&mut reads, 7), [point(1), point(2)]);
        assert!(reads.wants_round() && reads.len() == 1);
    }

    #[test]
    fn any_request_of_the_round_confirms_it_and_no_older_one() {
        let mut reads = Reads::default();
        reads.arrive(point(1), Moment(0));
        reads.begin(100, Moment(0));
        reads.retry(101, Moment(5));
        assert_eq!(reads.asked(), Some(Moment(5)));
        reads.confirm(100, 3);
        reads.arrive(point(2), Moment(6));
        reads.begin(102, Moment(6));
        reads.confirm(101, 3);
        assert_eq!(ready(&mut reads, 9), [point(1)], "the second came after the first round was asked");
        reads.confirm(102, 4);
        assert_eq!(ready(&mut reads, 9), [point(2)]);
        assert_eq!(reads.len(), 0);
    }

    #[test]
    fn a_read_times_out_wherever_it_waits() {
        let mut reads = Reads::default();
        for (number, at) in [(1, 0), (2, 10)] {
            reads.arrive(point(number), Moment(at));
        }
        reads.begin(100, Moment(10));
        reads.confirm(100, 50);
        reads.arrive(point(3), Moment(5));
        reads.begin(101, Moment(11));
        reads.arrive(point(4), Moment(5));
        assert_eq!(reads.oldest(), Some(Moment(0)));
        let mut late = Vec::new();
        reads.expired(Moment(5), &mut late);
        assert_eq!(late, [point(1), point(3), point(4)]);
        assert_eq!((reads.len(), reads.asked(), reads.oldest()), (1, None, Some(Moment(10))));
        assert_eq!(ready(&mut reads, 50), [point(2)]);
    }

    #[test]
    fn an_abandoned_round_returns_its_reads() {
        let mut reads = Reads::default();
        reads.arrive(point(1), Moment(0));
        reads.begin(100, Moment(0));
        reads.arrive(point(2), Moment(1));
        let mut out = Vec::new();
        reads.abandon(&mut out);
        reads.confirm(100, 1);
        assert_eq!((out, reads.len()), (alloc::vec![point(1)], 1));
        assert!(ready(&mut reads, 9).is_empty());
    }
}
