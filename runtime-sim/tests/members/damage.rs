//! The tables in runtime-sim/tests/members/damage.md: damage to a member's files, the member's message, and its
//! behaviour. `UPDATE=1` rewrites the tables.
//!
//! A member must only serve, and `etcdutl salvage` must only save, a state that existed: all writes up to some
//! revision.
use crate::{
    cluster::{Cluster, TestNode, configs, simulate},
    files::{self, BACKEND, Files, Frame},
};
use detcd_core::{
    Config, Span,
    checkpoint::{LoadedState, SalvageOptions, SalvagedState, salvage},
};
use detcd_proto::etcdserverpb as pb;
use std::{collections::BTreeMap, fmt, ops::Range};

const KEYS: usize = 40;
const WRITES: usize = 150;
/// The revision of the last write.
const LAST: i64 = WRITES as i64 + 1;
/// Names of two spare copies of the backend, which members ignore: from two checkpoints ago, and after the last write.
const OLDER: &str = "older";
const NEWER: &str = "newer";

fn key(write: usize) -> String {
    format!("k{:02}", write % KEYS)
}

pub fn value(write: usize) -> String {
    format!("{}written as {write:05}", "x".repeat(300))
}

type State = BTreeMap<String, String>;

/// The contents at a revision. The first write made revision 2.
fn state_at(revision: i64) -> State {
    (0..usize::try_from(revision - 1).unwrap()).map(|write| (key(write), value(write))).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Does {
    /// Serves every acknowledged write.
    ServesAll,
    /// A WAL that has lost its tail looks as if the last writes had never been made.
    ServesAllButLast,
    Refuses,
}

/// The result of `etcdutl salvage`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Saves {
    All,
    /// The writes before and after the lost range.
    Rest,
    Part,
    Nothing,
}

impl fmt::Display for Does {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Does::ServesAll => "serves everything",
            Does::ServesAllButLast => "serves everything but the last writes",
            Does::Refuses => "does not start",
        })
    }
}

impl fmt::Display for Saves {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Saves::All => "everything",
            Saves::Rest => "everything but the damaged part",
            Saves::Part => "the earlier part",
            Saves::Nothing => "nothing",
        })
    }
}

struct Case {
    what: &'static str,
    hurt: fn(&mut Files),
    says: &'static str,
    does: Does,
    saves: Saves,
}

fn case(what: &'static str, hurt: fn(&mut Files), says: &'static str, does: Does, saves: Saves) -> Case {
    Case { what, hurt, says, does, saves }
}

fn middle(frames: &[Frame]) -> &Frame {
    let entries = files::entries(frames);
    entries[entries.len() / 2]
}

fn flip(bytes: &mut [u8], at: usize) {
    bytes[at] ^= 0x10;
}

pub fn flip_backend(disk: &mut Files) {
    disk.flip_value(&value(100));
}

fn use_backend(disk: &mut Files, copy: &str) {
    *disk.file(BACKEND) = disk.file(copy).clone();
}

