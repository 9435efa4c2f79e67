//! A backup is streamed during writes, compactions and checkpoints, and then restored.
use super::{
    metrics::observations,
    mirror::Mirror,
    rig::{Check, Rig, ensure, ensure_eq},
};
use detcd_core::{ClientError, Config, DiskBudget, Span, crc32c};
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    property::Property,
    reference::backend::{Backend, buckets},
    requests::get_all,
};
use sha2::{Digest as _, Sha256};

pub const PROPERTY: Property = Property {
    name: "backup",
    rule: "a snapshot holds the state at the time of its call, and a member that is restored from it serves that state",
    share: 15,
    expected: &["backup: restored"],
    play: |context| Rig::play(context, 1, play),
};

/// The whole response must fit a buffer of 32 KiB.
const BLOB_BYTES_MAX: usize = 31 * 1024;

async fn play(rig: &Rig, rng: &mut Rng) -> Check {
    let mut config = Config {
        snapshot_count: *rng.pick(&[8, 10_000]),
        cold_from_bytes: *rng.pick(&[None, Some(0)]),
        upkeep_pause: Span::millis(rng.below(3)),
        disk: rng.coin().then(DiskBudget::default),
        ..rig.config(1)
    };
    for limit in [
        &mut config.limits.pool.layout_step,
        &mut config.limits.pool.hash_step,
        &mut config.limits.pool.steps,
    ] {
        *limit = *rng.pick(&[1, 3, 100]);
    }
    let node = rig.boot(0, &config).await?;
    let mut mirror = Mirror::new(&node, *rng.pick(&[20, 600, 600, 12_000]));
    for _ in 0..rng.below(20) {
        mirror.write(rng).await?;
    }
    if rng.coin() {
        mirror.compact(rng).await?;
    }
    let (model, status, hash) = (mirror.model.clone(), node.status().await?, node.hash().await?);
    ensure_eq("the header of Hash", hash.header, mirror.header())?;
    let file = download(&mut mirror, rng).await?;
    for step in [
        "sending database snapshot",
        "sending database sha256 checksum",
        "successfully sent database snapshot",
    ] {
        rig.ensure_logged(0, &format!("{step} to client total-bytes={}", file.len()))?;
    }
    let backend = Backend::read(&file).ok_or("a snapshot is no bbolt file")?;
    ensure_eq("the snapshot's index", backend.index, status.raft_applied_index)?;
    ensure_eq("the snapshot's leases", &backend.leases, &model.leases)?;
    ensure_eq("the snapshot's compaction", backend.compacted.unwrap_or(-1), model.compacted)?;
    ensure_eq(
        "the snapshot's rows",
        backend.rows,
        model.rows().map(|(at, row)| (at, row.clone())).collect(),
    )?;
    ensure_eq("Hash", Some(hash.hash), backend_hash(&file))?;

    let meters = node.meters();
    ensure_eq("the metric of snapshots", observations(&meters.client_snapshot_duration), 1)?;
    let steps = [
        &*meters.snap_db_fsync,
        &meters.snap_db_save,
        &meters.snap_marshalling,
        &meters.snap_fsync,
        &meters.snap_save,
    ];
    if status.raft_applied_index > config.snapshot_count {
        rig.until("the metrics show a checkpoint", || steps.iter().all(|step| observations(step) > 0))
            .await?;
    }

    rig.restore(0, &config, &file)?;
    (mirror.node, mirror.model) = (rig.boot(0, &config).await?, model);
    mirror.write(rng).await?;
    rig.count("backup: restored");
    compare_history(&mirror).await
}

async fn download(mirror: &mut Mirror, rng: &mut Rng) -> Check<Vec<u8>> {
    let (mut stream, mut pieces) = (mirror.node.snapshot().await?, Vec::new());
    loop {
        if rng.permille(300) { mirror.compact(rng).await } else { mirror.write(rng).await }?;
        let Some(piece) = stream.next_piece() else { break };
        ensure("a blob has 1 byte to 31 KiB", (1..=BLOB_BYTES_MAX).contains(&piece.blob.len()))?;
        ensure_eq("the snapshot's version", &piece.version, &mirror.node.versions().storage)?;
        pieces.push(piece);
    }
    let checksum = pieces.pop().ok_or("a snapshot is empty")?;
    let file = Vec::from_iter(pieces.iter().map(|piece| &piece.blob[..])).concat();
    ensure_eq("the snapshot's SHA-256", &checksum.blob[..], &Sha256::digest(&file)[..])?;
    let mut remaining = file.len();
    for piece in pieces.iter().chain([&checksum]) {
        remaining = remaining.saturating_sub(piece.blob.len());
        ensure_eq("remaining_bytes", piece.remaining_bytes, remaining as u64)?;
    }
    Ok(file)
}

/// etcd's `Backend.Hash`, with `schema.DefaultIgnores`.
fn backend_hash(file: &[u8]) -> Option<u32> {
    let mut hash = 0;
    for (bucket, rows) in buckets(file)? {
        hash = crc32c::chain(hash, &bucket);
        for (key, value) in rows {
            if bucket != b"meta" || !matches!(&key[..], b"term" | b"consistent_index" | b"storageVersion") {
                hash = crc32c::chain(crc32c::chain(hash, &key), &value);
            }
        }
    }
    Some(hash)
}

async fn compare_history(mirror: &Mirror) -> Check {
    let (Mirror { node, model, .. }, all) = (mirror, get_all());
    for revision in 1..=model.revision + 1 {
        let readable = match revision {
            _ if revision < model.compacted => Err(ClientError::Compacted),
            _ if revision > model.revision => Err(ClientError::FutureRev),
            _ => Ok(mirror.header()),
        };
        let pairs = model.range(&all.key, &all.range_end, revision).into_iter().cloned().collect();
        let range = node
            .range(pb::RangeRequest { revision, ..get_all() })
            .await
            .map(|range| (range.header, range.kvs));
        ensure_eq(
            format_args!("the restored revision {revision}"),
            range,
            readable.clone().map(|header| (header, pairs)),
        )?;
        // The model's checksum is slow, so only the revisions around both ends are hashed.
        if revision >= model.revision || revision.abs_diff(model.compacted) == 1 {
            let hash =
                node.hash_kv(pb::HashKvRequest { revision }).await.map(|hash| (hash.header, hash.hash));
            let expected = readable.map(|header| (header, model.hash(model.compacted, revision)));
            ensure_eq(format_args!("HashKV at {revision}"), hash, expected)?;
        }
    }
    Ok(())
}
