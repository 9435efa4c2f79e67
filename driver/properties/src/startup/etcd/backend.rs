//! A generated backend file is loaded, inspected, hashed and written again, as `etcdutl` does.
use super::{
    super::{Context, errors, procedure::FEATURES, refused_if, server::files},
    bolt::{Buckets, File},
    damage,
    history::History,
    snap_file,
};
use detcd_core::{
    MemoryBudget,
    checkpoint::{BackendHasher, BackendPosition, ImagePlanner, LoadedState, new_cluster},
    crc32c,
};
use detcd_driver::startup::Files;
use detcd_proto::{Message, authpb, etcdserverpb::AlarmMember};
use detcd_runtime_sim::{Rng, file_system::MemoryFileSystem, founder};
use detcd_testkit::{property::same, reference::Model};
use std::path::Path;

const PATH: &str = "/snapshot.db";

pub fn play(context: &mut Context) -> Result<(), String> {
    let rng = &mut context.rng;
    let index = rng.between(3, 50);
    let history = History::draw(index, rng);
    let mut expected = history.checkpoint(index);
    add_settings(&mut expected, rng);
    let mut stored = expected.clone();
    if rng.coin() {
        history.interrupt_compaction(index, &mut stored);
    }
    let unknown = *rng.pick(&["auth", "cluster", "meta", "future"]);
    stored.put(unknown, "unknown", vec![7; 17]);
    stored
        .rows("cluster")
        .entry("downgrade".into())
        .or_insert(r#"{"target-version":"3.5.0","enabled":false}"#.into());
    let (file, system, path) = (File::write(&stored, rng), MemoryFileSystem::new(FEATURES), Path::new(PATH));
    let fs = files(&system);
    // A snapshot ends with its SHA-256.
    fs.write(path, &[&file.bytes, &[7; 32][..32 * rng.index(2)]].concat())?;

    let (found, model) = (fs.inspect(path)??, history.model(index));
    let revision = model.rows().last().map_or(0, |((main, _), _)| main);
    same(
        "the hash, revision and size, and unknown data",
        (found.hash, found.revision, found.size, found.has_unknown_data),
        (hash(&stored), revision, file.bytes.len() as u64, matches!(unknown, "meta" | "future")),
    )?;
    let position = BackendPosition { index, term: history.term(index), is_modified: true };
    same("the log position", fs.read_log_position(path)?, position)?;
    check_state(&found.loaded, &expected, &model, rng)?;
    snap_file::check(&found.loaded, rng)?;
    check_bump(found.loaded, model.revision, rng)?;
    match rng.below(5) {
        0 => damage::check_nested_buckets(rng)?,
        1 | 2 => damage::check_pages(&file, &stored, rng)?,
        _ => damage::check_rows(rng)?,
    }
    check_limited(&system, &expected, &model, context)
}

/// Adds rows that the history has no entries for.
fn add_settings(buckets: &mut Buckets, rng: &mut Rng) {
    let joint =
        r#"{"voters":[1],"learners":[2],"voters_outgoing":[3,4],"learners_next":[4],"auto_leave":true}"#;
    let user = authpb::User { name: "root".into(), roles: vec!["root".into()], ..Default::default() };
    let rows: [(_, Vec<u8>, Vec<u8>); 7] = [
        ("alarm", AlarmMember { member_id: rng.u64(), alarm: 1 }.encode_to_vec(), Vec::new()),
        ("auth", "authEnabled".into(), vec![1]),
        ("auth", "authRevision".into(), rng.pick(&[5, 1u64 << 62]).to_be_bytes().into()),
        ("authUsers", "root".into(), user.encode_to_vec()),
        (
            "authRoles",
            "root".into(),
            authpb::Role { name: "root".into(), ..Default::default() }.encode_to_vec(),
        ),
        ("cluster", "downgrade".into(), r#"{"target-version":"3.6.0","enabled":true}"#.into()),
        ("meta", "confState".into(), joint.into()),
    ];
    rows.into_iter().filter(|_| rng.coin()).for_each(|(bucket, key, value)| buckets.put(bucket, key, value));
}

fn hash(buckets: &Buckets) -> u32 {
    buckets.0.iter().fold(0, |hash, (name, rows)| {
        rows.iter().fold(crc32c::chain(hash, name), |hash, (key, value)| {
            crc32c::chain(crc32c::chain(hash, key), value)
        })
    })
}

/// The state must have the model's hashes, and give the expected rows in slices of any size.
fn check_state(loaded: &LoadedState, expected: &Buckets, model: &Model, rng: &mut Rng) -> Result<(), String> {
    let (LoadedState { view, log_position, storage_version }, mut expected) = (loaded, expected.clone());
    same("the revision", view.keyspace.revision(), model.revision)?;
    if model.compacted < model.revision && view.keyspace.pending_compactions() == 0 {
        let found = view.keyspace.hash_kv(0).map(|found| found.hash);
        same("HashKV", found, Ok(model.hash(model.compacted, model.revision)))?;
    }
    let stored_version = expected.rows("meta").remove(&b"storageVersion"[..]);
    same("the storage version", storage_version.clone().map(String::into_bytes), stored_version)?;
    let (slice, version) = (1 + rng.index(8), rng.coin().then_some("3.6.0"));
    let pauses = |buckets: &Buckets, extra: usize| {
        (buckets.0.values().map(|rows| rows.len()).sum::<usize>() + extra - 1) / slice
    };
    let hash_pauses = pauses(&expected, usize::from(storage_version.is_some()));
    version.into_iter().for_each(|version| expected.put("meta", "storageVersion", version));

    let mut planner = ImagePlanner::new(view.clone(), log_position).with_storage_version(version);
    same("the planner's pauses", (0..1_000).position(|_| !planner.step(slice)), Some(pauses(&expected, 0)))?;
    let (mut image, mut bytes) = (planner.finish(), Vec::new());
    while image.write_next(slice * 2_000, &mut bytes) {}
    same("the image's length", image.len(), bytes.len() as u64)?;
    Buckets::read(&bytes)?.require(&expected)?;

    expected.remove_meta(&["term", "consistent_index", "storageVersion"]);
    let mut hasher = BackendHasher::new(view.clone(), log_position);
    let found = (0..1_000).find_map(|pauses| Some((hasher.step(slice)?, pauses)));
    same("the backend's hash and the hasher's pauses", found, Some((hash(&expected), hash_pauses)))
}

/// A restore replaces the membership, and skips revisions up to the highest that a file may have.
fn check_bump(loaded: LoadedState, revision: i64, rng: &mut Rng) -> Result<(), String> {
    let room = (1 << 62) - revision;
    let (bump, mut members) =
        (*rng.pick(&[0, 1, room, room + 1, i64::MAX]), rng.shuffled((0..3).map(founder).collect()));
    let found = new_cluster(loaded, members.clone(), founder(0).id, Some(bump)).map(|files| {
        let view = files.view;
        // etcd takes its revision from the last row.
        let last_row =
            view.keyspace.surviving_records(0).last().map_or(0, |(_, record)| record.mod_revision());
        (
            [view.keyspace.revision(), view.keyspace.compact_revision(), last_row],
            view.members.to_vec(),
            view.removed.len(),
        )
    });
    members.sort_by_key(|member| member.id);
    same("a restored state", found, (1..=room).contains(&bump).then(|| ([revision + bump; 3], members, 0)))
}

/// With a memory limit, an mmap or an I/O error, a load gives the whole state or an error.
fn check_limited(
    system: &MemoryFileSystem,
    expected: &Buckets,
    model: &Model,
    context: &mut Context,
) -> Result<(), String> {
    const AMPLE: u64 = 1 << 30;
    for limit in [0, context.rng.below(8_000), AMPLE] {
        let budget = MemoryBudget {
            limit,
            state: limit,
            hot: *context.rng.pick(&[0, AMPLE]),
            ..MemoryBudget::from_limit(AMPLE)
        };
        let (fs, inspects) = (Files { memory_budget: &|| Some(budget), ..files(system) }, context.rng.coin());
        let load = || if inspects { Ok(fs.inspect(PATH.as_ref())??.loaded) } else { fs.load(PATH.as_ref()) };
        system.repair();
        let result = load();
        same("the file is mmapped", system.calls().contains(&"OpenFile::mmap"), budget.hot == 0)?;
        let is_over = match limit {
            0 => model.rows().count() + model.leases.len() > 0,
            _ => limit < AMPLE && result.is_err(),
        };
        context.count(if is_over {
            "backend-file: over the memory limit"
        } else {
            "backend-file: within the memory limit"
        });
        let Some(mut loaded) = refused_if(result, is_over.then_some("needs a memory limit"))? else {
            continue;
        };
        // After a failed mmap the values are on the heap, which needs more memory.
        if limit == AMPLE {
            let error = errors::in_any(&system.calls(), &mut context.rng);
            system.fail_call(error);
            loaded = refused_if(load(), (error.method != "OpenFile::mmap").then_some("input/output error"))?
                .unwrap_or(loaded);
        }
        check_state(&loaded, expected, model, &mut context.rng)?;
    }
    Ok(())
}
