//! Runs `etcdutl salvage` at the end of a run: on every WAL that a fault has damaged, and in some runs on damaged copies of
//! an intact WAL.
use super::checkers::WrittenLogs;
use crate::world::cluster::Cluster;
use detcd_core::Rng;
use detcd_runtime_sim::{Slot, transcript::StableHasher};
use detcd_testkit::{
    salvage::{check_copies, check_disk},
    wal::is_log,
};

/// One run in this many damages copies of a WAL.
const RUNS_PER_TRIAL: u64 = 3;

/// Returns the first wrong salvage result. Draws nothing from the world's generators, so it changes no run.
pub fn check(cluster: &Cluster, logs: &WrittenLogs, seed: u64) -> Option<String> {
    let bugs = cluster.settings().bugs;
    let rng = &mut Rng::from_seed(seed ^ StableHasher::of(b"salvage"));
    let chosen = rng.below(RUNS_PER_TRIAL * cluster.len() as u64) as Slot;
    (0..cluster.len()).find_map(|member| {
        let result = cluster.handle().enter(|world| {
            let disk = world.disk(member);
            let (what, judged) = if disk.broke_a_promise() || disk.flipped().is_some() {
                return Ok(());
            } else if disk.damaged().any(is_log) {
                (
                    "judged: salvage of a damaged disk",
                    check_disk(disk, |index| logs.entry(member, index), bugs)?,
                )
            } else if member == chosen {
                ("judged: salvage of a damaged copy", check_copies(disk, rng, bugs)?)
            } else {
                return Ok(());
            };
            world.count_many(what, judged);
            Ok(())
        });
        result.err().map(|why: String| format!("the WAL of m{}: {why}", member + 1))
    })
}
