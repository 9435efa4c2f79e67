//! Members with tight memory limits and small disks, in a world of their own beside a seed's cluster.
//!
//! The story has four acts: one member is under pressure; clients fill the cluster until NOSPACE; the power fails; the
//! operator deletes and compacts. Processes crash during the second act.
mod cluster;
mod draw;
mod edges;
mod plans;
mod story;
mod watcher;

use super::{Context, Scenario};
use cluster::Cluster;
use draw::Draw;

const CHECKER: &str = "budgets";

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: CHECKER,
        rule: "a member stays within its memory and its disk, and deletes lead a full cluster back to writing",
        share: 16,
        expected: &["budgets: a cancelled watch resumes", "budgets: filled until NOSPACE"],
        play,
    },
    Scenario {
        name: "budget-edges",
        rule: "a full budget cancels only stalled streams, the largest first, and a write that it refuses has no effect",
        share: 40,
        expected: &["budget-edges: a stream is cancelled", "budget-edges: a held write is refused"],
        play: edges::play,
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
