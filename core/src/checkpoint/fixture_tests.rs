//! Loads files written by real etcd members, and compares them with the state that the members reported.
use super::{
    Inspector, LogPosition, adopt, new_cluster, snap,
    testing::{image, load, walk},
};
use crate::MemberId;
use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};
use detcd_proto::{
    Message as _,
    etcdserverpb::{InternalRaftRequest, LeaseGrantRequest, PutRequest, Request},
    raftpb::Entry,
};

struct Fixture {
    version: &'static str,
    db: &'static [u8],
    snapshot: &'static [u8],
}

const FIXTURES: [Fixture; 4] = [
    Fixture {
        version: "3.4.23",
        db: include_bytes!("../../tests/data/bolt/3.4.23.db"),
        snapshot: include_bytes!("../../tests/data/bolt/3.4.23.snapshot"),
    },
    Fixture {
        version: "3.5.1",
        db: include_bytes!("../../tests/data/bolt/3.5.1.db"),
        snapshot: include_bytes!("../../tests/data/bolt/3.5.1.snapshot"),
    },
    Fixture {
        version: "3.7.1",
        db: include_bytes!("../../tests/data/bolt/3.7.1.db"),
        snapshot: include_bytes!("../../tests/data/bolt/3.7.1.snapshot"),
    },
    Fixture {
        version: "3.7.1-snapcount20",
        db: include_bytes!("../../tests/data/bolt/3.7.1-snapcount20.db"),
        snapshot: include_bytes!("../../tests/data/bolt/3.7.1-snapcount20.snapshot"),
    },
];

/// The fields of this etcd version's line in `expected.txt`, which lists what the real members reported.
fn expected(version: &str) -> Vec<&'static str> {
    let table = include_str!("../../tests/data/wal/expected.txt");
    let line = table.lines().find(|line| line.split(' ').next() == Some(version));
    line.expect("a line per version").split(' ').collect()
}

#[test]
fn real_files_have_the_state_that_their_members_reported() {
    for Fixture { version, db, snapshot } in FIXTURES {
        let line = expected(version);
        let number = |at: usize| line[line.len() - at].parse::<i64>().expect("a number");
        let (hash, bound, revision) = (number(1), number(2), number(3));
        let member = MemberId(line[1].parse().expect("a number"));
        for (kind, file) in [("db", db), ("snapshot", snapshot)] {
            let what = format!("{kind} of {version}");
            let loaded = load(file).unwrap_or_else(|damage| panic!("{what}: {damage}"));
            let view = &loaded.view;
            let answer = view.keyspace.hash_kv(0).expect("the newest state can be read");
            assert_eq!(i64::from(answer.hash), hash, "{what}");
            assert_eq!((answer.compact_revision, answer.hash_revision), (bound, revision), "{what}");
            assert_eq!(view.keyspace.len(), 33, "{what}");
            let attached: Vec<&[u8]> =
                view.leases.iter().flat_map(|(_, lease)| lease.keys()).map(|key| &key[..]).collect();
            assert_eq!(attached, [&b"/leased/a"[..], b"/leased/b"], "{what}");
            assert!(view.leases.iter().all(|(_, lease)| lease.ttl == 3600), "{what}");
            let users: Vec<String> =
                view.auth.users().map(|(name, _)| String::from_utf8_lossy(name).into_owned()).collect();
            let roles: Vec<String> =
                view.auth.roles().map(|(name, _)| String::from_utf8_lossy(name).into_owned()).collect();
            assert_eq!((users.join(" "), roles.join(" ")), ("alice root".into(), "reader root".into()));
            assert!(!view.auth.is_enabled() && view.alarms.is_empty() && view.removed.is_empty());
            let ids: Vec<MemberId> = view.members.iter().map(|member| member.id).collect();
            assert_eq!(ids, [member], "{what}");
            assert_eq!(view.members[0].name, "m1", "{what}");
            // Members of 3.5 publish their client URLs to the v2 store alone.
            let urls = (view.members[0].client_urls.len(), view.members[0].peer_urls.len());
            assert_eq!(urls, (usize::from(version != "3.5.1"), 1), "{what}");

            let again = load(&image(view, &loaded.log_position)).expect("our own file");
            assert_eq!(again.view.keyspace.hash_kv(0), view.keyspace.hash_kv(0), "{what}");
            assert_eq!(again.log_position, loaded.log_position, "{what}");
            assert_eq!((&again.view.members, &again.view.alarms), (&view.members, &view.alarms));
        }
    }
}

