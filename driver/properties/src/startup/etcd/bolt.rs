//! Writes bbolt files as a running etcd leaves them: with any page size, free pages, deep trees and a stale meta page.
use detcd_runtime_sim::Rng;
use detcd_testkit::reference::backend;
use std::collections::{BTreeMap, BTreeSet};

/// The size of a page header, an element header and a bucket header.
pub const HEADER: usize = 16;

pub type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Buckets(pub BTreeMap<Vec<u8>, Rows>);

impl Buckets {
    pub fn read(file: &[u8]) -> Result<Buckets, String> {
        let buckets = backend::buckets(file).ok_or("the reference reader rejects the file")?;
        if !buckets.values().all(|rows| rows.is_sorted_by(|one, next| one.0 < next.0)) {
            return Err("the rows of the file are not sorted".into());
        }
        Ok(Buckets(buckets.into_iter().map(|(name, rows)| (name, Rows::from_iter(rows))).collect()))
    }

    pub fn rows(&mut self, bucket: &str) -> &mut Rows {
        self.0.entry(bucket.into()).or_default()
    }

    pub fn put(&mut self, bucket: &str, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.rows(bucket).insert(key.into(), value.into());
    }

    pub fn remove_meta(&mut self, keys: &[&str]) {
        self.rows("meta").retain(|key, _| keys.iter().all(|removed| removed.as_bytes() != key));
    }

    pub fn require(&self, expected: &Buckets) -> Result<(), String> {
        if self == expected {
            return Ok(());
        }
        let (found, expected) = (self.lines(), expected.lines());
        let (surplus, missing) = (found.difference(&expected).next(), expected.difference(&found).next());
        Err(format!("the file has the row {surplus:?} and lacks {missing:?}"))
    }

    fn lines(&self) -> BTreeSet<String> {
        let rows =
            self.0.iter().flat_map(|(name, rows)| rows.iter().map(move |(key, value)| [name, key, value]));
        rows.map(|parts| parts.map(|part| String::from_utf8_lossy(part)).join(" ")).collect()
    }
}

/// A leaf or a branch in a file.
#[derive(Clone, Copy, Debug)]
pub struct Node {
    pub offset: usize,
    pub count: usize,
    pub is_leaf: bool,
    pub is_inline: bool,
}

pub struct File {
    pub bytes: Vec<u8>,
    pub page_size: usize,
    pub nodes: Vec<Node>,
    /// The meta page of the last transaction. The other meta page leads to an empty file.
    pub active_meta: usize,
}

impl File {
    pub fn write(buckets: &Buckets, rng: &mut Rng) -> File {
        let page_size = *rng.pick(&[512, 1024, 4096]);
        let mut file =
            File { bytes: vec![0; 2 * page_size], page_size, nodes: Vec::new(), active_meta: rng.index(2) };
        let stale_root = file.append(&node(&[], Some(1)));
        let mut names = Rows::new();
        for (name, rows) in &buckets.0 {
            let value = if rows.len() < 6 && rng.permille(800) {
                [vec![0; HEADER], node(&Vec::from_iter(rows), Some(0))].concat()
            } else {
                [file.tree(rows, Some(0), rng).to_le_bytes(), [0; 8]].concat()
            };
            names.insert(name.clone(), value);
        }
        let (root, transaction) = (file.tree(&names, Some(1), rng), 2 + file.active_meta as u64);
        file.meta(file.active_meta, root, transaction);
        file.meta(1 - file.active_meta, stale_root, transaction - 1);
        file
    }

