//! Error messages for a corrupt or incomplete data directory: what is intact, what is lost, and which command helps.
//!
//! `<data-dir>` and `<peer-urls>` are placeholders that the process fills in.
use crate::Fault;
use bytes::Bytes;
use detcd_core::{
    MemberId, SeededBugs,
    wal::{Damage, Reader, ReplayedWal, SalvageBase, SegmentName, salvage_analysis},
};

/// The error for a WAL that cannot be read to its end. `segment` is the corrupt segment's content, and `last` names the
/// WAL's last segment.
pub fn corrupt_wal_error(damage: &Damage, reader: Reader, segment: &Bytes, last: SegmentName) -> Fault {
    let is_last = last == damage.segment;
    let is_single_bit_flip = reader.is_single_bit_flip(damage, segment);
    let Ok(wal) = reader.finish() else {
        return Fault(format!(
            "{damage}. Nothing of the log before it says whose it is. {}",
            recovery_advice(None)
        ));
    };
    let last_intact_index = wal.last_index();
    let base = SalvageBase { members: vec![wal.metadata.node_id], ..SalvageBase::default() };
    let salvaged = salvage_analysis(&[(damage.segment, segment.clone())], &base, false, SeededBugs::NONE);
    let last_seen = salvaged
        .kept_entries
        .last()
        .map(|entry| entry.index)
        .max((!is_last).then(|| last.first_index.saturating_sub(1)));
    let last_seen = last_seen.filter(|last_seen| *last_seen > last_intact_index);
    let last_seen =
        last_seen.map_or(String::new(), |last_seen| format!(" (up to entry {last_seen} at least)"));
    let rest = if is_single_bit_flip {
        format!("one bit behind it is wrong, which `etcdutl salvage` corrects, and more follows{last_seen}")
    } else {
        format!("of what followed{last_seen}, some is lost here")
    };
    let recovery_advice = recovery_advice(Some(MemberId(wal.metadata.node_id)));
    Fault(format!("{damage}. The log is whole up to entry {last_intact_index}; {rest}. {recovery_advice}"))
}

/// The error when no checkpoint is usable and the WAL does not reach back to the first entry.
pub fn no_usable_checkpoint_error(reasons: &[String], wal: &ReplayedWal) -> Fault {
    let me = MemberId(wal.metadata.node_id);
    let recovery_advice = recovery_advice(Some(me));
    Fault(format!("no snapshot to start from: {}. {recovery_advice}", reasons.join("; ")))
}

pub fn corrupt_header_error(name: &str) -> Fault {
    Fault(format!("{name} does not say whose log it is: its beginning is damaged. {}", recovery_advice(None)))
}

/// The error for a data directory with a checkpoint but no WAL.
pub fn missing_wal_error() -> Fault {
    let recovery_advice = recovery_advice(None);
    Fault(format!(
        "<data-dir> holds a snapshot and no log (member/wal): the log was removed or lies elsewhere. {recovery_advice}"
    ))
}

/// The error for a WAL that ends before a checkpoint that this member wrote itself.
pub fn lost_tail_error(wal: &ReplayedWal, checkpoint_index: u64) -> Fault {
    let (last, recovery_advice) = (wal.last_index(), recovery_advice(Some(MemberId(wal.metadata.node_id))));
    Fault(format!(
        "the log ends at entry {last}, and a snapshot holds everything up to {checkpoint_index}: the end of the log is lost. {recovery_advice}"
    ))
}

/// Recovery advice for both cases, with and without healthy peers: this may be the last copy of the data, and the
/// readable part of the WAL need not list all members.
fn recovery_advice(me: Option<MemberId>) -> String {
    let replace_hint = me.map_or_else(String::new, |me| {
        format!("; `etcdctl member replace {me} <peer-urls> --remove-first`, sent to one of them, says how")
    });
    format!(
        "If other members are well, they have everything: set <data-dir> aside and let this member join again{replace_hint}. If none \
         is: `etcdutl salvage --data-dir <data-dir> FILE` saves what can still be read as a snapshot, and `etcdutl snapshot \
         restore FILE` makes a new data directory of that"
    )
}

pub fn io_fault<'a>(operation: &'a str, name: &'a str) -> impl Fn(std::io::Error) -> Fault + 'a {
    move |error| Fault(format!("{operation} {name}: {error}"))
}
