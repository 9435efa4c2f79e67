//! Members with tight memory limits and small disks, in a world of their own beside a seed's cluster.
//!
//! The story has four acts: one member is under pressure; clients fill the cluster until NOSPACE; the power fails; the
//! operator deletes and compacts. Processes crash during the second act.
mod cluster;
mod draw;
mod edges;
mod governor;
mod lines;
mod minority;
mod monitor;
mod nospace;
mod plans;
mod queues;
mod story;
mod unread;
mod waiters;
mod watcher;

use cluster::Cluster;
use detcd_testkit::property::{Context, Property};
use draw::Draw;
use lines::Lines;

const CHECKER: &str = "budgets";

pub const PROPERTIES: &[Property] = &[
    Property {
        name: CHECKER,
        rule: "a member stays within its memory and its disk, and deletes lead a full cluster back to writing",
        share: 20,
        expected: &["budgets: a cancelled watch resumes", "budgets: filled until NOSPACE"],
        play,
    },
    Property {
        name: "minority",
        rule: "a small minority lags, says so, and catches up when it has room; only a small majority raises NOSPACE",
        share: 40,
        expected: &["minority: less data", "minority: a full majority"],
        play: minority::play,
    },
    Property {
        name: "budget-edges",
        rule: "a full budget cancels only stalled streams, the largest first, and a write that it refuses has no effect",
        share: 40,
        expected: &["budget-edges: a stream is cancelled", "budget-edges: a held write is refused"],
        play: edges::play,
    },
    Property {
        name: "governor",
        rule: "alarms, transfers, checkpoints and waits come when a budget requires them, and only then",
        share: 25,
        expected: &[],
        play: governor::play,
    },
    Property {
        name: "disk-monitor",
        rule: "a filling disk is sampled often, a tmpfs counts as memory, and neither stalled streams nor waiting calls keep deleted files",
        share: 100,
        expected: &[],
        play: |context| monitor::play(context).and_then(|()| waiters::check_no_file_is_pinned(context)),
    },
    Property {
        name: "nospace",
        rule: "warnings precede NOSPACE, it lasts while its member is full, and a full disk still fits deletes",
        share: 64,
        expected: &[],
        play: nospace::play,
    },
];

fn play(context: &mut Context) -> Result<(), String> {
    let draw = Draw::new(&mut context.rng, context.bugs);
    context
        .in_world(draw.members, false, async move |stage, rng| {
            story::play(&Cluster::start(stage, draw), rng).await
        })
        .map_err(|why| format!("{why} ({draw})"))
}

/// Each rule has a name, a premise and a conclusion.
fn obeys(rules: &[(&str, bool, bool)]) -> Result<(), String> {
    let broken = rules.iter().find(|(_, premise, conclusion)| *premise && !conclusion);
    broken.map_or(Ok(()), |(rule, ..)| Err(format!("the rule \"{rule}\" is broken")))
}
