//! Plans faults from a seed before the run starts. A fault names the leader or a follower by its role; the member is
//! chosen when the fault starts.

mod admin;
mod clock;
mod damage;
mod disk;
mod inject;
mod network;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;

pub use self::admin::ask;
pub use self::clock::library;
pub use self::disk::Mount;
pub use self::inject::FaultInjector;
pub use self::network::Shape;
use super::links::Link;
use crate::rng::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Nemesis {
    /// SIGKILL for one member, a majority, or all
    Kill,
    /// SIGSTOP and SIGCONT
    Pause,
    /// A graceful restart
    Restart,
    /// Partitions: halves, an isolated leader, a ring, one direction only
    Partition,
    /// Slow and lossy links between members; broken client connections
    Links,
    /// Wall-clock skew; needs libfaketime
    Clock,
    /// No space left for one member; needs permission to mount a file system
    DiskFull,
    /// Flipped and missing bytes in the WAL of one member
    Damage,
    /// A member is replaced by an empty member
    Member,
    /// Leadership transfer
    Leader,
    /// Compaction
    Compact,
}

/// The members that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Targets {
    Leader,
    /// A follower, by its distance from the leader (modulo their number).
    Follower(u64),
    /// The smallest majority, with the leader.
    Most,
    All,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    Kill { targets: Targets, duration: Duration },
    Pause { targets: Targets, duration: Duration },
    Restart { targets: Targets },
    Partition { shape: Shape, link: Link, duration: Duration },
    Links { link: Link, duration: Duration },
    Clients { link: Link, duration: Duration },
    Clock { targets: Targets, seconds: i64 },
    DiskFull { duration: Duration },
    Damage { targets: Targets, damage: damage::Damage },
    Member { targets: Targets },
    Leader { times: u64 },
    Compact { times: u64, kept: i64 },
}

/// A pause, then a fault.
#[derive(Clone, Debug)]
pub struct Step {
    pub pause: Duration,
    pub fault: Fault,
}

impl Nemesis {
    /// Whether a cluster of this size survives the fault without losing acknowledged writes.
    pub fn suits(self, members: usize) -> bool {
        match self {
            Nemesis::Partition | Nemesis::Damage | Nemesis::Member | Nemesis::Leader => members > 1,
            _ => true,
        }
    }
}

/// An endless plan, which depends only on its arguments.
pub fn plan(seed: u64, kinds: &[Nemesis], members: usize) -> impl Iterator<Item = Step> {
    // The clients use `seed` itself.
    let mut rng = Rng::new(!seed);
    let mut remaining: Vec<Nemesis> = Vec::new();
    let kinds = kinds.to_vec();
    std::iter::from_fn(move || {
        if remaining.is_empty() {
            // Every kind occurs once before any is repeated.
            remaining.clone_from(&kinds);
        }
        if remaining.is_empty() {
            return None;
        }
        let kind = remaining.swap_remove(rng.below(remaining.len() as u64) as usize);
        let pause = rng.millis((1_000, 4_000));
        Some(Step { pause, fault: random_fault(kind, &mut rng, members) })
    })
}

fn random_fault(kind: Nemesis, rng: &mut Rng, members: usize) -> Fault {
    let duration = rng.millis((500, 8_000));
    let one =
        if members == 1 || rng.percent(50) { Targets::Leader } else { Targets::Follower(rng.below(60)) };
    let some = match rng.below(10) {
        0..6 => one,
        6 | 7 => Targets::Most,
        _ => Targets::All,
    };
    match kind {
        Nemesis::Kill => Fault::Kill { targets: some, duration },
        Nemesis::Pause => Fault::Pause { targets: some, duration },
        Nemesis::Restart => Fault::Restart { targets: some },
        Nemesis::Partition => {
            let shape = rng.pick(&Shape::ALL);
            // A cut link closes the connection in both directions.
            let is_held = shape.is_one_way() || rng.percent(60);
            Fault::Partition { shape, link: if is_held { Link::Stalled } else { Link::Cut }, duration }
        }
        Nemesis::Links => {
            let slow = Link::Slow(rng.millis((5, 150)));
            let lossy = Link::Lossy(rng.within(2, 30).unsigned_abs());
            let link = if rng.percent(50) { slow } else { lossy };
            if members == 1 || rng.percent(30) {
                Fault::Clients { link: rng.pick(&[link, Link::Stalled, Link::Cut]), duration: duration / 2 }
            } else {
                Fault::Links { link, duration }
            }
        }
        Nemesis::Clock => {
            let seconds = rng.within(1, 3_600) * if rng.percent(50) { 1 } else { -1 };
            Fault::Clock { targets: one, seconds }
        }
        Nemesis::DiskFull => Fault::DiskFull { duration },
        Nemesis::Damage => Fault::Damage { targets: one, damage: damage::Damage::random(rng) },
        Nemesis::Member => Fault::Member { targets: one },
        Nemesis::Leader => Fault::Leader { times: 1 + rng.below(4) },
        Nemesis::Compact => Fault::Compact { times: 1 + rng.below(3), kept: rng.within(0, 1_500) },
    }
}

impl fmt::Display for Targets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Targets::Leader => "the leader",
            Targets::Follower(_) => "a follower",
            Targets::Most => "the leader and half of the others",
            Targets::All => "all members",
        })
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Link::Open => f.write_str("open"),
            Link::Slow(span) => write!(f, "slow by {} ms", span.as_millis()),
            Link::Lossy(percent) => write!(f, "losing {percent} %"),
            Link::Stalled => f.write_str("silent"),
            Link::Cut => f.write_str("cut"),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secs = |duration: &Duration| format!("{:.1} s", duration.as_secs_f64());
        match self {
            Fault::Kill { targets, duration } => {
                write!(f, "kill -9 {targets}, back after {}", secs(duration))
            }
            Fault::Pause { targets, duration } => write!(f, "pause {targets} for {}", secs(duration)),
            Fault::Restart { targets } => write!(f, "restart {targets}"),
            Fault::Partition { shape, link, duration } => {
                write!(f, "partition: {shape}, {link} for {}", secs(duration))
            }
            Fault::Links { link, duration } => {
                write!(f, "links between members {link} for {}", secs(duration))
            }
            Fault::Clients { link, duration } => write!(f, "links to clients {link} for {}", secs(duration)),
            Fault::Clock { targets, seconds } => {
                write!(f, "restart {targets} with a wall clock {seconds:+} s off")
            }
            Fault::DiskFull { duration } => write!(f, "no space left for one member for {}", secs(duration)),
            Fault::Damage { targets, damage } => write!(f, "kill -9 {targets}, then {damage}"),
            Fault::Member { targets } => write!(f, "replace {targets} by an empty member"),
            Fault::Leader { times } => write!(f, "transfer leadership {times} times"),
            Fault::Compact { times, kept } => write!(f, "compact all but {kept} revisions, {times} times"),
        }
    }
}
