//! Makes objects missing or unreadable, and invents names that no uploader writes.
use super::{Archive, faults::FaultyStore, history::History};
use bytes::Bytes;
use detcd_archive::{FORMAT, Memory, Point};
use detcd_core_properties::state::image;
use detcd_runtime_sim::Rng;
use flate2::{
    Compression,
    read::{GzDecoder, GzEncoder},
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::io::Read;

/// Damages one intact object, and returns its name.
pub fn inflict(Archive { store, histories }: &mut Archive, rng: &mut Rng) -> String {
    let chosen = rng.index(histories.len());
    let history = &mut histories[chosen];
    let copies =
        Vec::from_iter(history.copies.iter().filter_map(|(copy, is_intact)| is_intact.then_some(*copy)));
    if !copies.is_empty() && rng.coin() {
        return spoil_copy(store, history, *rng.pick(&copies), rng);
    }
    let files =
        Vec::from_iter(history.files.iter().filter_map(|(file, is_intact)| is_intact.then_some(*file)));
    let file = *rng.pick(&files);
    let name = history.name.file(file);
    history.files.insert(file, false);
    match rng.below(8) {
        0 | 1 => {
            history.files.remove(&file);
            store.memory.objects().remove(&name);
        }
        2 => spoil(store, &name, rng),
        3 => {
            edit(&store.memory, &name, |_| history.file(file.first - 1, file.last.index).encode(history.name))
        }
        _ => {
            // The last occurrence of a protobuf field wins: format, cluster, link, revision, and a truncated field.
            let fields: [&[u8]; 5] = [&[8, FORMAT as u8 + 1], &[16, 1], &[34, 1, 0], &[40, 99], &[74, 9]];
            let field = *rng.pick(&fields);
            edit(&store.memory, &name, |bytes| compress(GzDecoder::new(bytes).chain(field)));
        }
    }
    name
}

fn spoil_copy(store: &mut FaultyStore, history: &mut History, copy: Point, rng: &mut Rng) -> String {
    let (manifest, part, memory) =
        (history.name.manifest(copy), history.name.part(copy, 0), &store.memory.clone());
    history.copies.insert(copy, false);
    match rng.below(13) {
        0 => {
            history.copies.remove(&copy);
            memory.objects().remove(&manifest);
        }
        1 => spoil(store, &manifest, rng),
        2 | 3 => spoil(store, &part, rng),
        4 => edit(memory, &part, |bytes| {
            let mut pages = read_all(GzDecoder::new(bytes));
            let at = rng.index(pages.len());
            pages[at] ^= 1;
            compress(&pages[..])
        }),
        5..=8 => {
            let fields = [
                ("format", json!(FORMAT + 1)),
                ("time", json!(1)),
                ("cluster", json!("1")),
                ("parts", json!("many")),
            ];
            set_field(memory, &manifest, rng.pick(&fields).clone());
        }
        // The checksums are right, and the database is of another entry, truncated, no database, or lacks a bucket.
        kind => {
            let mut database =
                image(history.step(copy.index - 1).view.clone(), &History::position(copy.index - 1));
            match kind {
                9 => database.truncate(*rng.pick(&[0, 100, 8192])),
                10 => database.fill(7),
                11 => {
                    let bucket = database.windows(4).position(|name| name == b"meta");
                    database[bucket.unwrap_or(0) + 3] += 1;
                }
                _ => {}
            }
            replace_database(memory, history, copy, &database);
        }
    }
    manifest
}

/// Gives a full copy other contents, with valid checksums.
pub fn replace_database(memory: &Memory, history: &History, copy: Point, database: &[u8]) {
    let (manifest, part) = (history.name.manifest(copy), history.name.part(copy, 0));
    let digest = Sha256::digest(database);
    let hex = String::from_iter(digest.iter().map(|byte| format!("{byte:02x}")));
    edit(memory, &part, |_| compress(Read::chain(database, &digest[..])));
    for field in [("parts", json!(1)), ("bytes", json!(database.len())), ("sha256", json!(hex))] {
        set_field(memory, &manifest, field);
    }
}

/// Damage that any object can have.
fn spoil(store: &mut FaultyStore, name: &str, rng: &mut Rng) {
    if rng.coin() {
        store.vanished.push(name.to_owned());
    } else if name.ends_with(".gz") && rng.coin() {
        // Only gzip's checksum or length shows this damage.
        edit(&store.memory, name, |bytes| {
            let mut damaged = bytes.to_vec();
            damaged[bytes.len() - 1 - rng.index(8)] ^= 1;
            damaged.into()
        });
    } else {
        edit(&store.memory, name, |bytes| Bytes::copy_from_slice(&bytes[..rng.index(bytes.len() - 1)]));
    }
}

pub fn set_field(store: &Memory, manifest: &str, (field, value): (&str, Value)) {
    edit(store, manifest, |bytes| {
        let mut json: Value = serde_json::from_slice(bytes).expect("the manifest is intact");
        json[field] = value;
        json.to_string().into()
    });
}

fn edit(store: &Memory, name: &str, change: impl FnOnce(&[u8]) -> Bytes) {
    store.objects().entry(name.to_owned()).and_modify(|bytes| *bytes = change(bytes));
}

fn compress(content: impl Read) -> Bytes {
    read_all(GzEncoder::new(content, Compression::fast())).into()
}

fn read_all(mut source: impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    source.read_to_end(&mut bytes).expect("the object is intact");
    bytes
}

/// A near miss of each name in the archive.
pub fn foreign_names(archive: &Archive, rng: &mut Rng) -> Vec<String> {
    let near_miss = |name: &String| {
        let (mut name, at) = (name.clone(), rng.index(name.len()));
        match rng.below(10) {
            0 => name = name.replace('.', "_"),
            1 => name = name.replace("-t", "-t9000000000000000"),
            2 => name = name.replace("/00000000000000", "/40000000000000"),
            3 => name = name.replace("-r", "-r0"),
            4 => name = name.replace(*rng.pick(&["-r", "-t"]), "-"),
            5 => name = name.replace("-r", "-rx"),
            _ => name.replace_range(at..=at, "x"),
        }
        name
    };
    archive.store.memory.objects().keys().map(near_miss).collect()
}
