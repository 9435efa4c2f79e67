//! Loads files written by real etcd members, and compares them with the state that the members reported.
use crate::MemberId;
use crate::checkpoint::{
    Inspector, LogPosition, import_etcd_member, new_cluster, snap,
    testing::{image, load, walk},
};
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
        db: include_bytes!("../../../tests/data/bolt/3.4.23.db"),
        snapshot: include_bytes!("../../../tests/data/bolt/3.4.23.snapshot"),
    },
    Fixture {
        version: "3.5.1",
        db: include_bytes!("../../../tests/data/bolt/3.5.1.db"),
        snapshot: include_bytes!("../../../tests/data/bolt/3.5.1.snapshot"),
    },
    Fixture {
        version: "3.7.1",
        db: include_bytes!("../../../tests/data/bolt/3.7.1.db"),
        snapshot: include_bytes!("../../../tests/data/bolt/3.7.1.snapshot"),
    },
    Fixture {
        version: "3.7.1-snapcount20",
        db: include_bytes!("../../../tests/data/bolt/3.7.1-snapcount20.db"),
        snapshot: include_bytes!("../../../tests/data/bolt/3.7.1-snapcount20.snapshot"),
    },
];

/// The fields of this etcd version's line in `expected.txt`, which lists what the real members reported.
fn expected_fields(version: &str) -> Vec<&'static str> {
    let table = include_str!("../../../tests/data/wal/expected.txt");
    let line = table.lines().find(|line| line.split(' ').next() == Some(version));
    line.expect("a line per version").split(' ').collect()
}

#[test]
fn real_files_have_the_state_that_their_members_reported() {
    for Fixture { version, db, snapshot } in FIXTURES {
        let line = expected_fields(version);
        let number = |at: usize| line[line.len() - at].parse::<i64>().expect("a number");
        let (hash, compact_revision, revision) = (number(1), number(2), number(3));
        let member = MemberId(line[1].parse().expect("a number"));
        for (kind, file) in [("db", db), ("snapshot", snapshot)] {
            let label = format!("{kind} of {version}");
            let loaded = load(file).unwrap_or_else(|damage| panic!("{label}: {damage}"));
            let view = &loaded.view;
            let response = view.keyspace.hash_kv(0).expect("the newest state can be read");
            assert_eq!(i64::from(response.hash), hash, "{label}");
            assert_eq!(
                (response.compact_revision, response.hash_revision),
                (compact_revision, revision),
                "{label}"
            );
            assert_eq!(view.keyspace.len(), 33, "{label}");
            let attached: Vec<&[u8]> = view.leases.iter().flat_map(|(_, lease)| lease.keys()).collect();
            assert_eq!(attached, [&b"/leased/a"[..], b"/leased/b"], "{label}");
            assert!(view.leases.iter().all(|(_, lease)| lease.ttl == 3600), "{label}");
            let users: Vec<String> =
                view.auth.users().map(|(name, _)| String::from_utf8_lossy(name).into_owned()).collect();
            let roles: Vec<String> =
                view.auth.roles().map(|(name, _)| String::from_utf8_lossy(name).into_owned()).collect();
            assert_eq!((users.join(" "), roles.join(" ")), ("alice root".into(), "reader root".into()));
            assert!(!view.auth.is_enabled() && view.alarms.is_empty() && view.removed.is_empty());
            let ids: Vec<MemberId> = view.members.iter().map(|member| member.id).collect();
            assert_eq!(ids, [member], "{label}");
            assert_eq!(view.members[0].name, "m1", "{label}");
            // Members of 3.5 publish their client URLs to the v2 store alone.
            let urls = (view.members[0].client_urls.len(), view.members[0].peer_urls.len());
            assert_eq!(urls, (usize::from(version != "3.5.1"), 1), "{label}");

            let reloaded = load(&image(view, &loaded.log_position)).expect("our own file");
            assert_eq!(reloaded.view.keyspace.hash_kv(0), view.keyspace.hash_kv(0), "{label}");
            assert_eq!(reloaded.log_position, loaded.log_position, "{label}");
            assert_eq!((&reloaded.view.members, &reloaded.view.alarms), (&view.members, &view.alarms));
        }
    }
}