    /// Writes one level of a tree and the levels above it. Returns the root page.
    fn tree(&mut self, rows: &Rows, leaf_flags: Option<u32>, rng: &mut Rng) -> u64 {
        let (rows, mut parents) = (Vec::from_iter(rows), Rows::new());
        let chunks = if rows.is_empty() { vec![&rows[..]] } else { rows.chunks(2 + rng.index(10)).collect() };
        for chunk in if rng.coin() { rng.shuffled(chunks) } else { chunks } {
            let (offset, count) = (self.bytes.len(), chunk.len());
            self.nodes.push(Node { offset, count, is_leaf: leaf_flags.is_some(), is_inline: false });
            let mut end = offset + HEADER * (1 + count);
            for (key, value) in chunk.iter().filter(|_| leaf_flags == Some(1)) {
                if let Some(count) = value.get(HEADER + 10) {
                    let (offset, count) = (end + key.len() + HEADER, usize::from(*count));
                    self.nodes.push(Node { offset, count, is_leaf: true, is_inline: true });
                }
                end += key.len() + value.len();
            }
            let page = self.append(&node(chunk, leaf_flags));
            if count == rows.len() {
                return page;
            }
            parents.insert(chunk[0].0.clone(), page.to_le_bytes().into());
        }
        self.tree(&parents, None, rng)
    }

    fn append(&mut self, node: &[u8]) -> u64 {
        let (id, pages) = ((self.bytes.len() / self.page_size) as u64, node.len().div_ceil(self.page_size));
        let (overflow, padding) = (pages as u32 - 1, vec![0; pages * self.page_size - node.len()]);
        for part in [&id.to_le_bytes(), &node[8..12], &overflow.to_le_bytes(), &node[HEADER..], &padding] {
            self.bytes.extend_from_slice(part);
        }
        id
    }

    fn meta(&mut self, page: usize, root: u64, transaction: u64) {
        const MAGIC_AND_VERSION: u64 = 0x2_ed0c_daed;
        let pages = (self.bytes.len() / self.page_size) as u64;
        let fields =
            [page as u64, 4, MAGIC_AND_VERSION, self.page_size as u64, root, 0, u64::MAX, pages, transaction];
        let meta = &mut self.bytes[page * self.page_size..];
        meta[..72].copy_from_slice(fields.map(u64::to_le_bytes).as_flattened());
        seal(meta);
    }
}

/// bbolt finds a row only if each separator is the first key of its child. The file must have no free pages.
pub fn check_separators(file: &[u8]) -> Result<(), String> {
    let word = |at: usize| u32::from_le_bytes(*file[at..].first_chunk().expect("a field of a page")) as usize;
    let (page_size, is_leaf) = (word(HEADER + 8), |page: usize| file[page + 8] == 2);
    let key = |page: usize, element: usize| {
        let position = element + if is_leaf(page) { 4 } else { 0 };
        &file[element + word(position)..][..word(position + 4)]
    };
    let mut page = 2 * page_size;
    while page < file.len() {
        let children = if is_leaf(page) { 0 } else { word(page + 8) >> 16 };
        for element in (page + HEADER..).step_by(HEADER).take(children) {
            let child = word(element + 8) * page_size;
            ensure!(key(page, element) == key(child, child + HEADER), "a wrong separator at byte {element}");
        }
        page += (1 + word(page + 12)) * page_size;
    }
    Ok(())
}

/// Sets the FNV-1a checksum of a meta page.
pub fn seal(meta: &mut [u8]) {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let checksum = meta[HEADER..72].iter().fold(0xcbf2_9ce4_8422_2325, step);
    meta[72..80].copy_from_slice(&checksum.to_le_bytes());
}

/// A leaf whose elements have these flags, or a branch whose values are page IDs.
pub fn node(rows: &[(&Vec<u8>, &Vec<u8>)], leaf_flags: Option<u32>) -> Vec<u8> {
    let mut page = vec![0; HEADER * (1 + rows.len())];
    (page[8], page[10]) = (if leaf_flags.is_some() { 2 } else { 1 }, rows.len() as u8);
    for (at, (key, value)) in (HEADER..).step_by(HEADER).zip(rows) {
        let (position, key_len) =
            (((page.len() - at) as u32).to_le_bytes(), (key.len() as u32).to_le_bytes());
        page.extend_from_slice(key);
        let element = match leaf_flags {
            Some(flags) => {
                page.extend_from_slice(value);
                [flags.to_le_bytes(), position, key_len, (value.len() as u32).to_le_bytes()].concat()
            }
            None => [&position, &key_len, &value[..]].concat(),
        };
        page[at..at + HEADER].copy_from_slice(&element);
    }
    page
}
