//! The framing of a recording, written from `docs/reference/formats/recording.md`, and the result of its replay.
use detcd_core::{crc32c, saved::SavedStateError};
use detcd_driver::recorder::{Difference, Replayer, UnreadableRecording};

pub const PREAMBLE: &[u8] = b"detcdrec\x01\0\0\0";
/// The length, checksum and kind before a payload.
pub const FRAMING_BYTES: usize = 9;

pub const HEADER: u8 = 1;
pub const STATE: u8 = 2;
pub const STAGED: u8 = 3;
pub const INPUTS: u8 = 4;
pub const OUTPUTS: u8 = 5;
pub const CHECKSUM: u8 = 7;

/// The kind and payload of each record.
#[derive(Clone)]
pub struct File(pub Vec<(u8, Vec<u8>)>);

impl File {
    /// Panics unless the file is complete.
    pub fn parse(bytes: &[u8]) -> File {
        let (mut rest, mut records) = (&bytes[PREAMBLE.len()..], Vec::new());
        while let Some(len) = rest.first_chunk() {
            let (record, following) = rest.split_at(FRAMING_BYTES - 1 + u32::from_le_bytes(*len) as usize);
            records.push((record[FRAMING_BYTES - 1], record[FRAMING_BYTES..].to_vec()));
            rest = following;
        }
        File(records)
    }

    pub fn bytes(&self) -> Vec<u8> {
        let mut bytes = PREAMBLE.to_vec();
        for (kind, payload) in &self.0 {
            let record = [&[*kind], &payload[..]].concat();
            bytes.extend_from_slice(&(record.len() as u32).to_le_bytes());
            bytes.extend_from_slice(&crc32c::checksum(&record).to_le_bytes());
            bytes.extend_from_slice(&record);
        }
        bytes
    }

    /// The byte offset of the record at position `at`.
    pub fn offset(&self, at: usize) -> usize {
        PREAMBLE.len() + self.0[..at].iter().map(|(_, payload)| FRAMING_BYTES + payload.len()).sum::<usize>()
    }

    pub fn positions(&self, kind: u8) -> impl Iterator<Item = usize> {
        (0..self.0.len()).filter(move |at| self.0[*at].0 == kind)
    }

    pub fn count(&self, kind: u8) -> usize {
        self.positions(kind).count()
    }

    pub fn prefix(&self, records: usize) -> File {
        File(self.0.iter().take(records).cloned().collect())
    }

    pub fn with_payload(&self, at: usize, payload: &[u8]) -> File {
        let mut file = self.clone();
        file.0[at].1 = payload.to_vec();
        file
    }

    /// The replay of all records without divergence.
    pub fn clean_replay(&self) -> Replay {
        Replay { turns: self.count(INPUTS), complete_turns: self.count(OUTPUTS), ..Replay::default() }
    }
}

#[derive(Debug, Default, PartialEq)]
pub struct Replay {
    pub turns: usize,
    pub complete_turns: usize,
    /// Each with the number of its turn in the file, from 1.
    pub differences: Vec<(usize, Difference)>,
    pub is_torn: bool,
    pub unreadable_bytes: Option<usize>,
}

#[derive(Debug, PartialEq)]
pub enum Refusal {
    File(UnreadableRecording),
    Record(SavedStateError),
}

pub fn replay(bytes: &[u8]) -> Result<Replay, Refusal> {
    let mut replayer = Replayer::open(&bytes.to_vec().into()).map_err(Refusal::File)?;
    let mut replay = Replay::default();
    while let Some(turn) = replayer.next_turn().map_err(Refusal::Record)? {
        let has_outputs = replayer.has_outputs();
        assert!(!has_outputs || replayer.unreadable_bytes().is_none(), "an intact record is readable");
        let replayed = replayer.replay(turn).map_err(Refusal::Record)?;
        assert_eq!(replayed.is_complete, has_outputs, "a turn is complete if it has outputs");
        replay.turns += 1;
        replay.complete_turns += usize::from(has_outputs);
        replay.differences.extend(replayed.differences.into_iter().map(|it| (replay.turns, it)));
    }
    assert!(replay.turns > 0 || replayer.last_inputs().is_empty(), "only turns have inputs");
    Ok(Replay { is_torn: replayer.is_torn(), unreadable_bytes: replayer.unreadable_bytes(), ..replay })
}
