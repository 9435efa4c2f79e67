//! Replays a recording, and compares the core's outputs with the recorded outputs.
use super::{GroupHeader, Record, RecordCursor, TurnGroup, UnreadableRecording, state_checksum};
use bytes::Bytes;
use detcd_core::{
    Effect, Effects, Input, Moment, Replica,
    saved::{SavedStateError, ValueMode, Writer, effect_checksum, effect_name},
};
use std::fmt;

/// Replays the consecutive files of one recording.
pub struct Replayer {
    header: GroupHeader,
    replica: Box<Replica>,
    records: RecordCursor,
    /// Cursors at the first record of the last replayed turn and of the next turn.
    last_turn: RecordCursor,
    next_turn: RecordCursor,
    /// The inputs of the next turn, if they were read already.
    read_ahead: Option<(Moment, Vec<Input>)>,
    /// The number of the next turn.
    turn: u64,

    /// The number of state checksums compared so far.
    states_compared: u64,
}

/// The inputs of a turn that is not replayed yet.
#[derive(Debug)]
pub struct Turn {
    pub number: u64,
    pub now: Moment,
    pub inputs: Vec<Input>,
}

/// The result of a turn.
#[derive(Debug)]
pub struct ReplayedTurn {
    pub effects: Effects,
    pub wake: Option<Moment>,
    pub differences: Vec<Difference>,
    /// False if the turn's outputs were not recorded, because the member died during the turn.
    pub is_complete: bool,
}

/// A divergence between the replay and the recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Difference {
    /// The turn's effect at `position` differs (zero-based, not counting notes). `None` means that side has no such
    /// effect.
    Effect { position: usize, recorded: Option<&'static str>, replayed: Option<&'static str> },
    /// The wake-up deadline for the next turn differs.
    Wake { recorded: Option<Moment>, replayed: Option<Moment> },
    /// The state in the checkpoint at `index` differs.
    Checkpoint { index: u64 },
    /// The replayed state at the end of a file differs from the initial state of the next file.
    State,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |effect: &Option<&'static str>| effect.unwrap_or("nothing");
        match self {
            Difference::Effect { position, recorded, replayed } if recorded == replayed => {
                write!(f, "effect {} is another {}", position + 1, name(replayed))
            }
            Difference::Effect { position, recorded, replayed } => {
                write!(f, "effect {} is {}, and was {}", position + 1, name(replayed), name(recorded))
            }
            Difference::Wake { recorded, replayed } => {
                let at = |moment: &Option<Moment>| moment.map_or("never".into(), |at| format!("at {}", at.0));
                write!(f, "the next turn is due {}, and was {}", at(replayed), at(recorded))
            }
            Difference::Checkpoint { index } => {
                write!(f, "the state in the checkpoint of index {index} is another")
            }
            Difference::State => f.write_str("the state of the core is another"),
        }
    }
}

impl Replayer {
    pub fn new(group: TurnGroup) -> Replayer {
        let TurnGroup { header, replica, records } = group;
        let turn = header.turn;
        let read_ahead = None;
        let (last_turn, next_turn) = (records.clone(), records.clone());
        Replayer { header, replica, records, last_turn, next_turn, read_ahead, turn, states_compared: 0 }
    }

    /// Starts a replay at the beginning of `file`.
    pub fn open(file: &Bytes) -> Result<Replayer, UnreadableRecording> {
        TurnGroup::read(file).map(Replayer::new)
    }

    pub fn header(&self) -> &GroupHeader {
        &self.header
    }

