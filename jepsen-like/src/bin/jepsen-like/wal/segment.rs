//! Reads one segment file of a WAL.

use crc::{CRC_32_ISCSI, Crc};
use detcd_proto::{Message, raftpb::Entry, walpb::Record};

static CASTAGNOLI: Crc<u32> = Crc::<u32>::new(&CRC_32_ISCSI);

const ENTRY: i64 = 2;
const CRC: i64 = 4;

/// The highest valid record type.
const TYPE_MAX: i64 = 5;

/// The entries up to the end of the file or to a torn tail, which a killed member can leave. Fails with the offset of a
/// corrupt record, since the entries after it are unknown.
pub fn entries(file: &[u8]) -> Result<Vec<Entry>, usize> {
    let (mut entries, mut bytes, mut sum) = (Vec::new(), file, 0);
    while let Some((record, rest)) = record(bytes) {
        let data = record.data.unwrap_or_default();
        sum = if record.r#type == CRC { record.crc } else { extend_crc(sum, &data) };
        // The part of a torn record that was not written is still zero.
        if sum != record.crc && data.ends_with(&[0]) {
            break;
        }
        let offset = file.len() - bytes.len();
        if sum != record.crc || !(1..=TYPE_MAX).contains(&record.r#type) {
            return Err(offset);
        }
        if record.r#type == ENTRY {
            entries.push(Entry::decode(data).map_err(|_| offset)?);
        }
        bytes = rest;
    }
    let is_record = |at: usize| {
        record(&file[at..]).is_some_and(|(it, _)| it.crc != 0 && (1..=TYPE_MAX).contains(&it.r#type))
    };
    let offset = file.len() - bytes.len();
    // Records begin at multiples of 8.
    if ((offset + 1).next_multiple_of(8)..file.len()).step_by(8).any(is_record) {
        Err(offset)
    } else {
        Ok(entries)
    }
}

fn record(bytes: &[u8]) -> Option<(Record, &[u8])> {
    let (word, rest) = bytes.split_first_chunk::<8>()?;
    let word = u64::from_le_bytes(*word);
    let padding = if word >> 63 == 1 { word >> 56 & 7 } else { 0 };
    let len = usize::try_from(word & ((1 << 56) - 1)).ok().filter(|&len| len > 0)?;
    let record = Record::decode(rest.get(..len)?).ok()?;
    Some((record, rest.get(len + padding as usize..)?))
}

/// Continues the checksum `sum` with `data`.
fn extend_crc(sum: u32, data: &[u8]) -> u32 {
    // The crate expects the initial value before reflection and without the final inversion.
    let mut digest = CASTAGNOLI.digest_with_initial((!sum).reverse_bits());
    digest.update(data);
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(file: &mut Vec<u8>, sum: &mut u32, kind: i64, data: Vec<u8>) {
        *sum = extend_crc(*sum, &data);
        let record = Record { r#type: kind, crc: *sum, data: Some(data.into()) }.encode_to_vec();
        let padding = (8 - record.len() % 8) % 8;
        let flag = if padding == 0 { 0 } else { 0x80 | padding as u64 };
        file.extend((flag << 56 | record.len() as u64).to_le_bytes());
        file.extend(record);
        file.extend(vec![0; padding]);
    }

    fn file(indices: std::ops::Range<u64>) -> Vec<u8> {
        let (mut file, mut sum) = (Vec::new(), 7);
        let chain = Record { r#type: CRC, crc: sum, data: None }.encode_to_vec();
        file.extend(
            (0x80_u64 << 56 | ((8 - chain.len() as u64 % 8) % 8) << 56 | chain.len() as u64).to_le_bytes(),
        );
        file.extend(&chain);
        file.extend(vec![0; (8 - chain.len() % 8) % 8]);
        for index in indices {
            append(&mut file, &mut sum, ENTRY, Entry { index, term: 1, ..Entry::default() }.encode_to_vec());
            append(&mut file, &mut sum, 3, b"state".to_vec());
        }
        file
    }

    #[test]
    fn a_torn_record_ends_the_segment() {
        let indices =
            |bytes: &[u8]| entries(bytes).unwrap().iter().map(|entry| entry.index).collect::<Vec<_>>();
        let mut whole = file(1..4);
        assert_eq!(indices(&whole), [1, 2, 3]);
        assert_eq!(indices(&whole[..whole.len() - 40]), [1, 2]);
        whole.extend([0; 64]);
        assert_eq!(indices(&whole), [1, 2, 3]);
        assert!(indices(&[]).is_empty());
    }

    #[test]
    fn no_flipped_bit_hides_the_entries_behind_it() {
        let whole = file(1..4);
        for bit in 0..8 * file(1..3).len() {
            let mut damaged = whole.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            // A missing entry before the last one is noticed when the logs are merged.
            let last = entries(&damaged).map(|entries| entries.last().map(|entry| entry.index));
            assert!(last.is_err() || last == Ok(Some(3)), "bit {bit}: {last:?}");
        }
    }
}
