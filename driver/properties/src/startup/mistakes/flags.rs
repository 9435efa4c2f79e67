//! Flags that stay in a unit file: `--force-new-cluster`, an old `--wal-dir`, and `--archive-restore` with an unsuitable archive.
use super::super::{
    host::{SimHost, Time, WALL_MS},
    procedure::{DATA_DIR, FEATURES, Setup},
    refused_if,
    server::{self, Log, files},
};
use bytes::Bytes;
use detcd_archive::{
    Answer, ChainId, ChainName, Claim, FileName, Listing, Marker, Memory, Object, Owner, Point, Store,
    StoreError,
};
use detcd_core::wal::Writer;
use detcd_driver::startup::{Files, Flags, ForceMode, ForceNewCluster, restored};
use detcd_proto::{etcdserverpb::Metadata, raftpb::Entry, walpb};
use detcd_runtime_sim::{
    Rng,
    file_system::{CallError, Errno, MemoryFileSystem},
    founder,
};
use detcd_testkit::{property::same, shared::Shared};
use std::{path::Path, sync::Arc};

/// Two upload intervals, and the time for an upload.
const QUIET_MS: u64 = 4_000;

/// `--force-new-cluster-once` acts only if the previous start had neither flag.
pub fn check_forcing(rng: &mut Rng) -> Result<(), String> {
    let (system, host, mut starts) = (MemoryFileSystem::new(FEATURES), SimHost::default(), Vec::new());
    for _ in 0..8 {
        let (force, log) =
            (*rng.pick(&[ForceMode::Never, ForceMode::Once, ForceMode::Always]), Log::default());
        let (sink, has_data) = (log.sink(), !starts.is_empty());
        let fs = Files { log: &sink, ..files(&system) };
        let had_flag = starts.last().is_some_and(|last| *last != ForceMode::Never);
        let method = *rng.pick(&["FileSystem::stat", "FileSystem::unlink", "FileSystem::open"]);
        system.fail_call(CallError { method, after: 0, errno: Errno::Io });
        let start = || ForceNewCluster::new(fs, Path::new(DATA_DIR), force, has_data);
        let forcing = start().or_else(|_| start())?;
        host.run(forcing.persist_marker(fs, &host));
        starts.push(force);
        let (is_once, is_always) = (force == ForceMode::Once, force == ForceMode::Always);
        let what = format!("the last of the starts {starts:?}, with EIO in {method}, forces a new cluster");
        same(&what, forcing.is_due, has_data && (is_always || is_once && !had_flag))?;
        log.require(&[("is still set", is_always && had_flag), ("has acted before", is_once && had_flag)])?;
    }
    Ok(())
}

/// A restored member accepts a WAL that records its snapshot, or that is purged beyond the snapshot.
pub fn check_wal_of_restore(setup: &Setup, rng: &mut Rng) -> Result<(), String> {
    let (system, member) = (MemoryFileSystem::new(FEATURES), setup.restored());
    let (fs, restored_at) = (files(&system), (member.log_position.index, member.log_position.term));
    restored::write(fs, member, DATA_DIR.as_ref(), "/lost".as_ref())?;
    fs.remove_all("/lost".as_ref())?;
    let [index, term, first] =
        [restored_at.0, restored_at.1, restored_at.0 + 1].map(|low| low + rng.below(2));
    let mut writer = Writer::create(&Metadata { node_id: 1, cluster_id: 1 }, 1);
    // The first segment is purged.
    writer.take_write();
    writer.mark_checkpoint(&walpb::Snapshot { index, term, conf_state: None });
    writer.save(&[Entry { index: first, term, ..Entry::default() }], None);
    let (segment, bytes) = writer.take_write().ok_or("nothing was written")?;
    fs.create_dir_all("/wal".as_ref())?;
    fs.write(&Path::new("/wal").join(segment.file_name()), &bytes)?;
    let fits = (index, term) == restored_at || index.min(first - 1) > restored_at.0;
    let result = server::admit(&system, fs, &SimHost::default(), server::flags(DATA_DIR, Some("/wal")));
    refused_if(result, (!fits).then_some("is older than the snapshot"))
        .map(drop)
        .map_err(|why| format!("a WAL from entry {first} with a snapshot at {index} in term {term}: {why}"))
}