#[test]
fn inspection_agrees_with_etcdutl() {
    for (at, hash) in [(1, 1_251_084_272), (2, 1_455_914_707), (3, 1_954_211_406)] {
        let Fixture { version, snapshot, .. } = FIXTURES[at];
        let walked = walk(Inspector::new(snapshot.len() as u64), snapshot).expect("a sound file");
        let found = walked.finish().expect("a sound file");
        assert_eq!(found.hash, hash, "{version}");
        assert_eq!((found.revision, found.loaded.view.keyspace.len()), (56, 33), "{version}");
        assert_eq!(found.size, snapshot.len() as u64 - 32, "{version}");
        assert!(!found.has_unknown_data, "{version}");
    }
}

#[test]
fn a_snapshot_is_restored_as_a_new_cluster() {
    use crate::{Member, SeededBugs, wal};
    let loaded = load(FIXTURES[2].snapshot).expect("a sound file");
    let hash = loaded.view.keyspace.hash_kv(0);
    let member = |id: u64| Member {
        id: MemberId(id),
        name: format!("m{id}"),
        peer_urls: Vec::from([format!("http://m{id}:2380")]),
        client_urls: Vec::new(),
        is_learner: false,
    };
    for skip in [None, Some(1000)] {
        let members = Vec::from([member(9), member(4)]);
        let founding = new_cluster(loaded.clone(), members, MemberId(9), skip).expect("there is room");
        let file = image(&founding.view, &founding.log_position);
        let again = load(&file).expect("our own file");
        assert_eq!((again.log_position.index, again.log_position.term), (2, 1));
        assert_eq!(again.log_position.conf_state.voters, [4, 9]);
        assert!(again.view.members.iter().map(|member| member.id.0).eq([4, 9]));
        let keyspace = &again.view.keyspace;
        match skip {
            None => assert_eq!(keyspace.hash_kv(0), hash),
            Some(_) => {
                assert_eq!((keyspace.revision(), keyspace.compact_revision()), (1056, 1056));
                assert_eq!(keyspace.hash_kv(56), Err(crate::ClientError::Compacted));
                assert_eq!(keyspace.len(), 34, "the pairs, and the record that takes up the revision");
            }
        }
        let mut reader = wal::Reader::new(SeededBugs::NONE);
        reader.segment(founding.segment.0, &founding.segment.1, true).expect("a sound segment");
        let log = reader.finish().expect("a whole log");
        assert_eq!((log.hard_state.vote, log.hard_state.commit, log.last_index()), (4, 2, 2));
        let start = wal::Start { index: 2, term: 1 };
        assert_eq!(log.starts().last(), Some(start));
        assert_eq!(log.check(start), Ok(()));
        assert_eq!(snap::parse_name(&founding.snap.0), Some((1, 2)));
        let snap = snap::decode(&founding.snap.1).expect("our own file");
        assert_eq!(snap.metadata.conf_state, founding.log_position.conf_state);
    }
    assert!(new_cluster(loaded, Vec::from([member(4)]), MemberId(4), Some(i64::MAX)).is_none());
}

