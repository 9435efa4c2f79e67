//! Finds the fields of a member's files. It follows docs/reference/formats, and shares no code with the readers under test.
use crate::plan::faults::Field;
use std::ops::Range;

/// The bits of one field: the `mask` bits of each byte in a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bits {
    pub bytes: Range<usize>,
    pub mask: u8,
}

impl Bits {
    pub fn all(bytes: Range<usize>) -> Bits {
        Bits { bytes, mask: 0xff }
    }

    /// Picks a bit, and returns its byte offset and mask. `number` wraps around.
    pub fn pick(&self, number: u64) -> (usize, u8) {
        let masks: Vec<u8> = (0..8).map(|bit| 1 << bit).filter(|mask| self.mask & mask != 0).collect();
        let number = number as usize;
        (self.bytes.start + number / masks.len() % self.bytes.len(), masks[number % masks.len()])
    }
}

/// A field of a WAL record.
pub struct InLog {
    pub bits: Bits,
    /// The record belongs to the last write of its segment.
    pub is_in_last_write: bool,
}

const WORD: usize = 8;
/// The bit in the top byte of a length word that ends a write.
const ENDS_WRITE: u8 = 0x08;

/// The fields of this kind in a segment, in order. Bits that matter most are listed more than once.
pub fn of_segment(segment: &[u8], field: Field) -> Vec<InLog> {
    let (mut found, mut at, mut has_ended) = (Vec::<InLog>::new(), 0, false);
    // The fields before this place in `found` belong to earlier writes.
    let mut last_write = 0;
    while let Some(word) = number::<WORD>(segment, at).filter(|word| *word != 0) {
        let body = at + WORD..at + WORD + (word & ((1 << 56) - 1));
        let end = body.end.next_multiple_of(WORD);
        let Some(bits) = of_frame(segment, body, field).filter(|_| end <= segment.len()) else { break };
        if has_ended {
            last_write = found.len();
        }
        has_ended = segment[at + WORD - 1] & ENDS_WRITE != 0;
        let bits = bits.into_iter().filter(|bits| !bits.bytes.is_empty());
        found.extend(bits.map(|bits| InLog { bits, is_in_last_write: false }));
        at = end;
    }
    found[last_write..].iter_mut().for_each(|field| field.is_in_last_write = true);
    found
}

/// `None` if the record is malformed.
fn of_frame(segment: &[u8], body: Range<usize>, field: Field) -> Option<Vec<Bits>> {
    let (word, top) = (body.start - WORD, body.start - 1..body.start);
    let parts = parts(segment, body.clone())?;
    let (kind, checksum) = (parts.first()?.value.clone(), parts.get(1)?.value.clone());
    let data = parts.get(2).map_or(body.end..body.end, |part| part.value.clone());
    let of_entry = |number| {
        let parts = self::parts(segment, data.clone())?.into_iter();
        Some(parts.filter(|part| part.number == number).map(|part| Bits::all(part.value)).collect())
    };
    Some(match (field, segment[kind.start]) {
        // Favour the low bytes: a plausible length is harder to detect than a huge length.
        (Field::Length, _) => [3, 3, 7].map(|bytes| Bits::all(word..word + bytes)).to_vec(),
        (Field::PaddingSize, _) => vec![Bits { bytes: top, mask: 0x87 }],
        (Field::Stamp, _) => vec![Bits { bytes: top, mask: 0x78 }],
        (Field::Padding, _) => vec![Bits::all(body.end..body.end.next_multiple_of(WORD))],
        // The low bits make another valid type.
        (Field::RecordType, _) => [0x01, 0x07, 0xff].map(|mask| Bits { bytes: kind.clone(), mask }).to_vec(),
        (Field::Checksum, _) => {
            // A fifth byte holds only four bits of the checksum.
            let fifth = checksum.end.min(checksum.start + 4);
            vec![Bits::all(checksum.start..fifth), Bits { bytes: fifth..checksum.end, mask: 0x0f }]
        }
        (Field::Framing, _) => parts.iter().map(|part| Bits::all(part.start..part.value.start)).collect(),
        (Field::EntryTerm, 2) => of_entry(2)?,
        (Field::EntryIndex, 2) => of_entry(3)?,
        (Field::EntryData, 2) => of_entry(4)?,
        (Field::Metadata, 1) | (Field::HardState, 3) | (Field::Mark, 5) => vec![Bits::all(data.clone())],
        _ => Vec::new(),
    })
}

/// A field of a protobuf message. Its tag, and its length if it has one, stand between `start` and the value.
struct Part {
    number: usize,
    start: usize,
    value: Range<usize>,
}

