//! The oracle for reads, writes and renewals: admission, prompt proposal, and etcd's error at the request timeout.
use super::machine::{Machine, Oracle, Turn};
use detcd_core::{
    ClientError, Effect, Effects, Input, Moment, Note, Reply, Span, Ticket, saved::collection_sizes,
};
use detcd_testkit::property::{Checked, same};
use std::{collections::BTreeMap, iter};

/// Covers a heartbeat and the retry of a ReadIndex request or a revocation.
const CALM_LATENCY: Span = Span::millis(1500);
/// The workload's values are far below this size, or large enough to wait for room in a WAL write.
const LARGE_BYTES: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Put {
        bytes: u64,
    },
    Compaction,
    Write,
    /// `is_unconfirmed`: the read began a ReadIndex round without a leader.
    Read {
        is_unconfirmed: bool,
    },
    Renewal,
}

#[derive(Debug)]
struct Request {
    kind: Kind,
    since: Moment,
    /// Whether a put has left the member's queues, unless the turns do not show it.
    is_proposed: Option<bool>,
    must_be_refused: bool,
}

#[derive(Default)]
pub struct Requests {
    open: BTreeMap<Ticket, Request>,
    elected_at: Moment,
    led_at: Moment,
}

impl Oracle for Requests {
    fn input(&mut self, now: Moment, input: &Input, machine: &Machine) {
        let (raft, limits) = (&machine.state.update.raft_status, &machine.replica.config().limits);
        let (ticket, kind) = match input {
            Input::Propose { ticket, request } => match &request.put {
                Some(put) => (ticket, Kind::Put { bytes: put.value.len() as u64 }),
                None => (ticket, if request.compaction.is_some() { Kind::Compaction } else { Kind::Write }),
            },
            Input::ReadPoint { ticket } => {
                let is_first =
                    !self.open.values().any(|open| matches!(open.kind, Kind::Read { .. } | Kind::Renewal));
                (ticket, Kind::Read { is_unconfirmed: is_first && raft.leader.is_none() })
            }
            Input::KeepAlive { ticket, .. } => (ticket, Kind::Renewal),
            _ => return,
        };
        let is_put = matches!(kind, Kind::Put { .. });
        let is_overloaded = raft.commit - raft.applied > limits.requests.apply_gap as u64
            || machine.is_disk_full && machine.state.leads();
        self.open.insert(
            *ticket,
            Request {
                kind,
                since: now,
                is_proposed: is_put.then_some(false),
                must_be_refused: is_put && is_overloaded,
            },
        );
    }

    fn check(&mut self, turn: &Turn<'_>, machine: &Machine) -> Checked {
        let (state, config) = (&machine.state, machine.replica.config());
        self.check_proposals(turn, machine)?;
        for (ticket, outcome) in &turn.out.replies {
            if let (Some(request), Err(error)) = (self.open.get(ticket), outcome) {
                ensure!(self.is_justified(request, error, turn, machine), "{request:?} fails with {error:?}");
            }
        }
        for (ticket, outcome) in &turn.out.replies {
            self.open.remove(ticket);
            ensure!(
                !matches!(outcome, Ok(Reply::DeleteRange(deleted)) if deleted.prev_kvs.len() > 1),
                "apply reads values for a response"
            );
        }
        if state.leads() {
            self.led_at = turn.now;
            self.elected_at = if turn.keeps_leader { self.elected_at } else { turn.now };
        }
        for request in self.open.values() {
            // A leader silently drops forwarded proposals beyond its budget for uncommitted entries.
            let may_be_lost = !state.leads() && config.max_uncommitted_bytes < 1 << 20;
            let calm_since = turn.calm_since.filter(|calm| {
                *calm < request.since && !may_be_lost || matches!(request.kind, Kind::Read { .. })
            });
            let is_slow = calm_since.is_some_and(|calm| turn.now - calm.max(request.since) > CALM_LATENCY);
            let is_expired = turn.now - request.since >= config.request_timeout();
            let is_due = match request.kind {
                Kind::Compaction => is_expired && state.update.view.keyspace.pending_compactions() == 0,
                Kind::Renewal => {
                    is_slow || turn.now - self.led_at > config.request_timeout() + config.election_timeout
                }
                Kind::Read { is_unconfirmed: true } if state.raft.leader.is_some() => true,
                _ => is_slow || is_expired || request.must_be_refused,
            };
            ensure!(!is_due, "{request:?} has no response");
        }
        if state.raft.leader.is_some()
            && let Some(oldest) = self.held().next()
        {
            let lacks_room = state.unwritten_bytes + oldest + LARGE_BYTES > config.max_write_bytes;
            let may_wait = state.leads() && (lacks_room || state.deadline <= turn.now);
            ensure!(
                may_wait && self.held().all(|bytes| bytes > LARGE_BYTES),
                "a put is held back: {:?}",
                self.open
            );
            ensure!(
                self.held().sum::<u64>() <= config.max_uncommitted_bytes,
                "held puts exceed their budget"
            );
        }
        let is_alone = state.leads() && state.update.view.members.len() == 1;
        same(
            "proposals need no turn",
            machine.replica.proposals_await_wal(),
            is_alone && machine.is_writing && !machine.is_disk_full,
        )
    }
}

impl Requests {
    /// The sizes of the puts that are not proposed yet, oldest first.
    fn held(&self) -> impl Iterator<Item = u64> {
        self.open.values().filter_map(|request| match request.kind {
            Kind::Put { bytes } if request.is_proposed == Some(false) => Some(bytes),
            _ => None,
        })
    }