/// A WAL written by `snapshot restore`, in any version of etcd or detcd, must be recognised by its shape. Nothing else
/// in the WAL shows that the state exists only in the backend file.
#[test]
fn a_restored_log_is_recognised() {
    use crate::{SeededBugs, wal};
    let read = |bytes: &[u8]| {
        let mut reader = wal::Reader::new(SeededBugs::NONE);
        reader.segment(wal::SegmentName::default(), bytes, true).expect("a sound segment");
        reader.finish().expect("a whole log")
    };
    let restored: [&[u8]; 5] = [
        include_bytes!("../../tests/data/wal/restored-3.4.23.wal"),
        include_bytes!("../../tests/data/wal/restored-3.5.1.wal"),
        include_bytes!("../../tests/data/wal/restored-3.6.14.wal"),
        include_bytes!("../../tests/data/wal/restored-3.7.1.wal"),
        include_bytes!("../../tests/data/wal/restored-detcd.wal"),
    ];
    for log in restored.map(read) {
        let start = wal::Start { index: 1, term: 1 };
        assert_eq!((log.restored, log.entries.len()), (Some(start), 1));
        assert_eq!(log.check(start), Ok(()));
        let why = log.check(wal::Start::default()).expect_err("only the image has the state");
        assert!(why.to_string().starts_with("wal: only a snapshot holds the state at entry 1"), "{why}");
    }
    let founded: [&[u8]; 2] =
        [include_bytes!("../../tests/data/wal/3.4.23.wal"), include_bytes!("../../tests/data/wal/3.7.1.wal")];
    for log in founded.map(read) {
        assert_eq!((log.restored, log.check(wal::Start::default())), (None, Ok(())));
    }
}

