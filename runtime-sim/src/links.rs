//! Links between members: latency, loss, duplication, and one-way cuts. A cut also loses messages in flight.
use crate::{
    chance::{Latency, Rng},
    net::Packet,
};
use detcd_proto::raftpb::Message;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// One direction of a link.
#[derive(Clone, Debug)]
pub struct Link {
    /// The number of active faults that cut this link.
    pub cuts: u32,
    /// The cut rejects new connections. Otherwise it drops packets silently.
    pub(crate) rejects: bool,
    pub latency: Latency,
    pub loss_permille: u64,
    pub repeat_permille: u64,
    /// Messages arrive in order, as on one TCP connection.
    pub in_order: bool,
    /// Cut permanently: `heal` does not restore it.
    pub severed: bool,
    /// A copy of each message is delivered to this member by mistake.
    pub stray: Option<usize>,
    last_arrival: u64,
    /// The number of active faults that clog this link. A clogged link holds messages back.
    clogs: u32,
    held: Vec<Frame>,
    pub(crate) held_packets: Vec<Packet>,
    /// Additional latency.
    pub slowness_ns: u64,
    /// Maximum number of chunks in flight on a stream. The transport's queue takes the rest.
    pub window: u32,
    /// A stream breaks after exactly this many bytes of its content.
    pub stream_bytes_max: u64,
    /// The number of messages that the transport was given and has not delivered, by checksum.
    pub(crate) undelivered: BTreeMap<u64, u32>,
    /// Copies of delivered messages, to be delivered again.
    echo: Option<Vec<Frame>>,
}

/// Limits on the messages that a link holds back, and on the duplicates that it delivers in one burst.
const HELD_MAX: usize = 4096;
const ECHO_MAX: usize = 64;

/// A message in flight.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    /// The checksum of the message.
    pub sum: u64,
    pub message: Box<Message>,
}

impl Link {
    /// Holds a message back; false if there is no room.
    pub(crate) fn hold(&mut self, frame: Frame) -> bool {
        let fits = self.held.len() < HELD_MAX;
        if fits {
            self.held.push(frame);
        }
        fits
    }

    pub(crate) fn is_clogged(&self) -> bool {
        self.clogs > 0
    }

    pub(crate) fn clog(&mut self) {
        self.clogs += 1;
    }

    /// Undoes one `clog`. After the last one, returns the held messages in order.
    pub(crate) fn unclog(&mut self) -> Vec<Frame> {
        self.clogs = self.clogs.saturating_sub(1);
        if self.clogs == 0 { std::mem::take(&mut self.held) } else { Vec::new() }
    }

    pub(crate) fn listen(&mut self) {
        self.echo.get_or_insert_default();
    }

    pub(crate) fn overhear(&mut self, frame: &Frame) {
        if let Some(echo) = &mut self.echo
            && echo.len() < ECHO_MAX
        {
            echo.push(frame.clone());
        }
    }

    pub(crate) fn take_echo(&mut self) -> Vec<Frame> {
        self.echo.take().unwrap_or_default()
    }

    pub(crate) fn delay_min(&self) -> u64 {
        self.latency.floor_ns + self.slowness_ns
    }

    /// Draws the arrival time of data that is sent now.
    pub(crate) fn arrival(&mut self, now: u64, rng: &mut Rng) -> u64 {
        let at = now + self.latency.draw(rng) + self.slowness_ns;
        if !self.in_order {
            return at;
        }
        self.last_arrival = at.max(self.last_arrival + 1);
        self.last_arrival
    }
}

/// The normal behaviour of links.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weather {
    pub latency: Latency,
    pub loss_permille: u64,
    pub repeat_permille: u64,
    pub in_order: bool,
}

impl fmt::Display for Weather {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}, {} in 1000 lost, {} in 1000 repeated, {}",
            self.latency,
            self.loss_permille,
            self.repeat_permille,
            if self.in_order { "in order" } else { "in any order" }
        )
    }
}

impl Weather {
    pub const FINE: Weather = Weather {
        latency: Latency::new(80, 400, 10, 20_000),
        loss_permille: 0,
        repeat_permille: 0,
        in_order: true,
    };
}

/// All directed links of `n` members.
#[derive(Debug)]
pub struct Links {
    n: usize,
    links: Vec<Link>,
    fine: Weather,
}

