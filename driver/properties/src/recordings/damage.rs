//! Damages one record of each kind in every way, and predicts the exact result of the replay.
use super::{
    codec::saved,
    ensure,
    file::{CHECKSUM, File, HEADER, INPUTS, OUTPUTS, PREAMBLE, Refusal, Replay, STAGED, STATE, replay},
};
use detcd_core::{
    Moment,
    saved::{LAYOUT_VERSION, Reader, Saved, SavedStateError, effect_name},
};
use detcd_driver::recorder::{
    Difference,
    UnreadableRecording::{Damaged, NotARecording, Truncated, UnsupportedFormat, UnsupportedLayout},
    read_header,
};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::same;

/// The kind and the checksum of an effect.
const EFFECT_BYTES: usize = 5;

pub fn check(files: &[File], rng: &mut Rng) -> Result<(), String> {
    check_versions(rng.pick(files), rng)?;
    for kind in HEADER..=CHECKSUM {
        let firsts = files.iter().flat_map(|file| file.positions(kind).take(2).map(move |at| (file, at)));
        // Early records make short replays.
        let records = Vec::from_iter(firsts.filter(|(_, at)| *at < 30));
        if records.is_empty() {
            continue;
        }
        let (file, at) = *rng.pick(&records);
        let file = file.prefix(at + 4);
        for check in [check_torn, check_flipped, check_malformed, check_harmless, check_tampered] {
            check(&file, at, rng).map_err(|why| format!("record {at} of kind {kind}: {why}"))?;
        }
    }
    ensure(Difference::State.to_string().contains("state"), "a diverging state is not named")
}

/// Also checks that the operator's messages name the cause.
fn expect(what: &str, bytes: &[u8], expected: Result<Replay, Refusal>) -> Result<(), String> {
    same(what, &replay(bytes), &expected)?;
    let (message, cause) = match &expected {
        Ok(replay) => match replay.differences.first() {
            Some((_, difference)) => (difference.to_string(), cause_of(difference)),
            None => return Ok(()),
        },
        Err(Refusal::Record(error)) => (error.to_string(), "damaged".into()),
        Err(Refusal::File(error)) => {
            let cause = match error {
                NotARecording => "no recording".into(),
                UnsupportedFormat(format) => format!("format {format}"),
                UnsupportedLayout { program, .. } => program.clone(),
                Truncated => "ends".into(),
                Damaged => "damaged".into(),
            };
            (error.to_string(), cause)
        }
    };
    ensure(message.contains(&cause), &format!("{what}: {message:?} does not say {cause:?}"))
}

fn cause_of(difference: &Difference) -> String {
    match difference {
        Difference::Effect { position, recorded, replayed } => {
            let name = if recorded == replayed { "another" } else { replayed.unwrap_or("nothing") };
            format!("effect {} is {name}", position + 1)
        }
        Difference::Wake { recorded, .. } => recorded.map_or("never".into(), |at| at.0.to_string()),
        Difference::Checkpoint { index } => format!("index {index}"),
        Difference::State => "state".into(),
    }
}

fn check_versions(file: &File, rng: &mut Rng) -> Result<(), String> {
    let (file, refused) = (file.prefix(1), |error| Err(Refusal::File(error)));
    for len in 0..PREAMBLE.len() {
        expect("a part of the preamble", &PREAMBLE[..len], refused(Truncated))?;
        expect("another file", &[b"x", &PREAMBLE[..len]].concat(), refused(NotARecording))?;
    }
    let format = rng.between(2, 1 << 30) as u32;
    expect(
        "a later format",
        &[&PREAMBLE[..8], &format.to_le_bytes()].concat(),
        refused(UnsupportedFormat(format)),
    )?;
    let (header, _) = read_header(&file.bytes().into()).map_err(|error| error.to_string())?;
    let payload = &file.0[0].1;
    for layout in [0, LAYOUT_VERSION + 1] {
        let bytes = file.with_payload(0, &[&saved(&layout), &payload[1..]].concat()).bytes();
        let program = header.program_version.clone();
        expect("an unknown layout", &bytes, refused(UnsupportedLayout { layout, program }))?;
    }
    (0..payload.len()).try_for_each(|len| {
        expect("a part of the header", &file.with_payload(0, &payload[..len]).bytes(), refused(Damaged))
    })
}

/// The result if only the records before `at` can be read.
fn ends_at(
    file: &File,
    at: usize,
    is_torn: bool,
    unreadable_bytes: Option<usize>,
) -> Result<Replay, Refusal> {
    if file.0[at].0 <= STATE {
        return Err(Refusal::File(if unreadable_bytes.is_some() { Damaged } else { Truncated }));
    }
    Ok(Replay { is_torn, unreadable_bytes, ..file.prefix(at).clean_replay() })
}

