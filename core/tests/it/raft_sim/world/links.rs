//! Simulated links that drop, duplicate, delay and misdeliver messages, and the scheduling of events.
use super::{Event, World};
use detcd_core::{Moment, Span};
use detcd_proto::Message as _;
use detcd_proto::raftpb::{Message, MessageType};

impl World {
    pub(super) fn send(&mut self, from: u64, to: u64, message: Message) {
        let message = Box::new(message);
        if self.rng.below(1000) < self.rates.loss_permille || self.cut_links.contains(&(from, to)) {
            self.stats.lost += 1;
            return;
        }
        if self.rng.below(1000) < self.rates.duplicate_permille {
            self.stats.repeated += 1;
            let delay = self.random_span(self.rates.delay_max.times(4));
            self.schedule_after(delay, Event::Deliver { from, to, message: message.clone() });
        }
        let delay = self.random_latency_with_outliers(self.rates.delay_max);
        // Misdelivery simulates another member having taken over the recipient's address.
        let misdelivered = self.rng.below(1000) < self.rates.misdeliver_permille;
        let to = if misdelivered { 1 + self.rng.below(self.nodes.len() as u64) } else { to };
        self.stats.misdelivered += u64::from(misdelivered);
        self.schedule_after(delay, Event::Deliver { from, to, message });
    }

    pub(super) fn record_delivery(&mut self, message: &Message) {
        if message.r#type == MessageType::MsgAppResp as i32 && message.reject {
            self.stats.rejections += 1;
        }
        for byte in message.encode_to_vec() {
            self.stats.hash = (self.stats.hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        }
    }

    pub(super) fn random_span(&mut self, below: Span) -> Span {
        Span::nanos(self.rng.below(below.as_nanos()))
    }

    /// Draws a latency below `usual`, or in rare cases up to 3 s.
    pub(super) fn random_latency_with_outliers(&mut self, usual: Span) -> Span {
        let is_outlier = !self.is_healed && self.rng.below(200) == 0;
        self.random_span(if is_outlier { Span::secs(3) } else { usual })
    }

    pub(super) fn schedule_after(&mut self, span: Span, event: Event) {
        self.schedule(self.now + span, event);
    }

    pub(super) fn schedule(&mut self, at: Moment, event: Event) {
        self.events_scheduled += 1;
        self.queue.insert((at, self.events_scheduled), event);
    }
}