impl Links {
    pub fn new(n: usize, fine: Weather) -> Links {
        let link = Link {
            cuts: 0,
            rejects: false,
            latency: fine.latency,
            loss_permille: fine.loss_permille,
            repeat_permille: fine.repeat_permille,
            in_order: fine.in_order,
            severed: false,
            stray: None,
            last_arrival: 0,
            clogs: 0,
            held: Vec::new(),
            held_packets: Vec::new(),
            slowness_ns: 0,
            window: u32::MAX,
            stream_bytes_max: u64::MAX,
            undelivered: BTreeMap::new(),
            echo: None,
        };
        Links { n, links: vec![link; n * n], fine }
    }

    pub fn of(&self, from: usize, to: usize) -> &Link {
        &self.links[from * self.n + to]
    }

    pub fn of_mut(&mut self, from: usize, to: usize) -> &mut Link {
        &mut self.links[from * self.n + to]
    }

    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        let link = self.of(from, to);
        link.cuts > 0 || link.severed
    }

    pub fn cut(&mut self, from: usize, to: usize) {
        self.of_mut(from, to).cuts += 1;
    }

    pub fn mend(&mut self, from: usize, to: usize) {
        let link = self.of_mut(from, to);
        link.cuts = link.cuts.saturating_sub(1);
        link.rejects &= link.cuts > 0;
    }

    pub fn set_weather(&mut self, weather: Weather) {
        for link in &mut self.links {
            link.latency = weather.latency;
            link.loss_permille = weather.loss_permille;
            link.repeat_permille = weather.repeat_permille;
            link.in_order = weather.in_order;
        }
    }

    /// Restores every link except permanent cuts. Messages that are held back stay until their link is unclogged.
    pub fn heal(&mut self) {
        for link in &mut self.links {
            (link.cuts, link.rejects) = (0, false);
            link.stray = None;
            link.clogs = link.clogs.min(1);
            link.slowness_ns = 0;
            link.window = u32::MAX;
            link.stream_bytes_max = u64::MAX;
            link.echo = None;
        }
        self.set_weather(self.fine);
    }

    pub fn fine(&self) -> Weather {
        self.fine
    }

    /// Draws the arrival time of a packet, without retransmission; `None` if it is lost.
    pub fn send(&mut self, now: u64, from: usize, to: usize, rng: &mut Rng) -> Option<u64> {
        let is_lost = self.is_cut(from, to) || rng.permille(self.of(from, to).loss_permille);
        (!is_lost).then(|| self.of_mut(from, to).arrival(now, rng))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chance::Concern;

    fn storm() -> Weather {
        Weather {
            latency: Latency::new(100, 1_000, 100, 50_000),
            loss_permille: 200,
            repeat_permille: 200,
            in_order: false,
        }
    }

    #[test]
    fn a_bad_link_loses_and_reorders() {
        let mut rng = Rng::new(3, Concern::Links);
        let mut links = Links::new(3, storm());
        let sent: Vec<Option<u64>> = (0..2000).map(|i| links.send(i * 10_000, 0, 1, &mut rng)).collect();
        let lost = sent.iter().filter(|arrival| arrival.is_none()).count();
        let overtakes =
            sent.windows(2).filter(|w| matches!((w[0], w[1]), (Some(a), Some(b)) if b < a)).count();
        assert!((300..500).contains(&lost), "{lost}");
        assert!(overtakes > 100, "{overtakes}");
    }

    #[test]
    fn an_ordered_link_keeps_the_order() {
        let mut rng = Rng::new(3, Concern::Links);
        let mut links = Links::new(2, Weather { in_order: true, ..storm() });
        let mut last = 0;
        for i in 0..2000 {
            if let Some(at) = links.send(i * 1_000, 0, 1, &mut rng) {
                assert!(at > last);
                last = at;
            }
        }
    }

    #[test]
    fn a_cut_is_one_way_and_counted() {
        let mut rng = Rng::new(3, Concern::Links);
        let mut links = Links::new(3, Weather::FINE);
        links.cut(0, 1);
        links.cut(0, 1);
        links.mend(0, 1);
        assert_eq!(links.send(0, 0, 1, &mut rng), None);
        assert!(links.send(0, 1, 0, &mut rng).is_some());
        assert!(links.send(0, 0, 2, &mut rng).is_some());
        links.mend(0, 1);
        assert!(links.send(0, 0, 1, &mut rng).is_some());
        links.set_weather(storm());
        links.cut(1, 0);
        links.heal();
        assert!((0..100).all(|i| links.send(i, 1, 0, &mut rng).is_some()));
    }
}