fn check_torn(file: &File, at: usize, rng: &mut Rng) -> Result<(), String> {
    let (intact, start) = (file.prefix(at + 1).bytes(), file.offset(at));
    expect("cut before it", &intact[..start], ends_at(file, at, false, None))?;
    let anywhere = start + 1 + rng.index(intact.len() - start - 1);
    let in_framing = start + 1 + rng.index(8);
    let mut bytes = intact[..*rng.pick(&[in_framing, anywhere, intact.len() - 1])].to_vec();
    expect("cut inside it", &bytes, ends_at(file, at, true, None))?;
    bytes.truncate(*rng.pick(&[start, anywhere]));
    bytes.resize(intact.len() + rng.pick(&[0, 20]), 0);
    if bytes.starts_with(&intact) {
        return Ok(());
    }
    expect("ending in zeros", &bytes, ends_at(file, at, true, None))
}

fn check_flipped(file: &File, at: usize, rng: &mut Rng) -> Result<(), String> {
    let mut bytes = file.prefix(at + 1 + rng.index(2)).bytes();
    let (start, end) = (file.offset(at), file.offset(at + 1));
    let is_last = bytes.len() == end;
    // A wrong length of the last record cannot be told from a torn write.
    let flipped = if !is_last && rng.coin() { rng.index(4) } else { 4 + rng.index(end - start - 4) };
    bytes[start + flipped] ^= 1 << rng.below(8);
    let is_corrupt = !is_last || bytes[end - 1] != 0;
    expect("a flipped bit", &bytes, ends_at(file, at, true, is_corrupt.then_some(bytes.len() - start)))
}

/// A part of a payload under a valid checksum.
fn check_malformed(file: &File, at: usize, rng: &mut Rng) -> Result<(), String> {
    let (kind, payload) = &file.0[at];
    // Outputs that lack whole effects are well-formed.
    let len = if *kind == OUTPUTS { payload.len() - 1 } else { rng.index(payload.len()) };
    let mut short = file.with_payload(at, &payload[..len]);
    let refusal = || if *kind <= STATE { Refusal::File(Damaged) } else { Refusal::Record(SavedStateError) };
    expect("a short payload", &short.bytes(), Err(refusal()))?;
    expect("no payload", &file.with_payload(at, &[]).bytes(), Err(refusal()))?;
    if matches!(*kind, STATE | STAGED) {
        expect("cut between two chunks", &short.prefix(at + 1).bytes(), ends_at(file, at, true, None))?;
        short.0.remove(at);
        expect("without it", &short.bytes(), Err(refusal()))?;
    }
    Ok(())
}

/// Readers concatenate chunks, and skip unknown kinds and the outputs of no turn.
fn check_harmless(file: &File, at: usize, rng: &mut Rng) -> Result<(), String> {
    let (mut edited, (kind, payload)) = (file.clone(), &file.0[at]);
    let (position, record) = match *kind {
        HEADER => (2, (OUTPUTS, vec![0])),
        STATE | STAGED => (at + 1, (*kind, edited.0[at].1.split_off(rng.index(payload.len())))),
        _ => (at, (rng.between(8, 255) as u8, payload.clone())),
    };
    edited.0.insert(position, record);
    expect("a harmless edit", &edited.bytes(), Ok(file.clean_replay()))
}

fn check_tampered(file: &File, at: usize, rng: &mut Rng) -> Result<(), String> {
    let ((kind, payload), turn) = (&file.0[at], file.prefix(at).count(INPUTS));
    for (payload, difference) in forgeries(*kind, payload, rng).map_err(|error| error.to_string())? {
        let expected = Replay { differences: vec![(turn, difference)], ..file.clean_replay() };
        expect("other outputs", &file.with_payload(at, &payload).bytes(), Ok(expected))?;
    }
    Ok(())
}

/// Payloads that a member with other decisions would have written.
fn forgeries(kind: u8, payload: &[u8], rng: &mut Rng) -> Result<Vec<(Vec<u8>, Difference)>, SavedStateError> {
    let flipped = |at: usize| [&payload[..at], &[!payload[at]], &payload[at + 1..]].concat();
    let mut from = Reader::new(payload);
    if kind == CHECKSUM {
        return Ok(vec![(flipped(payload.len() - 1), Difference::Checkpoint { index: from.read_varint()? })]);
    } else if kind != OUTPUTS {
        return Ok(Vec::new());
    }
    let wake = Option::<Moment>::load(&mut from)?;
    let other_wake = wake.map_or(Some(Moment(0)), |at| rng.coin().then_some(Moment(at.0 + 1)));
    let start = saved(&wake).len();
    let (effects, added) = ((payload.len() - start) / EFFECT_BYTES, rng.below(20) as u8);
    let effect = |position, recorded: Option<u8>, replayed: Option<u8>| Difference::Effect {
        position,
        recorded: recorded.map(effect_name),
        replayed: replayed.map(effect_name),
    };
    let mut forgeries = vec![
        (
            [&saved(&other_wake), &payload[start..]].concat(),
            Difference::Wake { recorded: other_wake, replayed: wake },
        ),
        ([payload, &[added; EFFECT_BYTES]].concat(), effect(effects, Some(added), None)),
    ];
    if effects > 0 {
        let position = rng.index(effects);
        let at = start + position * EFFECT_BYTES;
        let kind = Some(payload[at]);
        forgeries.push((payload[..at].to_vec(), effect(position, None, kind)));
        forgeries.push((flipped(at), effect(position, Some(!payload[at]), kind)));
        forgeries.push((flipped(at + 1), effect(position, kind, kind)));
    }
    Ok(forgeries)
}
