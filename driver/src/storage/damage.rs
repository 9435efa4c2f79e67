//! Error messages for a corrupt or incomplete data directory: what is intact, what is lost, and which command helps.
//!
//! `<data-dir>` and `<peer-urls>` are placeholders that the process fills in.
use crate::Fault;
use bytes::Bytes;
use detcd_core::{
    MemberId, SeededBugs,
    wal::{Base, Damage, Reader, Replayed, SegmentName, account},
};

/// The error for a WAL that cannot be read to its end. `segment` is the corrupt segment's content, and `last` names the
/// WAL's last segment.
pub fn of_log(damage: &Damage, reader: Reader, segment: &Bytes, last: SegmentName) -> Fault {
    let is_last = last == damage.segment;
    let is_one_bit = reader.is_one_bit(damage, segment);
    let Ok(log) = reader.finish() else {
        return Fault(format!("{damage}. Nothing of the log before it says whose it is. {}", help(None)));
    };
    let whole = log.last_index();
    let base = Base { members: vec![log.metadata.node_id], ..Base::default() };
    let left = account(&[(damage.segment, segment.clone())], &base, false, SeededBugs::NONE);
    let seen =
        left.kept.last().map(|entry| entry.index).max((!is_last).then(|| last.first_index.saturating_sub(1)));
    let seen = seen.filter(|seen| *seen > whole);
    let seen = seen.map_or(String::new(), |seen| format!(" (up to entry {seen} at least)"));
    let rest = if is_one_bit {
        format!("one bit behind it is wrong, which `etcdutl salvage` corrects, and more follows{seen}")
    } else {
        format!("of what followed{seen}, some is lost here")
    };
    let help = help(Some(MemberId(log.metadata.node_id)));
    Fault(format!("{damage}. The log is whole up to entry {whole}; {rest}. {help}"))
}

/// The error when no checkpoint is usable and the WAL does not reach back to the first entry.
pub fn of_checkpoints(reasons: &[String], log: &Replayed) -> Fault {
    let me = MemberId(log.metadata.node_id);
    let help = help(Some(me));
    Fault(format!("no snapshot to start from: {}. {help}", reasons.join("; ")))
}

pub fn of_head(name: &str) -> Fault {
    Fault(format!("{name} does not say whose log it is: its beginning is damaged. {}", help(None)))
}

/// The error for a data directory with a checkpoint but no WAL.
pub fn of_missing_log() -> Fault {
    let help = help(None);
    Fault(format!(
        "<data-dir> holds a snapshot and no log (member/wal): the log was removed or lies elsewhere. {help}"
    ))
}

/// The error for a WAL that ends before a checkpoint that this member wrote itself.
pub fn of_lost_tail(log: &Replayed, held: u64) -> Fault {
    let (last, help) = (log.last_index(), help(Some(MemberId(log.metadata.node_id))));
    Fault(format!(
        "the log ends at entry {last}, and a snapshot holds everything up to {held}: the end of the log is lost. {help}"
    ))
}

/// Recovery advice for both cases, with and without healthy peers: this may be the last copy of the data, and the
/// readable part of the WAL need not list all members.
fn help(me: Option<MemberId>) -> String {
    let how = me.map_or_else(String::new, |me| {
        format!("; `etcdctl member replace {me} <peer-urls> --remove-first`, sent to one of them, says how")
    });
    format!(
        "If other members are well, they have everything: set <data-dir> aside and let this member join again{how}. If none \
         is: `etcdutl salvage --data-dir <data-dir> FILE` saves what can still be read as a snapshot, and `etcdutl snapshot \
         restore FILE` makes a new data directory of that"
    )
}