/// Cases for a WAL with one segment, which begins at the first entry.
fn whole_log() -> Vec<Case> {
    use Does::*;
    use Saves::*;
    let (crc, frame) = ("wal: crc mismatch", "wal: unreadable record");
    vec![
        case("nothing", |_| {}, "recovered store from snapshot", ServesAll, All),
        case(
            "the last byte of the log is gone",
            |disk| disk.log(|log, _| log.truncate(log.len() - 1)),
            "repairing path",
            ServesAll,
            All,
        ),
        case(
            "the log ends in the middle of its last entry",
            |disk| disk.log(|log, frames| log.truncate(files::entries(frames).last().unwrap().data.end - 9)),
            "repairing path",
            ServesAllButLast,
            Part,
        ),
        case(
            "the last whole sector of the log is zeros",
            |disk| {
                disk.log(|log, _| {
                    let begin = (log.len() / 512 - 1) * 512;
                    log[begin..begin + 512].fill(0);
                });
            },
            crc,
            Refuses,
            Rest,
        ),
        case(
            "the first half of a record stands once more behind the log",
            |disk| {
                disk.log(|log, frames| {
                    let last = files::entries(frames).last().unwrap().at.clone();
                    log.extend_from_within(last.start..last.start + last.len() / 2);
                });
            },
            frame,
            Refuses,
            All,
        ),
        case(
            "zeros behind the log",
            |disk| disk.log(|log, _| log.resize(log.len() + 4096, 0)),
            "recovered store from snapshot",
            ServesAll,
            All,
        ),
        case(
            "something else behind the log",
            |disk| disk.log(|log, _| log.resize(log.len() + 100, 0xa5)),
            frame,
            Refuses,
            All,
        ),
        case(
            "a bit of an entry",
            |disk| disk.log(|log, frames| log[middle(frames).data.start + 99] ^= 1),
            crc,
            Refuses,
            All,
        ),
        case(
            "a bit of a record's checksum",
            |disk| disk.log(|log, frames| log[middle(frames).at.start + 12] ^= 1),
            crc,
            Refuses,
            All,
        ),
        case(
            "a bit of a record's length",
            |disk| disk.log(|log, frames| log[middle(frames).at.start] ^= 0x40),
            "wal: ",
            Refuses,
            All,
        ),
        case(
            "a bit of a length, so that the record seems to go on behind the end of the log",
            |disk| {
                disk.log(|log, frames| {
                    log[middle(frames).at.start + 2] ^= 0x10;
                    log.resize(log.len() + 4096, 0);
                });
            },
            frame,
            Refuses,
            All,
        ),
        case(
            "the same in the last record",
            |disk| {
                disk.log(|log, frames| {
                    log[frames.last().unwrap().at.start + 1] ^= 4;
                    log.resize(log.len() + 4096, 0);
                });
            },
            frame,
            Refuses,
            All,
        ),
        case(
            "a bit of a record's kind",
            |disk| disk.log(|log, frames| log[middle(frames).at.start + 9] ^= 1),
            "unexpected block type 3",
            Refuses,
            All,
        ),
        case(
            "a sector in the middle of the log is zeros",
            |disk| {
                disk.log(|log, _| {
                    let begin = log.len() / 1024 * 512;
                    log[begin..begin + 512].fill(0);
                });
            },
            crc,
            Refuses,
            All,
        ),
        case(
            "a record is missing",
            |disk| {
                disk.log(|log, frames| {
                    log.drain(middle(frames).at.clone());
                });
            },
            crc,
            Refuses,
            All,
        ),
        case(
            "a record stands there twice",
            |disk| {
                disk.log(|log, frames| {
                    let at = middle(frames).at.clone();
                    let twice = log[at.clone()].to_vec();
                    log.splice(at.end..at.end, twice);
                });
            },
            crc,
            Refuses,
            All,
        ),
        case(
            "the second half of the log is gone",
            |disk| disk.log(|log, frames| log.truncate(middle(frames).at.start)),
            "the end of the log is lost",
            Refuses,
            Part,
        ),
        case(
            "a bit of the log's first record",
            |disk| disk.log(|log, _| log[25] ^= 1),
            "whose it is",
            Refuses,
            All,
        ),
        case("the log is empty", |disk| disk.log(|log, _| log.clear()), frame, Refuses, Part),
        case(
            "the log ends in the middle of its last entry, which `db` has",
            |disk| {
                use_backend(disk, NEWER);
                disk.log(|log, frames| log.truncate(files::entries(frames).last().unwrap().data.end - 9));
            },
            "continuing from member/snap/db",
            ServesAll,
            All,
        ),
        case("a bit of a value in `db`", flip_backend, "wrong checksum", ServesAll, All),
        case(
            "a bit of the newest meta page of `db`",
            Files::flip_newest_meta_page,
            "recovered store from snapshot",
            ServesAll,
            All,
        ),
        case(
            "a bit of both meta pages of `db`",
            |disk| [30, 4096 + 30].into_iter().for_each(|at| flip(disk.file(BACKEND), at)),
            "no sound page of metadata",
            ServesAll,
            All,
        ),
        case(
            "the end of `db` is gone",
            |disk| {
                let backend = disk.file(BACKEND);
                backend.truncate(backend.len() - 4096);
            },
            "reading the log from its beginning instead",
            ServesAll,
            All,
        ),
        case("`db` is empty", |disk| disk.file(BACKEND).clear(), "booted", ServesAll, All),
        case("`db` is gone", Files::remove_backend, "booted", ServesAll, All),
        case(
            "an older `db` in its place",
            |disk| use_backend(disk, OLDER),
            "recovered store from snapshot",
            ServesAll,
            All,
        ),
        case(
            "all of `member/snap` is gone",
            |disk| disk.0.retain(|name, _| !name.starts_with("member/snap")),
            "booted",
            ServesAll,
            All,
        ),
        case(
            "the `.snap` files are gone",
            |disk| disk.0.retain(|name, _| !name.ends_with(".snap")),
            "recovered store from snapshot",
            ServesAll,
            All,
        ),
        case(
            "a bit of each `.snap` file",
            |disk| {
                let small = disk.0.iter_mut().filter(|(name, _)| name.ends_with(".snap"));
                small.for_each(|(_, file)| flip(file, 9));
            },
            "recovered store from snapshot",
            ServesAll,
            All,
        ),
        case(
            "a draft of a snapshot was left",
            |disk| {
                let part = disk.file(BACKEND)[..9000].to_vec();
                disk.0.insert("member/snap/tmp.00000000000000ff.snap.db".to_string(), part);
            },
            "recovered store from snapshot",
            ServesAll,
            All,
        ),
    ]
}

