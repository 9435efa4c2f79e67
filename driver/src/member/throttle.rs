//! Backpressure: holds back inputs that append log entries while a checkpoint or commit frees space for them.
//!
//! To the core this looks like a slow network. Heartbeats, votes, reads and deletes from this member's clients are
//! never held.
use detcd_core::{ClientError, Config, Effects, Input, MemberId, Moment, Span, quota};
use detcd_proto::raftpb::MessageType;
use std::{collections::VecDeque, mem};

// Not in `Limits`: an estimate, which is compared with a limit.
/// The overhead of a log entry in addition to its data.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

/// The bytes of entries that a turn may append, and the error for a held write that times out.
pub type AppendAllowance = (u64, ClientError);

pub struct InputThrottle {
    /// The held inputs in FIFO order, each with its arrival time and its cost in bytes.
    held_inputs: VecDeque<(Moment, u64, Input)>,
    /// The total cost of the held Raft messages. Beyond `message_bytes_max`, new messages are dropped, as on a
    /// congested link.
    message_bytes: u64,
    message_bytes_max: u64,
    hold_timeout: Span,
}

/// The bytes that an input adds to the log. `None` for an input that is never held back.
fn cost(input: &Input) -> Option<u64> {
    match input {
        Input::Propose { request, .. } => {
            let cost = None
                .or(request.put.as_ref().map(quota::put_cost))
                .or(request.txn.as_ref().map(quota::txn_cost))
                .or(request.lease_grant.as_ref().map(|_| quota::LEASE_GRANT_COST));
            cost.filter(|cost| *cost > 0).map(i64::unsigned_abs)
        }
        Input::Receive { message, .. }
            if matches!(
                message.r#type(),
                MessageType::MsgApp | MessageType::MsgProp | MessageType::MsgBoundProp
            ) =>
        {
            let lens =
                message.entries.iter().map(|entry| entry.data.as_ref().map_or(0, |data| data.len() as u64));
            Some(lens.map(|len| len + ENTRY_OVERHEAD_BYTES).sum::<u64>() + ENTRY_OVERHEAD_BYTES)
        }
        _ => None,
    }
}

impl InputThrottle {
    pub fn new(config: &Config) -> InputThrottle {
        InputThrottle {
            held_inputs: VecDeque::new(),
            message_bytes: 0,
            message_bytes_max: config.memory.map_or(config.segment_bytes, |budget| 2 * budget.writes),
            hold_timeout: config.request_timeout(),
        }
    }

    /// The arrival time of the oldest held input.
    pub fn oldest_arrival(&self) -> Option<Moment> {
        self.held_inputs.front().map(|(arrival, ..)| *arrival)
    }

    pub fn message_bytes(&self) -> u64 {
        self.message_bytes
    }

    /// Rewrites `batch` to the inputs that fit the allowance: at most `inputs_max` held inputs, then new inputs. Holds
    /// back the rest.
    pub fn throttle(
        &mut self,
        now: Moment,
        (mut bytes_left, error): AppendAllowance,
        inputs_max: usize,
        batch: &mut Vec<Input>,
        effects: &mut Effects,
    ) {
        if self.held_inputs.is_empty()
            && (bytes_left == u64::MAX || batch.iter().filter_map(cost).sum::<u64>() <= bytes_left)
        {
            return;
        }
        let arrived = mem::take(batch);
        while batch.len() < inputs_max
            && self.oldest_arrival().is_some_and(|since| bytes_left > 0 || now - since >= self.hold_timeout)
            && let Some((since, cost, input)) = self.held_inputs.pop_front()
        {
            self.message_bytes -= if matches!(input, Input::Receive { .. }) { cost } else { 0 };
            if now - since < self.hold_timeout {
                bytes_left = bytes_left.saturating_sub(cost);
                batch.push(input);
            } else if let Input::Propose { ticket, .. } = input {
                effects.reply(ticket, Err(error.clone()));
            }
        }
        for input in arrived {
            if let Input::Gone { peer } = input {
                self.drop_appends_of(peer);
            }
            match cost(&input) {
                Some(cost) if bytes_left == 0 || !self.held_inputs.is_empty() => self.hold(now, cost, input),
                cost => {
                    bytes_left = bytes_left.saturating_sub(cost.unwrap_or(0));
                    batch.push(input);
                }
            }
        }
    }

    /// Moves held proposals to `batch`: those of peers if `forwarded`, otherwise local clients' proposals.
    pub fn release_proposals(&mut self, forwarded: bool, batch: &mut Vec<Input>) {
        for (since, cost, input) in mem::take(&mut self.held_inputs) {
            match &input {
                Input::Receive { message, .. } if forwarded && message.r#type() != MessageType::MsgApp => {
                    self.message_bytes -= cost
                }
                Input::Propose { .. } if !forwarded => {}
                _ => {
                    self.held_inputs.push_back((since, cost, input));
                    continue;
                }
            }
            batch.push(input);
        }
    }

    /// A late append would refute the evidence that its sender is gone.
    fn drop_appends_of(&mut self, peer: MemberId) {
        self.held_inputs.retain(|(_, cost, input)| {
            let is_dropped = matches!(input, Input::Receive { from, message } if *from == peer && message.r#type() == MessageType::MsgApp);
            self.message_bytes -= if is_dropped { *cost } else { 0 };
            !is_dropped
        });
    }

    fn hold(&mut self, now: Moment, cost: u64, input: Input) {
        if matches!(input, Input::Receive { .. }) {
            if self.message_bytes >= self.message_bytes_max {
                return;
            }
            self.message_bytes += cost;
        }
        self.held_inputs.push_back((now, cost, input));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_proto::raftpb::Message;

    #[test]
    fn no_held_append_follows_the_evidence_that_its_sender_is_gone() {
        let mut throttle = InputThrottle {
            held_inputs: VecDeque::new(),
            message_bytes: 0,
            message_bytes_max: 1_000,
            hold_timeout: Span::secs(1),
        };
        let message = Box::new(Message { r#type: MessageType::MsgApp.into(), ..Message::default() });
        let append = |from| Input::Receive { from: MemberId(from), message: message.clone() };
        let mut turn = |bytes, mut batch| {
            throttle.throttle(
                Moment(0),
                (bytes, ClientError::NoSpace),
                9,
                &mut batch,
                &mut Effects::default(),
            );
            batch
        };
        let gone = Input::Gone { peer: MemberId(1) };
        assert!(matches!(turn(0, vec![append(1), append(2), gone])[..], [Input::Gone { .. }]));
        assert!(matches!(turn(u64::MAX, Vec::new())[..], [Input::Receive { from: MemberId(2), .. }]));
        assert_eq!(throttle.message_bytes(), 0);
    }
}
