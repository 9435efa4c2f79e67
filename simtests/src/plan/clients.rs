//! The behaviour of clients.
use detcd_runtime_sim::{Latency, Rng};
use serde::{Deserialize, Serialize};
use std::fmt;

/// How clients behave, and their links to members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientSettings {
    pub link: Latency,
    /// Thousandths of the requests, and of the responses, that are lost.
    pub loss_permille: u64,
    #[serde(rename = "patience_ns")]
    pub timeout_ns: u64,
    /// The time between a response and the next request.
    pub think: Latency,
    /// Thousandths of the failures after which a client stays with the same member.
    #[serde(rename = "loyalty_permille")]
    pub stay_permille: u64,
    /// The maximum clock error of a client, in thousandths. It affects timeouts and think times.
    #[serde(default)]
    pub speed_spread_permille: u64,
    /// A client that gives up cancels its request, as gRPC does. Otherwise the member never learns of it.
    #[serde(default)]
    pub cancels: bool,
    /// If not 0, the workload sends only at multiples of this time. Its requests then overlap, and share messages and fsyncs.
    #[serde(default)]
    pub wave_ns: u64,
}

impl ClientSettings {
    /// Scales durations by a client clock with a random speed.
    pub fn by_own_clock(mut self, rng: &mut Rng) -> ClientSettings {
        let spread = self.speed_spread_permille.min(900);
        if spread > 0 {
            let speed = 1_000 - spread + rng.below(2 * spread + 1);
            let scale = |ns: u64| ns.saturating_mul(1_000) / speed;
            self.timeout_ns = scale(self.timeout_ns);
            self.think.floor_ns = scale(self.think.floor_ns);
            self.think.spread_ns = scale(self.think.spread_ns);
        }
        self
    }
}

impl fmt::Display for ClientSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "links {}, {} in 1000 lost; give up after {} ms, pause for {}, {} in 1000 stay after a failure, clocks up \
             to {} in 1000 off",
            self.link,
            self.loss_permille,
            self.timeout_ns / 1_000_000,
            self.think,
            self.stay_permille,
            self.speed_spread_permille
        )?;
        if self.wave_ns > 0 {
            write!(f, ", in waves every {} ms", self.wave_ns / 1_000_000)?;
        }
        if self.cancels { f.write_str(", requests that are given up are cancelled") } else { Ok(()) }
    }
}

/// The primitive that lock clients compete for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Contest {
    /// The holder of the lock writes to a shared key.
    Lock,
    /// The leader proclaims a value in its own key.
    Election,
}

impl fmt::Display for Contest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Contest::Lock => "a lock",
            Contest::Election => "an election",
        })
    }
}

/// The limit that the operator sets for every client during the storm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientLimit {
    pub calls_per_second: u64,
    pub calls_in_flight: u64,
    pub watchers: u64,
}

impl fmt::Display for ClientLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClientLimit { calls_per_second, calls_in_flight, watchers } = self;
        write!(
            f,
            "each client may have {calls_per_second} calls per second, {calls_in_flight} in flight, and {watchers} watchers"
        )
    }
}
