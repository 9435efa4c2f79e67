//! HashKV: a CRC-32C over the rows of etcd's bucket `key`.
use super::{Model, Revision, Row};
use detcd_proto::Message as _;

/// The name of the bucket comes before its rows.
const BUCKET: &[u8] = b"key";

impl Model {
    /// The hash of everything up to revision `at`, after a compaction at `bound`.
    ///
    /// Later changes count, tombstones included. Of those up to the bound, only the values that are current at `at`
    /// count. If there are none, all that the compaction leaves counts, except tombstones.
    pub fn hash(&self, bound: i64, at: i64) -> u32 {
        self.hash_if(bound, at, self.versions.keys().all(|key| self.get(key, at).is_none()))
    }

    /// The hash that members compute while they compact at `bound`; the compaction before it was at `previous`.
    pub fn compaction_hash(&self, previous: i64, bound: i64) -> u32 {
        // The revision of the bound changed a key, so something counts.
        self.hash_if(previous, bound, false)
    }

    fn hash_if(&self, bound: i64, at: i64, is_bare: bool) -> u32 {
        let counts = |revision: Revision, row: &Row| {
            let is_current =
                || self.version_at(&row.pair.key, at).is_some_and(|(newest, _)| newest == revision);
            let is_old = revision.0 <= bound;
            !is_old
                || !row.is_tombstone
                    && if is_bare { self.is_left(revision, row, bound) } else { is_current() }
        };
        let mut sum = Crc::of(BUCKET);
        let mut bytes = Vec::new();
        for (&(main, sub), row) in self.rows.range(..=(at, i64::MAX)) {
            if counts((main, sub), row) {
                bytes.clear();
                bytes.extend(main.to_be_bytes());
                bytes.push(b'_');
                bytes.extend(sub.to_be_bytes());
                bytes.extend(row.is_tombstone.then_some(b't'));
                row.pair.encode(&mut bytes).expect("a Vec grows as needed");
                sum.feed(&bytes);
            }
        }
        sum.finish()
    }
}

/// The Castagnoli polynomial, its bits reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// `TABLES[n][b]` is the remainder of byte `b` with `n` zero bytes behind it.
static TABLES: [[u32; 256]; 8] = tables();

const fn tables() -> [[u32; 256]; 8] {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let mut rest = byte as u32;
        let mut bit = 0;
        while bit < 8 {
            rest = rest >> 1 ^ if rest & 1 == 1 { POLYNOMIAL } else { 0 };
            bit += 1;
        }
        tables[0][byte] = rest;
        byte += 1;
    }
    let mut zeros = 1;
    while zeros < 8 {
        let mut byte = 0;
        while byte < 256 {
            let rest = tables[zeros - 1][byte];
            tables[zeros][byte] = rest >> 8 ^ tables[0][(rest & 0xff) as usize];
            byte += 1;
        }
        zeros += 1;
    }
    tables
}

/// CRC-32C, eight bytes at a time.
pub(super) struct Crc(u32);

impl Crc {
    pub fn of(bytes: &[u8]) -> Crc {
        let mut sum = Crc(u32::MAX);
        sum.feed(bytes);
        sum
    }

    pub fn feed(&mut self, bytes: &[u8]) {
        let (blocks, rest) = bytes.as_chunks::<8>();
        for block in blocks {
            let mixed = (u64::from_le_bytes(*block) ^ u64::from(self.0)).to_le_bytes();
            self.0 =
                TABLES.iter().rev().zip(mixed).fold(0, |sum, (table, byte)| sum ^ table[usize::from(byte)]);
        }
        for byte in rest {
            self.0 = self.0 >> 8 ^ TABLES[0][usize::from(self.0 as u8 ^ byte)];
        }
    }

    pub fn finish(self) -> u32 {
        !self.0
    }
}
