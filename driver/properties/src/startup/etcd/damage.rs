//! Backend files that break one rule of bbolt or of etcd. The readers must reject each, and never panic.
use super::{
    super::{procedure::FEATURES, server::files},
    bolt::{Buckets, File, HEADER, Node, node, seal},
    history::revision,
};
use detcd_core::checkpoint::{Damage, PageWalker, RowSink};
use detcd_proto::{Message, leasepb::Lease, mvccpb::KeyValue};
use detcd_runtime_sim::{Rng, file_system::MemoryFileSystem};
use detcd_testkit::property::same;
use std::path::Path;

/// Accepts any row, so that only the checks of pages can reject a file.
impl RowSink for Buckets {
    fn enter_bucket(&mut self, bucket: &[u8]) -> bool {
        self.0.insert(bucket.into(), Default::default());
        true
    }

    fn visit_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        self.0.last_entry().expect("a row is in a bucket").get_mut().insert(key.into(), value.into());
        Ok(())
    }
}

fn walk(bytes: &[u8], len: usize) -> Result<Buckets, Damage> {
    let mut walker = PageWalker::with_sink(len as u64, Buckets::default());
    if let Err(damage) = walker.feed_all(bytes) {
        assert!(walker.into_sink().is_err(), "a failed walk has a result");
        return Err(damage);
    }
    walker.into_sink()
}

/// Every value is a well-formed bucket here, so a wrong bucket flag is the only flaw that it causes.
pub fn check_nested_buckets(rng: &mut Rng) -> Result<(), String> {
    let mut stored = Buckets::default();
    (1..9).for_each(|key| stored.put("outer", [key], [vec![0; HEADER], node(&[], Some(0))].concat()));
    check_pages(&File::write(&stored, rng), &stored, rng)
}

pub fn check_pages(file: &File, stored: &Buckets, rng: &mut Rng) -> Result<(), String> {
    let len = file.bytes.len();
    for _ in 0..16 {
        let (mut bytes, node) = (file.bytes.clone(), *rng.pick(&file.nodes));
        match (corrupt(&mut bytes, node, file, rng), walk(&bytes, len)) {
            (Some(flaw), Ok(_)) => return Err(format!("{flaw} is accepted in {node:?}")),
            (None, Ok(found)) => found.require(&Buckets::read(&bytes)?)?,
            (_, Err(_)) => {}
        }
    }
    // The file is truncated before or after its length is read.
    let cut = if rng.coin() { rng.index(len) } else { len - 1 - rng.index(file.page_size) };
    same("a truncated file is accepted", walk(&file.bytes[..cut], *rng.pick(&[cut, len])).is_ok(), false)?;

    // The high-water mark is below the last page, or beyond the file.
    let (mut bytes, pages) = (file.bytes.clone(), len / file.page_size);
    let (meta, mark) = (&mut bytes[file.active_meta * file.page_size..], *rng.pick(&[pages - 1, pages + 1]));
    meta[56..64].copy_from_slice(&(mark as u64).to_le_bytes());
    seal(meta);
    ensure!(
        walk(&bytes, len).is_err(),
        "a file of {pages} pages is accepted with the high-water mark {mark}"
    );

    let (mut bytes, first) = (file.bytes.clone(), rng.index(2));
    corrupt_meta(&mut bytes[first * file.page_size..], rng);
    let found = walk(&bytes, len).map_err(|damage| format!("with one valid meta page: {damage}"))?;
    found.require(&if first == file.active_meta { Buckets::default() } else { stored.clone() })?;
    corrupt_meta(&mut bytes[(1 - first) * file.page_size..], rng);
    same("a file without a valid meta page is accepted", walk(&bytes, len).is_ok(), false)
}

/// Breaks the checksum, or else the magic number, the version or the page size.
fn corrupt_meta(page: &mut [u8], rng: &mut Rng) {
    let reseals = rng.coin();
    page[HEADER + rng.index(if reseals { 12 } else { 64 })] ^= 1 << rng.below(8);
    if reseals {
        seal(page);
    }
}