    /// The state of the core after the last replayed turn.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    pub fn states_compared(&self) -> u64 {
        self.states_compared
    }

    /// Whether the current file ends inside a record. Valid only after its last turn was read.
    pub fn is_torn(&self) -> bool {
        self.records.is_torn()
    }

    /// If the replay stopped at a corrupt record, the number of bytes from there to the end of the file.
    pub fn unreadable_bytes(&self) -> Option<usize> {
        self.records.unreadable_bytes()
    }

    /// The number of the next turn.
    pub fn turn(&self) -> u64 {
        self.turn
    }

    /// Whether the recording has the outputs of the turn that was read last. After a panic in the replay, this tells
    /// whether the recorded member survived that turn.
    pub fn has_outputs(&self) -> bool {
        matches!(self.records.clone().next_record(), Ok(Some(Record::Outputs { .. })))
    }

    /// Whether the file with header `next` continues this recording at the next turn.
    pub fn is_followed_by(&self, next: &GroupHeader) -> bool {
        (next.started_ns, next.member, next.turn) == (self.header.started_ns, self.header.member, self.turn)
    }

    /// Switches to the recording's next file, and compares its initial state with the replayed state.
    pub fn continue_with(&mut self, next: TurnGroup) -> Option<Difference> {
        self.states_compared += 1;
        let is_equal = state_checksum(&*self.replica, self.value_encoding())
            == state_checksum(&*next.replica, self.value_encoding());
        *self = Replayer { states_compared: self.states_compared, ..Replayer::new(next) };
        (!is_equal).then_some(Difference::State)
    }

    fn value_encoding(&self) -> ValueMode<'static> {
        if self.header.is_redacted { ValueMode::AlreadyRedacted } else { ValueMode::Plain }
    }

    /// The next turn, or none at the end of the file.
    pub fn next_turn(&mut self) -> Result<Option<Turn>, SavedStateError> {
        if self.read_ahead.is_none() {
            self.read_ahead = self.read_inputs()?;
        }
        let turn = |(now, inputs)| Turn { number: self.turn, now, inputs };
        Ok(self.read_ahead.take().map(turn))
    }

    fn read_inputs(&mut self) -> Result<Option<(Moment, Vec<Input>)>, SavedStateError> {
        loop {
            self.next_turn = self.records.clone();
            match self.records.next_record()? {
                Some(Record::Inputs { now, inputs }) => return Ok(Some((now, inputs))),
                // These records appear before a turn's inputs only in a corrupt file.
                Some(Record::Outputs { .. } | Record::WalEnd(_) | Record::StateChecksum { .. }) => {}
                None => return Ok(None),
            }
        }
    }

    /// Decodes the last turn's inputs again, because the core has consumed them.
    pub fn last_inputs(&self) -> Vec<Input> {
        match self.last_turn.clone().next_record() {
            Ok(Some(Record::Inputs { inputs, .. })) => inputs,
            _ => Vec::new(),
        }
    }

    /// Replays a turn. Panics if the core panics, as it then did in the recorded member.
    pub fn replay(&mut self, turn: Turn) -> Result<ReplayedTurn, SavedStateError> {
        self.last_turn = self.next_turn.clone();
        let mut effects = Effects::default();
        let wake = self.replica.turn(turn.now, turn.inputs.into_iter(), &mut effects);
        self.turn += 1;
        let mut replayed = ReplayedTurn { effects, wake, differences: Vec::new(), is_complete: false };
        loop {
            let before = self.records.clone();
            match self.records.next_record()? {
                Some(Record::Outputs { wake, checksums }) => {
                    replayed.is_complete = true;
                    self.compare(wake, &checksums, &mut replayed);
                }
                Some(Record::WalEnd(end)) => self.replica.load_wal_end(&mut self.records.reader(&end))?,
                Some(Record::StateChecksum { index, checksum }) => {
                    self.states_compared += 1;
                    let differs = |effect: &Effect| matches!(effect, Effect::WriteCheckpoint { view, log_position } if log_position.index == index && state_checksum(&**view, self.value_encoding()) != checksum);
                    if replayed.effects.iter().any(differs) {
                        replayed.differences.push(Difference::Checkpoint { index });
                    }
                }
                Some(Record::Inputs { now, inputs }) => {
                    self.next_turn = before;
                    self.read_ahead = Some((now, inputs));
                    return Ok(replayed);
                }
                None => return Ok(replayed),
            }
        }
    }

    fn compare(&self, recorded_wake: Option<Moment>, recorded: &[(u8, u32)], replayed: &mut ReplayedTurn) {
        let mut writer = Writer::new(self.value_encoding());
        let ours: Vec<(u8, u32)> =
            replayed.effects.iter().filter_map(|effect| effect_checksum(effect, &mut writer)).collect();
        let mut positions = 0..ours.len().max(recorded.len());
        let differs = positions.find(|position| ours.get(*position) != recorded.get(*position));
        if let Some(position) = differs {
            let name = |of: &[(u8, u32)]| of.get(position).map(|(kind, _)| effect_name(*kind));
            let (recorded, replayed_effect) = (name(recorded), name(&ours));
            replayed.differences.push(Difference::Effect { position, recorded, replayed: replayed_effect });
        }
        if recorded_wake != replayed.wake {
            let (recorded, ours) = (recorded_wake, replayed.wake);
            replayed.differences.push(Difference::Wake { recorded, replayed: ours });
        }
    }
}