fn parts(file: &[u8], message: Range<usize>) -> Option<Vec<Part>> {
    let (file, mut start, mut parts) = (file.get(..message.end)?, message.start, Vec::new());
    while start < message.end {
        let (tag, behind_tag) = varint(file, start)?;
        let (number, behind) = varint(file, behind_tag)?;
        let value = if tag & 7 == 2 { behind..behind.checked_add(number)? } else { behind_tag..behind };
        file.get(value.clone())?;
        let end = value.end;
        parts.push(Part { number: tag >> 3, start, value });
        start = end;
    }
    Some(parts)
}

/// Decodes the varint at `at`, and returns it with the offset after it.
fn varint(file: &[u8], at: usize) -> Option<(usize, usize)> {
    let end = at + file.get(at..)?.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    Some((file[at..end].iter().rev().fold(0, |number, byte| number << 7 | usize::from(byte & 0x7f)), end))
}

/// A little-endian number of `N` bytes.
fn number<const N: usize>(file: &[u8], at: usize) -> Option<usize> {
    let bytes = file.get(at..)?.first_chunk::<N>()?;
    Some(bytes.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

pub const PAGE: usize = 4096;
/// The checksums in a meta page.
pub const STAMP: Range<usize> = 80..104;
/// The lengths of a page's header, of a row's element, and of the content of a meta page.
const HEADER: usize = 16;
const ELEMENT: usize = 16;
const META: usize = 64;
const LEAF: usize = 2;

/// The fields of this kind in a bbolt file, also in free pages.
pub fn of_image(image: &[u8], field: Field) -> Vec<Bits> {
    let mut found = Vec::new();
    let mut page = 2 * PAGE;
    if matches!(field, Field::MetaPage | Field::Backend) {
        found.extend([0, PAGE].map(|page| page + HEADER..page + HEADER + META));
    } else if field == Field::Sums {
        found.extend([STAMP, PAGE + STAMP.start..PAGE + STAMP.end]);
    } else {
        while let Some(end) = of_page(image, page, field, &mut found) {
            page = end;
        }
    }
    found.into_iter().filter(|bytes| !bytes.is_empty() && bytes.end <= image.len()).map(Bits::all).collect()
}

/// Adds the fields of one page, and returns its end.
fn of_page(image: &[u8], page: usize, field: Field, found: &mut Vec<Range<usize>>) -> Option<usize> {
    let (flags, rows) = (number::<2>(image, page + 8)?, number::<2>(image, page + 10)?);
    let end = page + PAGE * (1 + number::<4>(image, page + 12)?);
    let mut used = page + HEADER;
    for element in (0..rows).map(|row| page + HEADER + row * ELEMENT) {
        let size = |at| number::<4>(image, element + at);
        let (distance, key_len, value_len) =
            if flags == LEAF { (size(4)?, size(8)?, size(12)?) } else { (size(0)?, size(4)?, 0) };
        let (key, value) = (element + distance, element + distance + key_len);
        used = value + value_len;
        match field {
            Field::Element => found.push(element..element + ELEMENT),
            Field::Key => found.push(key..value),
            Field::Value => found.push(value..used),
            _ => {}
        }
    }
    match field {
        Field::PageHeader => found.push(page..page + HEADER),
        Field::Unused => found.push(used..end),
        _ => {}
    }
    Some(end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_core::wal::Writer;
    use detcd_proto::{etcdserverpb::Metadata, raftpb::Entry};

    /// A segment of two writes, each with one entry.
    fn segment() -> Vec<u8> {
        let mut writer = Writer::create(&Metadata { node_id: 1, cluster_id: 2 }, 1 << 20);
        let write = |index| {
            writer.save(&[Entry { r#type: 0, term: 7, index, data: Some("put".into()) }], None);
            writer.take_write().expect("an entry was saved").1
        };
        [1, 2].map(write).concat()
    }

    #[test]
    fn fields_of_entries_are_found_with_their_write() {
        let segment = segment();
        let found = |field| -> Vec<(Vec<u8>, bool)> {
            let fields = of_segment(&segment, field).into_iter();
            fields.map(|found| (segment[found.bits.bytes].to_vec(), found.is_in_last_write)).collect()
        };
        assert_eq!(found(Field::EntryTerm), [(vec![7], false), (vec![7], true)]);
        assert_eq!(found(Field::EntryIndex), [(vec![1], false), (vec![2], true)]);
        assert_eq!(found(Field::EntryData), [(b"put".to_vec(), false), (b"put".to_vec(), true)]);
        assert_eq!(found(Field::Metadata), [(vec![8, 1, 16, 2], false)]);
        assert!(found(Field::Padding).iter().all(|(bytes, _)| bytes[1..].iter().all(|byte| *byte == 0)));
    }

    #[test]
    fn every_bit_of_a_field_can_be_picked_and_no_other() {
        let bits = Bits { bytes: 10..12, mask: 0x81 };
        assert_eq!(
            [0, 1, 2, 3, 4].map(|number| bits.pick(number)),
            [(10, 1), (10, 128), (11, 1), (11, 128), (10, 1)]
        );
    }
}
