//! Constants that bound something. A simulated run rarely fills a large batch, so core and driver keep their bounds in
//! `Limits`, of which the simulator draws small values.

use super::source::Source;
use super::{Report, Tree};

/// Parts of the names of bounds.
const WORDS: &[&str] = &["MAX", "BATCH", "LIMIT", "BUDGET", "WINDOW", "SLICE", "SLICES", "STEP", "TURN"];

const NUMBERS: &[&str] = &["usize", "u64", "u32", "u16", "u8", "i64", "i32"];

/// Bounds that are no limits: path, name, and reason.
const FIXED: &[(&str, &str, &str)] = &[
    ("core/src/auth/bcrypt.rs", "KEY_BYTES_MAX", "bcrypt's"),
    ("core/src/checkpoint/state_builder.rs", "TTL_MAX", "etcd's"),
    ("core/src/checkpoint/mod.rs", "INDEX_MAX", "higher numbers are damage"),
    ("core/src/checkpoint/page.rs", "INLINE_BYTES_MAX", "bbolt's"),
    ("core/src/json.rs", "DEPTH_MAX", "deeper documents are invalid"),
    ("core/src/pacer.rs", "BURST_WAL_SEGMENTS_MAX", "a multiple of the segment size, which is drawn"),
    ("core/src/pacer.rs", "SPILL_FILES_MAX", "bounds the mmaps of a process"),
    (
        "core/src/query/prefetch.rs",
        "RECORD_BATCH",
        "the length of an array, which every range exceeds or not",
    ),
    ("core/src/raft/message.rs", "TERM_MAX", "higher numbers are invalid"),
    ("core/src/raft/snapshot.rs", "INDEX_MAX", "higher numbers are invalid"),
    ("core/src/replica/apply.rs", "FETCH_BYTES_PER_BUDGET_RECORD", "scales a limit"),
    ("core/src/replica/checkpoints.rs", "RETRY_DOUBLINGS_MAX", "bounds a pause"),
    ("core/src/state/leases.rs", "TTL_MAX", "etcd's"),
    ("core/src/store/keyspace.rs", "LINEAR_SCAN_MAX", "most runs have keys with more versions"),
    ("core/src/store/restore.rs", "REVISION_MAX", "higher numbers are damage"),
    ("core/src/store/tree/descent.rs", "PREFETCH_BATCH", "the length of an array"),
    ("core/src/store/tree/lists.rs", "CAPACITY_STEP", "the length of an array"),
    ("core/src/store/tree/node.rs", "FANOUT_MAX", "the width of a node"),
    ("core/src/wal/frame.rs", "RECORD_BYTES_MAX", "longer records are damage"),
    ("core/src/wal/frame.rs", "RECORD_PREFIX_BYTES_MAX", "the format's"),
    ("core/src/wal/frame.rs", "WRITE_SEQ_MAX", "the format's"),
    ("core/src/watch/unencoded.rs", "BYTES_PER_BUDGET_UNIT", "scales a limit"),
    ("core/src/watch/unencoded.rs", "COLD_VALUES_PER_TURN", "scales a limit"),
    ("core/src/watch/hub.rs", "LEADERLESS_ELECTION_TIMEOUTS_MAX", "etcd's"),
    ("driver/src/front/auth.rs", "PASSWORD_BYTES_MAX", "bcrypt's"),
    ("driver/src/front/reads.rs", "BUFFERED_SLICES_MAX", "a multiple of a limit"),
    ("driver/src/front/snapshot.rs", "BLOB_BYTES_MAX", "etcd's"),
    ("driver/src/node/archiver/uploader.rs", "FULL_COPY_ATTEMPTS_MAX", "a small number of retries"),
    ("driver/src/observe/meters.rs", "SNAPSHOT_PEERS_MAX", "bounds the series of a metric"),
    ("driver/src/peer/snapshot_transfer/mod.rs", "IMAGE_SIZE_LIMIT_MIN", "larger images are invalid"),
    ("driver/src/sync/retired_updates.rs", "RETAINED_UPDATES_MAX", "spare memory"),
    ("driver/src/transport/frame.rs", "MESSAGE_BYTES_MAX", "etcd's"),
    ("driver/src/watch/outbox.rs", "IDLE_CAPACITY_MAX", "spare memory"),
];

pub fn limits(tree: &Tree, report: Report) {
    let is_checked = |source: &&Source| {
        ["core/src/", "driver/src/"].iter().any(|folder| source.path.starts_with(folder))
            && !["/conformance/", "_tests/"].iter().any(|folder| source.path.contains(folder))
    };
    for source in tree.rust.iter().filter(is_checked) {
        let bounds: Vec<(usize, &str)> = source
            .shipped
            .lines()
            .enumerate()
            .filter_map(|(at, line)| Some((at + 1, bound(line)?)))
            .collect();
        let fixed = || FIXED.iter().filter(|(path, ..)| *path == source.path);
        for (line, name) in &bounds {
            if !fixed().any(|(_, known, _)| known == name) {
                let text = format!(
                    "`{name}`: make it one of core's `Limits`, or list it in tools/xtask/src/tidy/limits.rs with the reason"
                );
                report(&source.path, *line, text);
            }
        }
        for (_, name, _) in fixed().filter(|(_, known, _)| bounds.iter().all(|(_, name)| name != known)) {
            report(
                &source.path,
                0,
                format!("`{name}` is listed in tools/xtask/src/tidy/limits.rs, and is not there"),
            );
        }
    }
}

/// The name of the numeric constant that this line declares, if it is that of a bound.
fn bound(line: &str) -> Option<&str> {
    let (_, declared) = line.split_once("const ")?;
    let (name, rest) = declared.split_once(':')?;
    let (kind, _) = rest.split_once('=')?;
    let is_bound = NUMBERS.contains(&kind.trim()) && name.split('_').any(|word| WORDS.contains(&word));
    is_bound.then_some(name)
}