/// Changes a node. Returns the flaw, unless the file may still be valid.
fn corrupt(bytes: &mut [u8], node: Node, file: &File, rng: &mut Rng) -> Option<&'static str> {
    let Node { offset, count, is_leaf, is_inline } = node;
    let (page, pages) = ((offset / file.page_size) as u32, (bytes.len() / file.page_size) as u32);
    let bytes = &mut bytes[offset..];
    let word = |at: usize| u32::from_le_bytes(*bytes[at..].first_chunk().expect("a field of the node"));
    let element = HEADER * (1 + rng.index(count.max(1)));
    let position = element + if is_leaf { 4 } else { 0 };
    let (at, words, flaw) = match rng.below(11) {
        0 if !is_inline => (0, vec![page + 1], "a wrong page ID"),
        1 if !is_inline => (12, vec![pages - page], "an overflow beyond the file"),
        2 => (8, vec![word(8) ^ 1 << rng.below(16)], "an unknown page type"),
        3 => (8, vec![word(8) | 0xffff_0000], "a count beyond the page"),
        4 if count > 0 => (position + 4 * rng.index(3), vec![1 << 30], "an element beyond the page"),
        5 if count > 0 && is_leaf => (element, vec![word(element) ^ 1], "a wrong bucket flag"),
        6 if element > HEADER => (
            position,
            vec![word(position - HEADER) - HEADER as u32, word(position - HEADER + 4)],
            "a repeated key",
        ),
        7 if count > 0 && is_leaf && word(element) == 1 => {
            (element + 12, vec![rng.below(16) as u32], "a short bucket")
        }
        5 | 7 if !is_leaf => (element + 8, vec![*rng.pick(&[1, page, pages])], "an impossible child"),
        8 if is_leaf && !is_inline && count > 1 => {
            let value = HEADER as u32 + word(HEADER + 4) + word(HEADER + 8);
            (
                HEADER + 12,
                vec![(word(12) + 1) * file.page_size as u32 - value],
                "a value that covers other rows",
            )
        }
        8 if !is_leaf => (8, vec![1], "an empty branch"),
        9 if !is_leaf => {
            (position + 4, vec![word(position + 4) + 1], "a separator above its child's first key")
        }
        _ => {
            bytes[rng.index(HEADER * (1 + count))] ^= 1 << rng.below(8);
            return None;
        }
    };
    bytes[at..]
        .iter_mut()
        .zip(words.into_iter().flat_map(u32::to_le_bytes))
        .for_each(|(old, new)| *old = new);
    Some(flaw)
}

pub fn check_rows(rng: &mut Rng) -> Result<(), String> {
    let mut valid = Buckets::default();
    valid.put("key", revision(2, 0, ""), pair("k", [2, 2, 1]));
    valid.put("members_removed", "b", "removed");
    valid.rows("meta");
    same("the readers accept a valid file", read(&valid, rng)?, [true; 3])?;
    for (bucket, key, value) in rng.shuffled(invalid_rows()).into_iter().take(12) {
        let mut buckets = valid.clone();
        let what =
            format!("the row {} = {} in {bucket} is accepted", key.escape_ascii(), value.escape_ascii());
        let is_position = matches!(&key[..], b"term" | b"consistent_index");
        buckets.put(bucket, key, value);
        same(&what, read(&buckets, rng)?, [false, false, !is_position])?;
    }
    valid.0.remove(rng.pick(&["key", "meta"]).as_bytes());
    same("another program's file is accepted", read(&valid, rng)?, [false, false, true])
}

