//! Known bugs that cannot be seeded. [`detcd_core::SeededBug`] lists those that can.

/// A known bug that depends on a mechanism which detcd does not have.
#[derive(Clone, Copy, Debug)]
pub struct Impossible {
    pub number: &'static str,
    pub name: &'static str,
    pub what: &'static str,
    pub needs: &'static str,
}

const fn impossible(
    number: &'static str,
    name: &'static str,
    what: &'static str,
    needs: &'static str,
) -> Impossible {
    Impossible { number, name, what, needs }
}

const JOINT: &str = "a request that leads to a joint configuration";
const LISTENING: &str = "members that accept messages from removed members; ours reject them";
const SLOW_APPLY: &str = "a disk on which two changes outlast an election";
const REWRITING: &str = "a defragmentation that rewrites a file";
const OVERLAP: &str = "leaders that send a second checkpoint before the first is acknowledged; ours wait";

pub const IMPOSSIBLE: &[Impossible] = &[
    impossible("C11", "joint_union_quorum", "a joint configuration counts one majority of the union", JOINT),
    impossible(
        "C13",
        "campaign_with_unapplied_conf",
        "a member campaigns with an unapplied membership change",
        SLOW_APPLY,
    ),
    impossible("C15", "restore_drops_joint", "the joint half is lost when restoring a checkpoint", JOINT),
    impossible("C16", "auto_leave_repeats", "a joint configuration is left more than once", JOINT),
    impossible("C18", "leader_removes_self_stays", "a removed leader does not step down", LISTENING),
    impossible(
        "C37",
        "defrag_skips_index_hook",
        "defragmentation does not carry the applied index",
        REWRITING,
    ),
    impossible("C40", "apply_snapshot_vs_defrag", "a checkpoint arrives during defragmentation", REWRITING),
    impossible(
        "C41",
        "two_snapshots_quick",
        "a second checkpoint arrives while the first is being installed",
        OVERLAP,
    ),
];

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_core::SeededBug;

    #[test]
    fn numbers_are_unique_and_complete() {
        let numbers =
            SeededBug::ALL.map(SeededBug::number).into_iter().chain(IMPOSSIBLE.iter().map(|row| row.number));
        let mut numbers: Vec<&str> = numbers.filter(|&number| number != "own").collect();
        numbers.sort_unstable();
        let all: Vec<String> = (1..=66).map(|number| format!("C{number:02}")).collect();
        assert_eq!(numbers, all);
    }
}