/// Importing a stopped etcd member's data directory preserves its state, log position and identity.
#[test]
fn a_real_members_directory_is_adopted() {
    use crate::{SeededBugs, wal};
    let logs: [&[u8]; 4] = [
        include_bytes!("../../tests/data/wal/3.4.23.wal"),
        include_bytes!("../../tests/data/wal/3.5.1.wal"),
        include_bytes!("../../tests/data/wal/3.7.1.wal"),
        include_bytes!("../../tests/data/wal/3.7.1-snapcount20.wal"),
    ];
    for (Fixture { version, db, .. }, log) in FIXTURES.into_iter().zip(logs) {
        let line = expected(version);
        let (hash, id): (u32, u64) = (line[7].parse().expect("a number"), line[1].parse().expect("a number"));
        let mut reader = wal::Reader::new(SeededBugs::NONE);
        reader.segment(wal::SegmentName::default(), log, true).expect("a sound segment");
        let log = reader.finish().expect("a whole log");
        let small =
            snap::decode(include_bytes!("../../tests/data/bolt/3.7.1-snapcount20.snap")).expect("a file");
        let small = (version == "3.7.1-snapcount20").then_some(small);
        let founding = adopt(load(db).expect("a sound file"), &log, small.as_ref())
            .unwrap_or_else(|why| panic!("{version}: {why}"));
        let view = &founding.view;
        assert_eq!(view.keyspace.hash_kv(0).expect("the newest").hash, hash, "{version}");
        let member = view.members.first().expect("one member");
        assert_eq!((member.id.0, member.name.as_str(), member.client_urls.len()), (id, "m1", 1), "{version}");
        let LogPosition { index, term, conf_state } = &founding.log_position;
        assert_eq!((*index, *term), (log.hard_state.commit, 2), "{version}");
        assert_eq!(conf_state.voters, [id], "{version}");
        let mut reader = wal::Reader::new(SeededBugs::NONE);
        reader.segment(founding.segment.0, &founding.segment.1, true).expect("a sound segment");
        let new = reader.finish().expect("a whole log");
        assert_eq!(new.metadata, log.metadata, "{version}");
        let start = wal::Start { index: *index, term: *term };
        assert_eq!((new.starts().last(), new.check(start)), (Some(start), Ok(())), "{version}");

        // If the backend lags behind the WAL, the import applies the missing entries.
        let mut early = load(db).expect("a sound file");
        let mut cut = log.clone();
        let beyond = log.hard_state.commit + 1;
        let put = PutRequest { key: "more".into(), value: "v".into(), ..Default::default() };
        let request = InternalRaftRequest { put: Some(put), ..Default::default() };
        let entry = |data: Vec<u8>| Entry { index: beyond, term: 2, r#type: 0, data: Some(data.into()) };
        if early.log_position.index == log.last_index() {
            cut.entries.push(entry(request.encode_to_vec()));
            cut.hard_state.commit = beyond;
            let on = adopt(early.clone(), &cut, small.as_ref()).expect("one entry more");
            assert_eq!(on.view.keyspace.revision(), view.keyspace.revision() + 1, "{version}");
            assert_eq!(on.log_position.index, beyond);
            let grant = LeaseGrantRequest { id: 7, ttl: 1 };
            let request = InternalRaftRequest { lease_grant: Some(grant), ..Default::default() };
            cut.entries.pop();
            cut.entries.push(entry(request.encode_to_vec()));
            let on = adopt(early.clone(), &cut, small.as_ref()).expect("a lease more");
            let lease = on.view.leases.get(7).expect("the lease");
            assert_eq!(lease.ttl, 1, "its time depends on the member that starts with the files");
            let older = |method: &str, path: &str| {
                let request = Request { method: method.into(), path: path.into(), ..Request::default() };
                entry(request.encode_to_vec())
            };
            cut.entries.pop();
            cut.entries.push(older("PUT", "/1/a"));
            let on = adopt(early.clone(), &cut, small.as_ref()).expect("keys of the v2 store are skipped");
            assert_eq!(
                (on.view.keyspace.revision(), on.log_position.index),
                (view.keyspace.revision(), beyond)
            );
            cut.entries.pop();
            cut.entries.push(older("DELETE", "/0/version"));
            let why = adopt(early.clone(), &cut, small.as_ref()).err().expect("a write to the v2 store");
            assert!(why.contains("of etcd's API before version 3"), "{why}");
        }
        cut.entries.drain(..cut.entries.len() - 1);
        early.log_position.index = 3;
        assert!(adopt(early, &cut, None).is_err(), "entries are missing");
    }
}

#[test]
fn real_files_have_a_log_position() {
    let log_position = |at: usize| {
        let loaded = load(FIXTURES[at].db).expect("a sound file");
        let log_position = loaded.log_position;
        let version = loaded.view.cluster_version.as_deref().cloned();
        (
            log_position.index,
            log_position.term,
            log_position.conf_state.voters.len(),
            version,
            loaded.storage_version,
        )
    };
    let text = |text: &str| Some(String::from(text));
    // Before etcd 3.5, a backend stores the consistent index, but no term or conf state.
    assert_eq!(log_position(0), (69, 0, 0, text("3.4.0"), None));
    assert_eq!(log_position(1), (70, 2, 1, text("3.5.0"), None));
    assert_eq!(log_position(2), (70, 2, 1, text("3.7.0"), text("3.7.0")));
}

#[test]
fn a_real_snapshot_file_is_read_and_written_alike() {
    let file = include_bytes!("../../tests/data/bolt/3.7.1-snapcount20.snap");
    let snapshot = snap::decode(file).expect("a sound file");
    assert_eq!((snapshot.metadata.term, snapshot.metadata.index), (2, 63));
    assert_eq!(snap::encode(&snapshot), file, "to the byte");
    let said = snap::read_document(snapshot.data.as_deref().expect("a document")).expect("a document");
    let db = load(FIXTURES[3].db).expect("a sound file").view;
    assert_eq!(said.members, **db.members);
    assert_eq!(said.cluster_version.as_ref(), db.cluster_version.as_deref());

    let mut flipped = file.to_vec();
    flipped[100] ^= 1;
    assert_eq!(snap::decode(&flipped), Err(snap::Damage::Crc));
    assert_eq!(snap::decode(b""), Err(snap::Damage::Empty));
    assert_eq!(snap::decode(&[8, 0]), Err(snap::Damage::Empty));
}