/// Whether a file can be loaded, can be inspected, and has a log position.
fn read(buckets: &Buckets, rng: &mut Rng) -> Result<[bool; 3], String> {
    let system = MemoryFileSystem::new(FEATURES);
    let (fs, path) = (files(&system), Path::new("db"));
    fs.write(path, &File::write(buckets, rng).bytes)?;
    Ok([fs.load(path).is_ok(), fs.inspect(path).is_ok(), fs.read_log_position(path).is_ok()])
}

fn pair(key: &'static str, [create_revision, mod_revision, version]: [i64; 3]) -> Vec<u8> {
    KeyValue { key: key.into(), create_revision, mod_revision, version, ..Default::default() }.encode_to_vec()
}

/// Rows that etcd cannot have written beside revision 2 and the removed member `b`.
fn invalid_rows() -> Vec<(&'static str, Vec<u8>, Vec<u8>)> {
    const HUGE: i64 = (1 << 62) + 1;
    const LONG: i64 = 9_000_000_001;
    let mut rows = Vec::new();
    let mut add = |bucket, key: &[u8], value: &[u8]| rows.push((bucket, key.to_vec(), value.to_vec()));
    let (put, garbage) = (revision(3, 0, ""), b"\xff");
    for key in [&put[..7], &put[..8], &put[..16], &revision(3, 0, "x")] {
        add("key", key, b"");
    }
    for (main, sub) in [(0, 0), (HUGE, 0), (3, -1), (3, 1 << 32)] {
        add("key", &revision(main, sub, ""), b"");
    }
    for (key, numbers) in [("", [3, 3, 1]), ("k", [0, 3, 1]), ("k", [3, 4, 1]), ("k", [3, 3, 0])] {
        add("key", &put, &pair(key, numbers));
    }
    for tail in [&garbage[..], b"\x2a\0", b"\x2a\x05", b"\x30\0", b"\x30\x81\0", b"\x30\x81", b"\x38\x01"] {
        add("key", &put, &[&pair("k", [3, 3, 1]), tail].concat());
    }
    for (main, key, version) in [(2, "k", 0), (3, "", 0), (3, "k", 1)] {
        add("key", &revision(main, 0, "t"), &pair(key, [0, 0, version]));
    }
    for [key, id, ttl, remaining_ttl] in
        [[1, 2, 5, 0], [0, 0, 5, 0], [1, 1, LONG, 0], [1, 1, 5, -1], [1, 1, 5, LONG]]
    {
        add("lease", &key.to_be_bytes(), &Lease { id, ttl, remaining_ttl }.encode_to_vec());
    }
    for (bucket, key) in [("meta", "term"), ("meta", "consistent_index"), ("auth", "authRevision")] {
        add(bucket, key.as_bytes(), garbage);
        add(bucket, key.as_bytes(), &HUGE.to_be_bytes());
    }
    for value in [revision(1, 0, "t"), revision(-1, 0, ""), revision(HUGE, 0, "")] {
        add("meta", b"scheduledCompactRev", &value);
        add("meta", b"finishedCompactRev", &value);
    }
    for (list, ids) in
        [("voters", "1"), ("learners", "[-1]"), ("voters_outgoing", "[null]"), ("learners_next", "{}")]
    {
        add("meta", b"confState", format!("{{\"{list}\":{ids}}}").as_bytes());
    }
    for (key, id) in [("a", 1), ("b", 11), ("0", 0), ("x", 1)] {
        add("members", key.as_bytes(), format!("{{\"id\":{id}}}").as_bytes());
    }
    for bucket in ["alarm", "authRoles", "authUsers", "lease", "members", "members_removed"] {
        add(bucket, garbage, garbage);
    }
    for (bucket, key) in [("meta", "confState"), ("meta", "storageVersion"), ("cluster", "clusterVersion")] {
        add(bucket, key.as_bytes(), garbage);
    }
    for (bucket, key) in
        [("authRoles", "a"), ("authUsers", "a"), ("cluster", "clusterVersion"), ("cluster", "downgrade")]
    {
        add(bucket, key.as_bytes(), b"");
    }
    rows
}