#[test]
fn inspection_agrees_with_etcdutl() {
    for (at, hash) in [(1, 1_251_084_272), (2, 1_455_914_707), (3, 1_954_211_406)] {
        let Fixture { version, snapshot, .. } = FIXTURES[at];
        let inspector = walk(Inspector::new(snapshot.len() as u64), snapshot).expect("a sound file");
        let inspection = inspector.finish().expect("a sound file");
        assert_eq!(inspection.hash, hash, "{version}");
        assert_eq!((inspection.revision, inspection.loaded.view.keyspace.len()), (56, 33), "{version}");
        assert_eq!(inspection.size, snapshot.len() as u64 - 32, "{version}");
        assert!(!inspection.has_unknown_data, "{version}");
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
    for revision_bump in [None, Some(1000)] {
        let members = Vec::from([member(9), member(4)]);
        let member_files =
            new_cluster(loaded.clone(), members, MemberId(9), revision_bump).expect("there is room");
        let file = image(&member_files.view, &member_files.log_position);
        let reloaded = load(&file).expect("our own file");
        assert_eq!((reloaded.log_position.index, reloaded.log_position.term), (2, 1));
        assert_eq!(reloaded.log_position.conf_state.voters, [4, 9]);
        assert!(reloaded.view.members.iter().map(|member| member.id.0).eq([4, 9]));
        let keyspace = &reloaded.view.keyspace;
        match revision_bump {
            None => assert_eq!(keyspace.hash_kv(0), hash),
            Some(_) => {
                assert_eq!((keyspace.revision(), keyspace.compact_revision()), (1056, 1056));
                assert_eq!(keyspace.hash_kv(56), Err(crate::ClientError::Compacted));
                assert_eq!(keyspace.len(), 34, "the pairs, and the record that takes up the revision");
            }
        }
        let mut reader = wal::Reader::new(SeededBugs::NONE);
        reader.read_segment(member_files.segment.0, &member_files.segment.1, true).expect("a sound segment");
        let wal = reader.finish().expect("a whole log");
        assert_eq!((wal.hard_state.vote, wal.hard_state.commit, wal.last_index()), (4, 2, 2));
        let start = wal::CheckpointPosition { index: 2, term: 1 };
        assert_eq!(wal.committed_checkpoints().last(), Some(start));
        assert_eq!(wal.check_continues_from(start), Ok(()));
        assert_eq!(snap::parse_name(&member_files.snap.0), Some((1, 2)));
        let snap = snap::decode(&member_files.snap.1).expect("our own file");
        assert_eq!(snap.metadata.conf_state, member_files.log_position.conf_state);
    }
    assert!(new_cluster(loaded, Vec::from([member(4)]), MemberId(4), Some(i64::MAX)).is_none());
}

/// A WAL written by `snapshot restore`, in any version of etcd or detcd, must be recognised by its shape. Nothing else
/// in the WAL shows that the state exists only in the backend file.
#[test]
fn a_restored_wal_is_recognised() {
    use crate::{SeededBugs, wal};
    let read = |bytes: &[u8]| {
        let mut reader = wal::Reader::new(SeededBugs::NONE);
        reader.read_segment(wal::SegmentName::default(), bytes, true).expect("a sound segment");
        reader.finish().expect("a whole log")
    };
    let restored: [&[u8]; 5] = [
        include_bytes!("../../../tests/data/wal/restored-3.4.23.wal"),
        include_bytes!("../../../tests/data/wal/restored-3.5.1.wal"),
        include_bytes!("../../../tests/data/wal/restored-3.6.14.wal"),
        include_bytes!("../../../tests/data/wal/restored-3.7.1.wal"),
        include_bytes!("../../../tests/data/wal/restored-detcd.wal"),
    ];
    for wal in restored.map(read) {
        let start = wal::CheckpointPosition { index: 1, term: 1 };
        assert_eq!((wal.restored_snapshot, wal.entries.len()), (Some(start), 1));
        assert_eq!(wal.check_continues_from(start), Ok(()));
        let reason = wal
            .check_continues_from(wal::CheckpointPosition::default())
            .expect_err("only the image has the state");
        assert!(
            reason.to_string().starts_with("wal: only a snapshot holds the state at entry 1"),
            "{reason}"
        );
    }
    let bootstrapped_wals: [&[u8]; 2] = [
        include_bytes!("../../../tests/data/wal/3.4.23.wal"),
        include_bytes!("../../../tests/data/wal/3.7.1.wal"),
    ];
    for wal in bootstrapped_wals.map(read) {
        assert_eq!(
            (wal.restored_snapshot, wal.check_continues_from(wal::CheckpointPosition::default())),
            (None, Ok(()))
        );
    }
}

/// Importing a stopped etcd member's data directory preserves its state, log position and identity.
#[test]
fn a_real_etcd_data_dir_is_imported() {
    use crate::{SeededBugs, wal};
    let wals: [&[u8]; 4] = [
        include_bytes!("../../../tests/data/wal/3.4.23.wal"),
        include_bytes!("../../../tests/data/wal/3.5.1.wal"),
        include_bytes!("../../../tests/data/wal/3.7.1.wal"),
        include_bytes!("../../../tests/data/wal/3.7.1-snapcount20.wal"),
    ];
    for (Fixture { version, db, .. }, wal) in FIXTURES.into_iter().zip(wals) {
        let line = expected_fields(version);
        let (hash, id): (u32, u64) = (line[7].parse().expect("a number"), line[1].parse().expect("a number"));
        let mut reader = wal::Reader::new(SeededBugs::NONE);
        reader.read_segment(wal::SegmentName::default(), wal, true).expect("a sound segment");
        let wal = reader.finish().expect("a whole log");
        let snap_file =
            snap::decode(include_bytes!("../../../tests/data/bolt/3.7.1-snapcount20.snap")).expect("a file");
        let snap_file = (version == "3.7.1-snapcount20").then_some(snap_file);
        let member_files = import_etcd_member(load(db).expect("a sound file"), &wal, snap_file.as_ref())
            .unwrap_or_else(|reason| panic!("{version}: {reason}"));
        let view = &member_files.view;
        assert_eq!(view.keyspace.hash_kv(0).expect("the newest").hash, hash, "{version}");
        let member = view.members.first().expect("one member");
        assert_eq!((member.id.0, member.name.as_str(), member.client_urls.len()), (id, "m1", 1), "{version}");
        let LogPosition { index, term, conf_state } = &member_files.log_position;
        assert_eq!((*index, *term), (wal.hard_state.commit, 2), "{version}");
        assert_eq!(conf_state.voters, [id], "{version}");
        let mut reader = wal::Reader::new(SeededBugs::NONE);
        reader.read_segment(member_files.segment.0, &member_files.segment.1, true).expect("a sound segment");
        let new = reader.finish().expect("a whole log");
        assert_eq!(new.metadata, wal.metadata, "{version}");
        let start = wal::CheckpointPosition { index: *index, term: *term };
        assert_eq!(
            (new.committed_checkpoints().last(), new.check_continues_from(start)),
            (Some(start), Ok(())),
            "{version}"
        );

        // If the backend lags behind the WAL, the import applies the missing entries.
        let mut lagging_backend = load(db).expect("a sound file");
        let mut edited_wal = wal.clone();
        let next_index = wal.hard_state.commit + 1;
        let put = PutRequest { key: "more".into(), value: "v".into(), ..Default::default() };
        let request = InternalRaftRequest { put: Some(put), ..Default::default() };
        let entry = |data: Vec<u8>| Entry { index: next_index, term: 2, r#type: 0, data: Some(data.into()) };
        if lagging_backend.log_position.index == wal.last_index() {
            edited_wal.entries.push(entry(request.encode_to_vec()));
            edited_wal.hard_state.commit = next_index;
            let imported = import_etcd_member(lagging_backend.clone(), &edited_wal, snap_file.as_ref())
                .expect("one entry more");
            assert_eq!(imported.view.keyspace.revision(), view.keyspace.revision() + 1, "{version}");
            assert_eq!(imported.log_position.index, next_index);
            let grant = LeaseGrantRequest { id: 7, ttl: 1 };
            let request = InternalRaftRequest { lease_grant: Some(grant), ..Default::default() };
            edited_wal.entries.pop();
            edited_wal.entries.push(entry(request.encode_to_vec()));
            let imported = import_etcd_member(lagging_backend.clone(), &edited_wal, snap_file.as_ref())
                .expect("a lease more");
            let lease = imported.view.leases.get(7).expect("the lease");
            assert_eq!(lease.ttl, 1, "its time depends on the member that starts with the files");
            let v2_entry = |method: &str, path: &str| {
                let request = Request { method: method.into(), path: path.into(), ..Request::default() };
                entry(request.encode_to_vec())
            };
            edited_wal.entries.pop();
            edited_wal.entries.push(v2_entry("PUT", "/1/a"));
            let imported = import_etcd_member(lagging_backend.clone(), &edited_wal, snap_file.as_ref())
                .expect("keys of the v2 store are skipped");
            assert_eq!(
                (imported.view.keyspace.revision(), imported.log_position.index),
                (view.keyspace.revision(), next_index)
            );
            edited_wal.entries.pop();
            edited_wal.entries.push(v2_entry("DELETE", "/0/version"));
            let reason = import_etcd_member(lagging_backend.clone(), &edited_wal, snap_file.as_ref())
                .err()
                .expect("a write to the v2 store");
            assert!(reason.contains("of etcd's API before version 3"), "{reason}");
        }
        edited_wal.entries.drain(..edited_wal.entries.len() - 1);
        lagging_backend.log_position.index = 3;
        assert!(import_etcd_member(lagging_backend, &edited_wal, None).is_err(), "entries are missing");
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
fn a_real_snap_file_round_trips() {
    let file = include_bytes!("../../../tests/data/bolt/3.7.1-snapcount20.snap");
    let snapshot = snap::decode(file).expect("a sound file");
    assert_eq!((snapshot.metadata.term, snapshot.metadata.index), (2, 63));
    assert_eq!(snap::encode(&snapshot), file, "to the byte");
    let membership =
        snap::decode_v2_store(snapshot.data.as_deref().expect("a document")).expect("a document");
    let db = load(FIXTURES[3].db).expect("a sound file").view;
    assert_eq!(membership.members, **db.members);
    assert_eq!(membership.cluster_version.as_ref(), db.cluster_version.as_deref());

    let mut flipped = file.to_vec();
    flipped[100] ^= 1;
    assert_eq!(snap::decode(&flipped), Err(snap::Damage::Crc));
    assert_eq!(snap::decode(b""), Err(snap::Damage::Empty));
    assert_eq!(snap::decode(&[8, 0]), Err(snap::Damage::Empty));
}
