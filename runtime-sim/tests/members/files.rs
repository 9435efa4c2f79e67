//! The files of a stopped member, and ways to damage them.
use bytes::Bytes;
use detcd_core::{
    KeyRange, SeededBugs,
    checkpoint::{
        Image, LoadedState,
        page::{Meta, PAGE_BYTES},
    },
    wal::{SalvageBase, SegmentName, salvage_analysis},
};
use detcd_driver::startup;
use detcd_runtime_sim::file_system::{Features, MemoryFileSystem};
use std::{collections::BTreeMap, fs, ops::Range, path::Path};

pub const BACKEND: &str = "member/snap/db";
const PAGE: &str = "tests/members/damage.md";

#[derive(Clone)]
pub struct Files(pub BTreeMap<String, Vec<u8>>);

/// A record of the log: its frame in the segment, and the data in the frame.
pub struct Frame {
    pub at: Range<usize>,
    pub kind: u8,
    /// After the record's type, checksum and length.
    pub data: Range<usize>,
}

const ENTRY: u8 = 2;

fn varint(bytes: &[u8], at: &mut usize) -> u64 {
    let mut rest = &bytes[*at..];
    let value = prost::encoding::decode_varint(&mut rest).unwrap();
    *at = bytes.len() - rest.len();
    value
}

/// The records of a whole segment.
fn frames(bytes: &[u8]) -> Vec<Frame> {
    let (mut at, mut frames) = (0, Vec::new());
    while at < bytes.len() {
        let word = u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap());
        let padding = if word >> 63 == 1 { (word >> 56 & 7) as usize } else { 0 };
        let end = at + 8 + (word & ((1 << 56) - 1)) as usize + padding;
        // Tag and kind, tag and checksum, tag and length.
        let (kind, mut data) = (bytes[at + 9], at + 11);
        varint(bytes, &mut data);
        let mut length = 0;
        if data < end - padding {
            data += 1;
            length = varint(bytes, &mut data) as usize;
        }
        frames.push(Frame { at: at..end, kind, data: data..data + length });
        at = end;
    }
    frames
}

/// The records of entries.
pub fn entries(frames: &[Frame]) -> Vec<&Frame> {
    frames.iter().filter(|frame| frame.kind == ENTRY).collect()
}

impl Files {
    fn ending(&self, ending: &str) -> Vec<String> {
        self.0.keys().filter(|name| name.ends_with(ending)).cloned().collect()
    }

    /// Segments of the log, oldest first.
    pub fn segments(&self) -> Vec<String> {
        self.ending(".wal")
    }

    /// Copies of the state beside the backend.
    pub fn images(&self) -> Vec<String> {
        self.ending(".snap.db")
    }

    pub fn file(&mut self, name: &str) -> &mut Vec<u8> {
        self.0.get_mut(name).unwrap()
    }

    pub fn remove_backend(&mut self) {
        self.0.remove(BACKEND).unwrap();
    }

    /// Flips a bit of this value in the backend. Free pages can hold further copies, so all of them change.
    pub fn flip_value(&mut self, value: &str) {
        let backend = self.file(BACKEND);
        let ends =
            Vec::from_iter((0..backend.len()).filter(|end| backend[..=*end].ends_with(value.as_bytes())));
        assert!(!ends.is_empty(), "the backend has the value");
        ends.into_iter().for_each(|end| backend[end] ^= 1);
    }

    /// Damages the meta page of the backend's last commit.
    pub fn flip_newest_meta_page(&mut self) {
        self.flip_in_newest_meta_page(30);
    }

    pub fn flip_in_newest_meta_page(&mut self, at: usize) {
        let backend = self.file(BACKEND);
        let transaction_id = |page: &usize| Meta::read(&backend[*page..]).unwrap().transaction_id;
        let newest = [0, PAGE_BYTES].into_iter().max_by_key(transaction_id).unwrap();
        backend[newest + at] ^= 1;
    }