    fn check_proposals(&mut self, turn: &Turn<'_>, machine: &Machine) -> Checked {
        let (before, state) = (&turn.before, &machine.state);
        for value in turn.requests.iter().filter_map(|request| Some(&request.put.as_ref()?.value)) {
            let (ticket, bytes) =
                (Ticket(value.first_chunk().map_or(0, |id| u64::from_be_bytes(*id))), value.len() as u64);
            let was_held =
                self.open.get_mut(&ticket).is_some_and(|put| put.is_proposed.replace(true) == Some(false));
            if was_held && bytes > LARGE_BYTES && before.leads() && turn.keeps_leader {
                let fits = before.unwritten_bytes + bytes <= machine.replica.config().max_write_bytes;
                let overtakes = self.open.range(..ticket).any(|(older, put)| {
                    put.is_proposed == Some(false) && turn.out.replies.iter().all(|(ended, _)| ended != older)
                });
                ensure!(fits && !overtakes, "a large put does not wait for its WAL write");
            }
        }
        // Raft holds a follower's messages until its term is durable, and drops them when the leader changes.
        let is_hidden = state.raft.leader.is_some() && !state.leads() && machine.is_writing;
        if is_hidden || !turn.keeps_leader && before.raft.leader.is_some() {
            for put in self
                .open
                .values_mut()
                .filter(|put| is_hidden || put.since == turn.now || before.deadline <= before.at)
            {
                put.is_proposed.take_if(|is_proposed| !*is_proposed);
            }
        }
        Ok(())
    }

    fn is_justified(
        &self,
        request: &Request,
        error: &ClientError,
        turn: &Turn<'_>,
        machine: &Machine,
    ) -> bool {
        use ClientError::{DeadlineExceeded, Timeout, TimeoutDueToConnectionLost, TimeoutDueToLeaderFail};
        let (config, age) = (machine.replica.config(), turn.now - request.since);
        match error {
            Timeout | DeadlineExceeded | TimeoutDueToConnectionLost | TimeoutDueToLeaderFail => {
                age >= config.request_timeout()
                    && match request.is_proposed.filter(|_| {
                        turn.keeps_leader
                            && turn.before.update.view.members == machine.state.update.view.members
                    }) {
                        Some(true) => *error == self.timeout_error(request.since, machine),
                        Some(false) => *error == DeadlineExceeded || machine.state.leads(),
                        None => true,
                    }
            }
            ClientError::NoSpace if age == Span::ZERO => machine.is_disk_full && turn.before.leads(),
            ClientError::NoSpace => {
                let has_alarm =
                    [&turn.before, &machine.state].iter().any(|state| !state.update.view.alarms.is_empty());
                // One turn may apply an alarm, the put, and the end of the alarm.
                let raises_alarm = turn.requests.iter().any(|request| request.alarm.is_some())
                    || turn.out.notes.iter().any(|note| matches!(note, Note::AlarmRaised { .. }));
                has_alarm || raises_alarm || !machine.state.leads() || machine.may_drop(turn, LARGE_BYTES)
            }
            ClientError::ProposalDropped => {
                machine.may_drop(turn, self.held().map(|bytes| bytes + LARGE_BYTES).sum())
            }
            ClientError::LeaderChanged => !turn.keeps_leader,
            ClientError::NotPrimary => {
                !(turn.keeps_leader && machine.state.leads() && self.elected_at < request.since)
            }
            _ => true,
        }
    }

    /// The rule of etcd's `parseProposeCtxErr`.
    fn timeout_error(&self, since: Moment, Machine { state, links, replica, .. }: &Machine) -> ClientError {
        let is_lost = |id| id != state.raft.id && links.get(&id).is_none_or(|linked| *linked > since);
        let members = &state.update.view.members;
        let lacks_quorum = 2 * members.iter().filter(|member| is_lost(member.id)).count() >= members.len();
        if (since..since + replica.config().election_timeout.times(2)).contains(&self.elected_at)
            && since != self.elected_at
        {
            ClientError::TimeoutDueToLeaderFail
        } else if state.raft.leader.is_some_and(is_lost) || state.leads() && lacks_quorum {
            ClientError::TimeoutDueToConnectionLost
        } else {
            ClientError::Timeout
        }
    }
}

/// A flood of reads gets exactly the places that a recount of the waiting requests leaves.
pub fn check_capacity(Machine { mut replica, state, .. }: Machine) -> Checked {
    let (sizes, limits, mut effects) =
        (collection_sizes(&replica), replica.config().limits, Effects::default());
    let size = |name: &str| sizes.get(name).copied().unwrap_or(0);
    ensure!(
        size("reconfig.changes.arrivals") <= limits.requests.member_changes_waiting,
        "membership changes leak"
    );
    let waiting: usize =
        ["proposals.waiting", "reads.queued", "reads.round.readers", "reads.confirmed_rounds.readers"]
            .map(size)
            .iter()
            .sum();
    let flood =
        iter::repeat_with(|| Input::ReadPoint { ticket: Ticket(0) }).take(limits.requests.pending + 1);
    replica.turn(state.at, flood, &mut effects);
    let refused = effects
        .iter()
        .filter(|effect| {
            matches!(effect, Effect::Reply { ticket: Ticket(0), outcome: Err(ClientError::TooManyRequests) })
        })
        .count();
    ensure!(
        state.deadline <= state.at || refused == waiting.min(limits.requests.pending) + 1,
        "{refused} reads are refused beside {waiting} waiting requests"
    );
    Ok(())
}
