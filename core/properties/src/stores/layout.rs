//! Keys, values and blocks on both sides of the sizes at which their storage or their encoding changes.
use super::{
    fixture::Fixture,
    state::{check_range, is_part_of},
};
use bytes::Bytes;
use detcd_core::{
    KeyRange,
    query::{self, EncodedRange, ReadBudget},
    store::MappedFile,
};
use detcd_proto::etcdserverpb::{RangeRequest, range_request::SortTarget};
use detcd_testkit::property::{Context, same};

/// From this length on, a row is read with readahead, and a response shares a value instead of copying it.
const LONG_BYTES: usize = 16 << 10;
const CHUNK_BYTES: usize = 64 << 10;

pub fn play(context: &mut Context) -> Result<(), String> {
    check_long_rows(context)?;
    check_blocks(context)
}

fn encode(fixture: &Fixture, request: &RangeRequest) -> Vec<Bytes> {
    let encoded: EncodedRange =
        query::run_to_completion(query::read(fixture.keyspace(), request, &mut ReadBudget::unlimited()));
    encoded.into_chunks().0
}

fn check_long_rows(context: &mut Context) -> Result<(), String> {
    let (key_len, keys) = *context.rng.pick(&[(8, 12), (8, 12), (30_000, 5), (140_000, 2)]);
    let (mut fixture, mut sequential) = (Fixture::new(context.bugs, key_len)?, Bytes::new());
    // The row of a short key is 19 bytes longer than its value, or 21 with a lease.
    let lens = [
        1,
        LONG_BYTES - 21,
        LONG_BYTES - 19,
        LONG_BYTES - 1,
        LONG_BYTES - 1,
        LONG_BYTES - 1,
        LONG_BYTES,
        20_000,
    ];
    fixture.write(0..keys, |it, key| it.put(key, *context.rng.pick(&lens)))?;
    if context.rng.permille(700) {
        fixture.make_cold(|file| {
            sequential = Bytes::copy_from_slice(&file);
            MappedFile { random_access: file, sequential: sequential.clone() }
        });
    }
    check_range(&fixture.pair, &fixture.range(0, keys), &mut context.rng)?;
    let (chunks, mut shared) = (encode(&fixture, &fixture.range(0, keys)), 0);
    for record in fixture.keyspace().range(&KeyRange::all(), 0) {
        let (value, is_long) =
            (record.unverified_value(), record.is_cold() && record.encoded_len(false) >= LONG_BYTES);
        same("whether a row has readahead", is_part_of(value, &sequential), is_long)?;
        let is_shared = chunks.iter().any(|chunk| chunk.as_ptr() == value.as_ptr());
        same("whether a response shares a value", is_shared, value.len() >= LONG_BYTES)?;
        shared += usize::from(is_shared);
    }
    let lens = Vec::from_iter(chunks.iter().map(Bytes::len));
    let partial = lens.iter().filter(|len| **len < CHUNK_BYTES).count();
    ensure!(
        partial <= 2 * shared + 1
            && lens.iter().all(|len| *len <= CHUNK_BYTES + key_len + 100
                || len.is_multiple_of(CHUNK_BYTES) && key_len > CHUNK_BYTES),
        "a response has chunks of {lens:?} bytes"
    );
    if partial < lens.len() {
        context.count("record-layout: a response fills a chunk");
    }
    Ok(())
}

fn check_blocks(Context { rng, bugs, .. }: &mut Context) -> Result<(), String> {
    let (key_len, keys) = *rng.pick(&[(8, 127), (126, 128), (127, 129), (128, 270), (600, 130), (5_000, 28)]);
    let mut fixture = Fixture::new(*bugs, key_len)?;
    let batch = *rng.pick(&[1, keys]);
    (0..keys)
        .step_by(batch)
        .try_for_each(|first| fixture.write(first..first + batch, |it, key| it.put(key, 9)))?;
    // A read through a zeroed mapping fails its checksum. Dense sorts and checkpoints need readahead.
    let zeroed = |file: &Bytes| Bytes::from(vec![0; file.len()]);
    let by_value = |range| RangeRequest { sort_target: SortTarget::Value.into(), keys_only: true, ..range };
    let hot = fixture.pair.state.clone();
    fixture.make_cold(|file| MappedFile { random_access: zeroed(&file), sequential: file });
    encode(&fixture, &by_value(fixture.range(0, keys)));
    fixture.pair.state = hot;
    fixture.write((0..keys).step_by(2 + rng.index(3)), |it, key| it.delete(key, 1))?;
    fixture.compact(0)?;
    fixture.finish_compaction();
    fixture.make_cold(|file| MappedFile { sequential: zeroed(&file), random_access: file });

    encode(&fixture, &by_value(fixture.range(1, 2)));
    check_range(&fixture.pair, &fixture.range(0, keys), rng)?;
    fixture.write([0], |it, first| it.delete(first, keys))?;
    ensure!(fixture.keyspace().changes(0).all(|it| it.is_cold()), "a large delete allocates each tombstone");
    Ok(())
}