    /// Edits the last segment.
    pub fn log(&mut self, hurt: impl FnOnce(&mut Vec<u8>, &[Frame])) {
        self.segment(self.segments().len() - 1, hurt);
    }

    pub fn segment(&mut self, number: usize, hurt: impl FnOnce(&mut Vec<u8>, &[Frame])) {
        let bytes = self.file(&self.segments()[number]);
        let frames = frames(bytes);
        hurt(bytes, &frames);
    }

    pub fn remove_segment(&mut self, number: usize) {
        self.0.remove(&self.segments()[number]);
    }

    /// Changes this value in a backend without checksums, as a restore writes it, so that the member cannot notice.
    pub fn change_silently(&mut self, value: &str) {
        let LoadedState { view, log_position, .. } = self.sound_backend().unwrap();
        *self.file(BACKEND) = image_bytes(Image::new(view, &log_position));
        self.flip_value(value);
    }

    /// The input of `etcdutl salvage`: the state in the backend, unless that is damaged.
    pub fn sound_backend(&self) -> Option<LoadedState> {
        let file_system = &MemoryFileSystem::new(Features { exchange: true, flock: true, birth_times: true });
        let files =
            startup::Files { file_system, log: &|_, _| {}, bugs: SeededBugs::NONE, memory_budget: &|| None };
        let path = Path::new("/db");
        files.write(path, self.0.get(BACKEND)?).unwrap();
        files.load(path).ok()
    }

    /// The index of the entry that has each number behind `mark` in its data.
    pub fn writes(&self, mark: &str) -> BTreeMap<usize, u64> {
        let number = |data: &[u8]| {
            let at = data.windows(mark.len()).position(|found| found == mark.as_bytes())? + mark.len();
            let digits = data[at..].iter().take_while(|byte| byte.is_ascii_digit()).copied().collect();
            String::from_utf8(digits).ok()?.parse().ok()
        };
        let entries = salvage_analysis(&self.wal(), &SalvageBase::default(), false, SeededBugs::NONE)
            .kept_entries
            .into_iter();
        entries.filter_map(|entry| Some((number(entry.data.as_ref()?)?, entry.index))).collect()
    }

    /// The input of `etcdutl salvage`: the segments of the WAL.
    pub fn wal(&self) -> Vec<(SegmentName, Bytes)> {
        let name = |path: &str| SegmentName::parse(path.rsplit('/').next().unwrap()).unwrap();
        self.segments().iter().map(|path| (name(path), self.0[path].clone().into())).collect()
    }
}

pub fn image_bytes(mut image: Image) -> Vec<u8> {
    let mut bytes = Vec::new();
    while image.write_next(1 << 20, &mut bytes) {}
    bytes
}

/// The revision and the pairs of a state.
pub fn contents(loaded: &LoadedState) -> (i64, BTreeMap<String, String>) {
    let keyspace = &loaded.view.keyspace;
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let pairs = keyspace.range(&KeyRange::all(), 0);
    (keyspace.revision(), pairs.map(|pair| (text(pair.key()), text(pair.value()))).collect())
}

/// Compares a section of [`PAGE`] with `table`, or rewrites it.
pub fn page(title: &str, head: &str, rows: &[String]) {
    let section = format!("## {title}\n\n{head}\n{}\n", rows.join("\n"));
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE);
    // Tests that rewrite sections run in parallel.
    static WRITING: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _guard = WRITING.lock().unwrap();
    let text = fs::read_to_string(&path).unwrap();
    let begin = text.find(&format!("## {title}\n")).expect("the page has this section");
    let end = text[begin + 3..].find("\n## ").map_or(text.len(), |next| begin + 3 + next);
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, format!("{}{section}{}", &text[..begin], &text[end..])).unwrap();
    } else {
        assert_eq!(text[begin..end].trim_end(), section.trim_end(), "UPDATE=1 writes the page anew");
    }
}
