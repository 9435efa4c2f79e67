//! Properties of the serialization: bytes that load are saved as they were, and no proper prefix of them loads.
use super::{
    ensure,
    file::{File, INPUTS},
};
use bytes::Bytes;
use detcd_core::{
    AdminRequest, Input, Limits, Moment, Replica, SeededBugs,
    saved::{LAYOUT_VERSION, Reader, Saved, ValueMode, Writer},
    store::{Record, tree::Tree},
};
use detcd_proto::{Message as _, raftpb::HardState};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::same;
pub use detcd_testkit::saved;
use std::{any::type_name, collections::BTreeMap, mem::discriminant};

/// The number of prefixes to try of one value.
const CUTS: usize = 100;

fn check_prefixes<T: Saved>(
    layout: u32,
    bytes: &[u8],
    mut lens: impl Iterator<Item = usize>,
) -> Result<(), String> {
    match lens.find(|len| T::load(&mut Reader::with_layout(layout, &bytes[..*len])).is_ok()) {
        Some(len) => Err(format!("{} loads from {len} of its {} bytes", type_name::<T>(), bytes.len())),
        None => Ok(()),
    }
}

fn check_round_trip<T: Saved>(value: &T) -> Result<(), String> {
    let bytes = saved(value);
    let loaded = T::load(&mut Reader::new(&bytes));
    ensure(
        loaded.is_ok_and(|it| saved(&it) == bytes),
        &format!("{} loads as another value", type_name::<T>()),
    )?;
    // Both ends have the short fields.
    let lens = (0..bytes.len().min(CUTS / 4)).chain(bytes.len().saturating_sub(CUTS / 2)..bytes.len());
    check_prefixes::<T>(LAYOUT_VERSION, &bytes, lens)
}

/// Checks the state with which a file of any layout begins.
pub fn check_state(file: &File, rng: &mut Rng) -> Result<(), String> {
    let (layout, bytes) = (u32::from(file.0[0].1[0]), &file.0[1].1);
    let replica =
        Replica::load(&mut Reader::with_layout(layout, bytes)).map_err(|error| error.to_string())?;
    let cut = |_| {
        let tail = *rng.pick(&[CUTS, 3 * CUTS, bytes.len()]);
        bytes.len() - 1 - rng.index(tail.min(bytes.len()))
    };
    check_prefixes::<Replica>(layout, bytes, (0..CUTS).map(cut))?;
    check_round_trip(&replica.last_update().view.keyspace)
}

/// Checks an input of each kind in the files.
pub fn check_inputs(files: &[File]) -> Result<(), String> {
    let mut kinds = Vec::new();
    for payload in files.iter().flat_map(|file| file.positions(INPUTS).map(|at| &file.0[at].1)) {
        // A staged snapshot does not load without the record before it.
        let Ok((_, inputs)) = <(Moment, Vec<Input>)>::load(&mut Reader::new(payload)) else { continue };
        for input in inputs {
            if !kinds.contains(&discriminant(&input)) {
                kinds.push(discriminant(&input));
                check_round_trip(&input)?;
            }
        }
    }
    Ok(())
}

pub fn check_values(rng: &mut Rng) -> Result<(), String> {
    for _ in 0..40 {
        // Varints of one byte have no second encoding.
        let bytes = Vec::from_iter((0..rng.below(9)).map(|_| *rng.pick(&[0, 0, 1, 1, 2, 3])));
        check_arbitrary::<(Option<i64>, Vec<bool>, [u8; 2])>(&bytes)?;
        check_arbitrary::<AdminRequest>(&bytes)?;
        check_arbitrary::<SeededBugs>(&bytes)?;
        check_arbitrary::<Input>(&[&[*rng.pick(&[16, 18, 19, 20, 21, 100])], &bytes[..]].concat())?;
    }
    let number = rng.u64() >> rng.below(64);
    same("a narrowed number", reload(&number), u32::try_from(number).ok())?;
    let record = (Bytes::from("key"), [2, number as i64, 2, 1, 0], Bytes::new());
    same("a sub-revision fits", reload::<Record>(&record).is_some(), u32::try_from(number).is_ok())?;
    let limits = vec![("a_removed_limit".to_owned(), 1), ("inbox".to_owned(), number)];
    same("a saved limit", reload::<Limits>(&limits).map(|it| it.requests.inbox as u64), Some(number))?;
    let bytes = Bytes::from(vec![rng.u64() as u8]);
    same("bytes as a string", reload(&bytes), String::from_utf8(bytes.to_vec()).ok())?;
    let decoded = HardState::decode(bytes.clone()).ok();
    same("bytes as a message", reload(&bytes), decoded)?;
    let keys = Vec::from_iter((0..2).map(|_| (Bytes::from(vec![rng.below(3) as u8]), ())));
    same("a list loads as a tree", reload::<Tree<Bytes, ()>>(&keys).is_some(), keys[0] < keys[1])?;
    let items = (0..12).map(|byte| (Bytes::from(vec![byte; 50_000]), ()));
    match rng.below(4) {
        // With the lengths before it, the first item ends within a byte of a full chunk.
        3 => check_streaming(&Vec::from(
            [(256 << 10) - 5 + rng.index(3), 120_000].map(|len| Bytes::from(vec![0; len])),
        )),
        0 => check_streaming(&Vec::from_iter(items)),
        1 => check_streaming(&BTreeMap::from_iter(items)),
        _ => check_streaming(&Tree::from_iter(items)),
    }
}

fn reload<T: Saved>(value: &impl Saved) -> Option<T> {
    T::load(&mut Reader::new(&saved(value))).ok()
}

fn check_arbitrary<T: Saved>(bytes: &[u8]) -> Result<(), String> {
    match T::load(&mut Reader::new(bytes)).map(|value| saved(&value)) {
        Ok(again) if !bytes.starts_with(&again) => {
            Err(format!("{} loads from {bytes:?}, and is saved as {again:?}", type_name::<T>()))
        }
        _ => Ok(()),
    }
}

/// A large state must not be in memory twice, nor take a record for each item.
fn check_streaming(collection: &impl Saved) -> Result<(), String> {
    let mut chunks = Vec::new();
    let mut on_chunk = |bytes: &[u8]| chunks.push(bytes.to_vec());
    let mut writer = Writer::streaming(ValueMode::Plain, &mut on_chunk);
    collection.save(&mut writer);
    writer.finish();
    ensure(chunks.concat() == saved(collection), "a streamed value differs from the buffered value")?;
    ensure(
        chunks.iter().all(|it| (100_000..400_000).contains(&it.len())),
        "a chunk is too small or too large",
    )
}