/// A member without data restores only a complete archive of its own that no member writes.
pub fn check_archive_restore(setup: &mut Setup, rng: &mut Rng) -> Result<(), String> {
    let age_ms = *rng.pick(&[10, QUIET_MS - 1, QUIET_MS, 60_000]);
    let own = setup.full_copy(WALL_MS - age_ms);
    setup.position.index += 1;
    // The times of a chain stand still after the uploader's clock was set back.
    let newer = setup.full_copy(WALL_MS - rng.pick(&[0, age_ms]));
    if rng.coin() {
        // An abandoned chain can have higher indexes.
        own.objects().append(&mut setup.full_copy(WALL_MS - 100_000).objects());
    }
    Arc::make_mut(&mut setup.view.members).push(founder(1));
    Arc::make_mut(&mut setup.view.members).sort_by_key(|member| member.id);
    let chain_at = |time| ChainName { cluster: setup.config.cluster_id, id: ChainId { time, salt: 0 } };
    let (next, start) = (chain_at(WALL_MS - 5), Point { index: 3, revision: 1, time: WALL_MS - 5 });
    let file = |revision| next.file(FileName { last: Point { index: 4, revision, ..start }, first: 4 });
    // The uploads of a new member before its first manifest.
    let uploads = [next.marker(start, claim()), next.part(start, 0), file(1), next.part(start, 1)];
    let add = |store: &Memory, names: &[String]| {
        store.objects().extend(names.iter().map(|name| (name.clone(), Bytes::new())))
    };
    for case in rng.subset(18, 5) {
        let (system, host, log) = (MemoryFileSystem::new(FEATURES), SimHost::default(), Log::default());
        let (sink, objects, later) = (log.sink(), own.copy(), Memory::default());
        let (fs, calls_left) = (Files { log: &sink, ..files(&system) }, Shared::new(i64::MAX));
        let store = Remote {
            objects: objects.clone(),
            later: later.clone(),
            time: host.time.clone(),
            calls_left: calls_left.clone(),
        };
        let mut archive = setup.restore_from(store);
        let (mut refusal, is_empty) = (None, matches!(case, 0 | 8..=11));
        if is_empty {
            objects.objects().clear();
        }
        match case {
            0 => {}
            1 => (archive.members, refusal) = (Err("bad flags".into()), Some("bad flags")),
            2 => (archive.members, refusal) = (Ok(vec![founder(1)]), Some("this token make cluster")),
            3 => (archive.store, refusal) = (Arc::new(setup.full_copy(WALL_MS)), Some("has another member")),
            4 => {
                objects.objects().values_mut().for_each(|object| object.truncate(object.len() / 2));
                refusal = Some("`etcdutl archive list /archive`");
            }
            5 => {
                fs.create_dir_all(&Path::new(DATA_DIR).join("member/snap/kept"))?;
                refusal = Some("move them away first");
            }
            6 => {
                later.objects().clone_from(&newer.objects());
                refusal = (age_ms < QUIET_MS).then_some("it still grows");
            }
            7 => *calls_left.lock() = rng.below(14) as i64,
            // Four listings, and a probe up to its deletion.
            8 => *calls_left.lock() = rng.below(7) as i64,
            9 => (archive.must_exist, refusal) = (true, Some("--archive-must-exist")),
            10 => add(&objects, &uploads[..=rng.index(4)]),
            11 => {
                add(&objects, &uploads[..rng.index(5)]);
                let traces = [
                    file(2),
                    next.marker(start, Marker::Complete),
                    next.part(Point { revision: 2, ..start }, 0),
                ];
                add(&objects, std::slice::from_ref(rng.pick(&traces)));
                refusal = Some("has objects, but no full copy");
            }
            12 => add(&objects, &uploads[..=rng.index(4)]),
            13 => {
                add(&objects, &uploads[..=rng.index(3)]);
                add(&later, &uploads);
                refusal = Some("it still grows");
            }
            14 => {
                let sealed = [uploads[0].clone(), next.marker(start, Marker::Complete)];
                add(&objects, if rng.coin() { &sealed } else { &uploads[2..3] });
                refusal = Some("has lost its full copy");
            }
            15 => {
                add(&objects, &[chain_at(WALL_MS - age_ms).marker(Marker::FORKED_AT, Marker::Forked)]);
                refusal = Some("a clone has written");
            }
            16 => {
                add(
                    &objects,
                    &[chain_at(WALL_MS - age_ms).marker(start, Marker::Alive), next.manifest(start)],
                );
                refusal = Some("several chains");
            }
            // The member was killed between its first manifest and the completion marker.
            _ => {
                let time = WALL_MS - age_ms;
                add(&objects, &[chain_at(time).marker(Point { time, ..start }, claim())]);
                archive.must_exist = true;
            }
        }
        let flags = Flags { archive_restore: Some(&archive), ..server::flags(DATA_DIR, None) };
        let result = server::admit(&system, fs, &host, flags);
        let refusal = refusal.or((*calls_left.lock() < 0).then_some("the store is down"));
        let is_admitted =
            refused_if(result, refusal).map_err(|why| format!("--archive-restore: {why}"))?.is_some();
        same(
            "--archive-restore writes a WAL",
            fs.has_wal(&flags.data_dir.join("member/wal"))?,
            is_admitted && !is_empty,
        )?;
        if is_admitted {
            let wait_ms = if is_empty {
                0
            } else if case == 12 {
                QUIET_MS
            } else {
                QUIET_MS.saturating_sub(age_ms)
            };
            same("the wait for another uploader", host.elapsed_ms(), wait_ms)?;
            log.require(&[
                ("the archive is empty", is_empty),
                ("written just now", wait_ms > 0),
                ("is unfinished", case == 12),
            ])?;
        }
    }
    Ok(())
}

fn claim() -> Marker {
    let writer = detcd_archive::Writer { member: founder(0).id, directory: 1 };
    Marker::Claim(Claim { owner: Owner(1), writer, keep: 1, audit_period: 1 })
}

/// An object store that goes down, or that another member writes.
struct Remote {
    objects: Memory,
    /// These objects appear as soon as time passes.
    later: Memory,
    time: Shared<Time>,
    calls_left: Shared<i64>,
}

impl Remote {
    fn connect(&self) -> Result<&Memory, StoreError> {
        if self.time.lock().now > 0 {
            self.objects.objects().append(&mut self.later.objects());
        }
        let mut calls_left = self.calls_left.lock();
        *calls_left -= 1;
        if *calls_left < 0 { Err(StoreError::Failed("the store is down".into())) } else { Ok(&self.objects) }
    }
}

impl Store for Remote {
    fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Bytes> {
        Box::pin(async move { self.connect()?.get(name).await })
    }

    fn list<'a>(&'a self, listing: &'a Listing) -> Answer<'a, Vec<Object>> {
        Box::pin(async move { Ok(self.connect()?.listed(listing)) })
    }

    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        assert!(name.starts_with("probes/"), "a restore writes {name}");
        Box::pin(async move { self.connect()?.put(name, bytes).await })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        assert!(name.starts_with("probes/"), "a restore deletes {name}");
        Box::pin(async { Err(StoreError::Failed("the bucket is locked".into())) })
    }
}