/// Cases for a WAL with several segments, whose oldest segments have been purged.
fn shortened_log() -> Vec<Case> {
    use Does::*;
    use Saves::*;
    vec![
        case("nothing", |_| {}, "recovered store from snapshot", ServesAll, All),
        case(
            "a bit of an entry in the oldest segment",
            |disk| disk.segment(0, |log, frames| log[middle(frames).data.start + 99] ^= 1),
            "wal: crc mismatch",
            Refuses,
            All,
        ),
        case(
            "the oldest segment is gone",
            |disk| disk.remove_segment(0),
            "recovered store from snapshot",
            ServesAll,
            All,
        ),
        case(
            "the end of a segment that is not the last is gone",
            |disk| disk.segment(1, |log, _| log.truncate(log.len() - 9)),
            "wal: ",
            Refuses,
            All,
        ),
        case(
            "the last segment but one is gone",
            |disk| disk.remove_segment(disk.segments().len() - 2),
            "no snapshot to start from",
            Refuses,
            Rest,
        ),
        case(
            "a bit of the first record of the last segment",
            |disk| disk.log(|log, _| log[11] ^= 1),
            "wal: ",
            Refuses,
            All,
        ),
        case(
            "a bit of the newest meta page of `db`",
            Files::flip_newest_meta_page,
            "recovered store from snapshot",
            ServesAll,
            All,
        ),
        case("a bit of a value in `db`", flip_backend, "wrong checksum", Refuses, Rest),
        case("`db` is gone", Files::remove_backend, "member/snap/db is missing", Refuses, Rest),
        case(
            "an older `db` in its place",
            |disk| use_backend(disk, OLDER),
            "no snapshot to start from",
            Refuses,
            Rest,
        ),
    ]
}

async fn everything(node: &TestNode) -> (i64, State) {
    let everything =
        pb::RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..Default::default() };
    let reply = node.range(everything).await.unwrap();
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let pairs = reply.kvs.iter().map(|pair| (text(&pair.key), text(&pair.value)));
    (reply.header.unwrap().revision, pairs.collect())
}

async fn write_some(cluster: &Cluster, node: &TestNode, writes: Range<usize>) {
    for write in writes {
        cluster.put(node, &key(write), &value(write)).await.unwrap();
    }
}

pub async fn write_all(cluster: &Cluster, node: &TestNode) {
    write_some(cluster, node, 0..WRITES).await;
    // Wait for the checkpoint that the last writes cause.
    cluster.sleep(Span::secs(1)).await;
}

/// Starts a member on the damaged disk. Returns its behaviour and its messages.
async fn start_on(cluster: &Cluster, config: &Config, disk: Files) -> (Does, String) {
    cluster.replace_files(config.me.id, disk.0);
    match cluster.start(config).await {
        Ok(node) => {
            node.ready().await;
            let (revision, found) = everything(&node).await;
            assert_eq!(found, state_at(revision), "revision {revision} is as it was");
            let does = match LAST - revision {
                0 => Does::ServesAll,
                1..5 => Does::ServesAllButLast,
                _ => panic!("revision {revision} of {LAST} is served: {:?}", cluster.lines()),
            };
            (does, cluster.lines().join("\n"))
        }
        Err(why) => (Does::Refuses, format!("{}\n{why}", cluster.lines().join("\n"))),
    }
}

