//! Members with tight memory limits and small disks, in a world of their own beside a seed's cluster.
//!
//! The story has four acts: one member is under pressure; clients fill the cluster until NOSPACE; the power fails; the
//! operator deletes and compacts. Processes crash during the second act.
mod cluster;
mod draw;
mod story;
mod watcher;

use cluster::Cluster;
use detcd_core::SeededBugs;
use detcd_runtime_sim::{Concern, Rng, perform_queued};
use draw::Draw;
use std::collections::BTreeMap;

pub const CHECKER: &str = "budgets";
/// One in this many seeds has the story.
const SHARE: u64 = 16;

pub struct Told {
    pub result: Result<(), String>,
    pub counts: BTreeMap<&'static str, u64>,
    pub transcript: Option<String>,
}

/// `None` for a seed without the story.
pub fn check(seed: u64, bugs: SeededBugs, traces: bool) -> Option<Told> {
    let mut rng = Rng::named(seed, Concern::Faults, CHECKER);
    if rng.below(SHARE) > 0 {
        return None;
    }
    let draw = Draw::new(&mut rng, bugs);
    let told = perform_queued(seed, move || async move {
        let cluster = Cluster::start(seed, draw, traces);
        let result = story::play(&cluster, &mut rng).await;
        cluster.end(result).await
    });
    let told =
        told.unwrap_or_else(|panic| Told { result: Err(panic), counts: BTreeMap::new(), transcript: None });
    Some(Told { result: told.result.map_err(|why| format!("{why} ({draw})")), ..told })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `BUDGET_SEEDS=FROM..TO` chooses other seeds, and `BUDGET_TRACE` prints the transcripts of failures.
    #[test]
    fn budgets_hold_and_a_full_cluster_has_a_way_out() {
        let seeds = std::env::var("BUDGET_SEEDS").unwrap_or("0..400".into());
        let (from, to) = seeds.split_once("..").unwrap();
        let failure = |seed: u64| {
            let told = check(seed, SeededBugs::NONE, std::env::var_os("BUDGET_TRACE").is_some())?;
            Some(format!("{}seed {seed}: {}", told.transcript.unwrap_or_default(), told.result.err()?))
        };
        let failures: Vec<String> =
            (from.parse().unwrap()..to.parse().unwrap()).filter_map(failure).collect();
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }
}
