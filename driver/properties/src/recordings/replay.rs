//! Compares the replay of generated recordings with the run, turn by turn.
use super::{
    checksums, cluster, codec, damage, ensure,
    file::{File, STAGED},
    redaction,
    tape::{LiveTurn, Observed, Tape, describe},
};
use bytes::Bytes;
use detcd_core::{Effect, MemberId};
use detcd_driver::recorder::{Difference, GroupHeader, NamedFile, Replayer, Turn, TurnGroup, is_file_name};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Context, same};
use std::mem::discriminant;

pub fn play(context: &mut Context) -> Result<(), String> {
    codec::check_values(&mut context.rng)?;
    redaction::check_redactor(&mut context.rng)?;
    let (tapes, mut all_files) = (cluster::run(&mut context.rng), Vec::new());
    for (slot, tape) in tapes.iter().enumerate() {
        let files = tape.take_files()?;
        check_tape(tape, &files, &mut context.rng)
            .map_err(|why| format!("member {slot} (redacted: {}): {why}", tape.is_redacted))?;
        if tape.is_redacted {
            context.count("recordings: redacted");
            redaction::check_no_secret(&files)?;
        }
        if tape.has_delayed_a_file {
            context.count("recordings: a file waits for a large entry");
        }
        all_files.extend(files.iter().map(|(_, bytes)| File::parse(bytes)));
    }
    if all_files.iter().any(|file| file.count(STAGED) > 0) {
        context.count("recordings: a damaged snapshot");
    }
    checksums::check(tapes.iter().flat_map(|tape| &tape.turns).flat_map(|turn| &turn.effects))?;
    codec::check_inputs(&all_files)?;
    codec::check_state(context.rng.pick(&all_files), &mut context.rng)?;
    damage::check(&all_files, &mut context.rng)
}

/// Replays the files of one life, and gives each turn to `replay`.
pub fn replay_life(
    files: &[NamedFile],
    mut replay: impl FnMut(&mut Replayer, Turn) -> Result<(), String>,
) -> Result<Replayer, String> {
    let (first, rest) = files.split_first().ok_or("nothing is recorded")?;
    let (mut replayer, mut rest) = (Replayer::new(read(first)?), rest.iter());
    loop {
        while let Some(turn) = replayer.next_turn().map_err(|error| error.to_string())? {
            let number = turn.number;
            replay(&mut replayer, turn).map_err(|why| format!("turn {number}: {why}"))?;
        }
        ensure(!replayer.is_torn(), "a complete file is torn")?;
        let Some(next) = rest.next().map(read).transpose()? else { return Ok(replayer) };
        check_successor(&replayer, &next.header)?;
        same(format!("divergence before turn {}", replayer.turn()), replayer.continue_with(next), None)?;
    }
}

fn read((name, bytes): &NamedFile) -> Result<TurnGroup, String> {
    TurnGroup::read(&Bytes::copy_from_slice(bytes)).map_err(|error| format!("{name}: {error}"))
}

fn check_successor(replayer: &Replayer, next: &GroupHeader) -> Result<(), String> {
    let strangers = [
        GroupHeader { started_ns: !next.started_ns, ..next.clone() },
        GroupHeader { member: MemberId(0), ..next.clone() },
        GroupHeader { turn: next.turn + 1, ..next.clone() },
    ];
    ensure(replayer.is_followed_by(next), "the next file does not continue the recording")?;
    ensure(!strangers.iter().any(|it| replayer.is_followed_by(it)), "a foreign file continues the recording")
}

fn check_tape(tape: &Tape, files: &[NamedFile], rng: &mut Rng) -> Result<(), String> {
    same("files", files.len(), tape.headers.len())?;
    for ((name, _), header) in files.iter().zip(&tape.headers) {
        same("file name", name, &format!("{:016x}-{:08x}.recording", header.started_ns, header.group))?;
        let (mut other, at) = (name.clone(), rng.index(name.len()));
        other.replace_range(at..=at, rng.pick::<&str>(&["", "x", "00"]));
        same(
            format!("{name} and {other} are recordings"),
            [name, &other].map(|it| is_file_name(it)),
            [true, false],
        )?;
    }
    let mut replayer = replay_life(files, |replayer, turn| {
        let header = tape.headers.iter().rfind(|header| header.turn <= turn.number);
        same("header", Some(replayer.header()), header)?;
        check_turn(tape.turns.get(turn.number as usize).ok_or("it never ran")?, replayer, turn)
    })?;
    same("turns", replayer.turn(), tape.turns.len() as u64)?;
    let effects = tape.turns.iter().flat_map(|turn| &turn.effects);
    let checkpoints = effects.filter(|effect| matches!(effect, Effect::WriteCheckpoint { .. })).count();
    same("compared states", replayer.states_compared(), (checkpoints + files.len() - 1) as u64)?;
    same("divergence from the first state", replayer.continue_with(read(&files[0])?), Some(Difference::State))
}

fn check_turn(live: &LiveTurn, replayer: &mut Replayer, turn: Turn) -> Result<(), String> {
    same("time", turn.now, live.now)?;
    let replayed = replayer.replay(turn).map_err(|error| error.to_string())?;
    if let Some(inputs) = &live.inputs {
        same("inputs", &replayer.last_inputs().iter().map(describe).collect(), inputs)?;
    }
    same("divergence", replayed.differences, Vec::new())?;
    ensure(replayed.is_complete, "its outputs are missing")?;
    same("deadline", replayed.wake, live.wake)?;
    let kind = |effect: &Effect| (!matches!(effect, Effect::Note(_))).then(|| discriminant(effect));
    let is_alike = replayed.effects.iter().filter_map(kind).eq(live.effects.iter().filter_map(kind));
    ensure(is_alike, "the replay has other effects, and reports no divergence")?;
    same("state", &Observed::of(replayer.replica(), replayer.header().is_redacted), &live.state)
}