/// Salvages `disk` and classifies the result. `writes` maps each write that is still in the WAL to its entry's index.
fn saved(disk: &Files, writes: &BTreeMap<usize, u64>) -> Saves {
    let (backend, wal) = (|| disk.sound_backend(), disk.wal());
    let options = |stop_at_first_loss| SalvageOptions { stop_at_first_loss, ..SalvageOptions::default() };
    let load = |salvaged: SalvagedState| {
        let SalvagedState { view, log_position, report, .. } = salvaged;
        let (revision, found) = files::contents(&LoadedState { view, log_position, storage_version: None });
        (revision, found, report.lost_ranges)
    };
    let Some((revision, found, lost)) = salvage(backend(), &wal, options(false)).unwrap().map(load) else {
        return Saves::Nothing;
    };
    let is_lost = |write: &usize| {
        // Purged entries directly precede the first remaining entry.
        let (first, first_index) = writes.first_key_value().unwrap();
        let index = writes.get(write).copied().unwrap_or_else(|| first_index - (first - write) as u64);
        lost.iter().any(|lost| lost.contains(&index))
    };
    if !(0..WRITES).any(|write| is_lost(&write)) {
        assert_eq!(found, state_at(revision), "revision {revision} is as it was");
        return if revision == LAST { Saves::All } else { Saves::Part };
    }
    let left = (0..WRITES).filter(|write| !is_lost(write));
    let left: State = left.map(|write| (key(write), value(write))).collect();
    assert_eq!(found, left, "only {lost:?} is missing");
    if let Some((revision, found, _)) = salvage(backend(), &wal, options(true)).unwrap().map(load) {
        assert_eq!(found, state_at(revision), "revision {revision} is as it was");
    }
    Saves::Rest
}

fn lone_member(title: &str, cases: Vec<Case>, segment_bytes: u64) {
    let config =
        Config { snapshot_count: 40, snapshot_catchup_entries: 5, segment_bytes, ..configs(1).remove(0) };
    let written = config.clone();
    let sound = simulate(async move |cluster| {
        let node = cluster.ready(&written).await;
        let backend = || cluster.files(written.me.id).remove(BACKEND).unwrap();
        write_some(cluster, &node, 0..WRITES / 2).await;
        let older = backend();
        write_some(cluster, &node, WRITES / 2..WRITES).await;
        let lagging = backend();
        cluster.sleep(Span::secs(2)).await;
        cluster.kill(written.me.id);
        let mut files = cluster.files(written.me.id);
        // Use the lagging backend: a current backend would mask the loss of the last writes from the WAL.
        files.extend([(OLDER.into(), older), (BACKEND.into(), lagging), (NEWER.into(), backend())]);
        Files(files)
    });
    assert!(sound.sound_backend().unwrap().view.keyspace.revision() < LAST - 5);

    let writes = sound.writes("written as ");
    let (mut rows, mut wrong) = (Vec::new(), Vec::new());
    for Case { what, hurt, says, does, saves } in cases {
        let mut disk = Files(sound.0.clone());
        hurt(&mut disk);
        let (saved, config) = (saved(&disk, &writes), config.clone());
        let (did, said) = simulate(async move |cluster| start_on(cluster, &config, disk).await);
        if (did, saved) != (does, saves) || !said.contains(says) {
            wrong.push(format!("{what}: {did:?}, {saved:?}; {says:?} in {said}"));
        }
        rows.push(format!("| {what} | `{}` | {does} | {saves} |", says.trim()));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
    let head = "| damage | the member says | and | `etcdutl salvage` saves |\n|---|---|---|---|";
    files::page(title, head, &rows);
}

#[test]
fn a_lone_member_with_its_whole_log() {
    lone_member("A lone member with its whole log", whole_log(), 64_000_000);
}

#[test]
fn a_lone_member_without_its_first_entries() {
    lone_member("A lone member whose first entries are forgotten", shortened_log(), 6_000);
}
