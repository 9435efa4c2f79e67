//! Recorded choices: every random choice of a run, with the place in the source that made it. A run can be replayed
//! from them after the meaning of its seed has changed.
//!
//! A replay works as long as the code asks for the same choices, and reports the first one that differs. The choices of
//! each generator are kept apart, so that a new consumer of one concern does not shift the others.
//!
//! Recording and replaying belong to the thread of a run. The order of ready tasks is not recorded: it follows from
//! the seed.
use crate::chance::mix;
use serde::{Deserialize, Serialize};
use std::{cell::RefCell, collections::BTreeMap, panic::Location};

/// Names a generator: its concern, its number, and the seed it was split from.
type Name = (u8, u64, u64);

/// The choices of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedChoices {
    /// Where choices are made, as `file:line`.
    places: Vec<String>,
    #[serde(rename = "reels")]
    generators: Vec<Generator>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Generator {
    name: Name,
    /// Three numbers per choice: the index into `places`, the number of alternatives (0: any 64 bits), and the value.
    choices: Vec<u64>,
}

impl RecordedChoices {
    pub fn len(&self) -> usize {
        self.generators.iter().map(|generator| generator.choices.len() / 3).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Draw,
    Record,
    Replay,
}

/// The point at which a replay diverged from its recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The share of the recorded choices that were replayed before the divergence.
    pub percent: usize,
    pub text: String,
}

impl std::fmt::Display for Divergence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "after {} % of the recorded choices, {}", self.percent, self.text)
    }
}

struct Session {
    mode: Mode,
    recorded: RecordedChoices,
    known: BTreeMap<Name, usize>,
    /// The number of choices replayed, by generator.
    at: Vec<usize>,
    place_ids: BTreeMap<(&'static str, u32), u64>,
    /// The first choice that did not match the recording.
    diverged: Option<Divergence>,
    /// The number of branches taken, and the seed of the last.
    branch: (u64, u64),
}

thread_local! {
    static SESSION: RefCell<Option<Session>> = const { RefCell::new(None) };
}

fn begin(mode: Mode, recorded: RecordedChoices) {
    let known = recorded.generators.iter().enumerate().map(|(i, generator)| (generator.name, i)).collect();
    let at = vec![0; recorded.generators.len()];
    SESSION.set(Some(Session {
        mode,
        recorded,
        known,
        at,
        place_ids: BTreeMap::new(),
        diverged: None,
        branch: (0, 0),
    }));
}

/// Lets this thread's generators follow [`branch`], and records nothing.
pub fn draw() {
    begin(Mode::Draw, RecordedChoices::default());
}

/// Records the choices of this thread's generators from now on.
pub fn record() {
    begin(Mode::Record, RecordedChoices::default());
}

/// Makes this thread's generators replay recorded choices. They fall back to random draws where a choice does not match
/// the recording, and after the recording ends.
pub fn replay(recorded: RecordedChoices) {
    begin(Mode::Replay, recorded);
}

/// Begins a branch: from now on this thread's generators draw from another seed. Earlier choices stay, so two runs that
/// branch at the same point are equal up to it. Has no effect on choices that are replayed.
pub fn branch(seed: u64) {
    SESSION.with_borrow_mut(|session| {
        if let Some(session) = session {
            session.branch = (session.branch.0 + 1, seed);
        }
    });
}

/// Returns a new seed for `generator` if the run has branched more than `followed` times, and updates `followed`.
pub(crate) fn reseed(generator: usize, followed: &mut u64) -> Option<u64> {
    SESSION.with_borrow(|session| {
        let session = session.as_ref()?;
        let (branches, seed) = session.branch;
        if *followed == branches {
            return None;
        }
        *followed = branches;
        let (concern, number, split_from) = session.recorded.generators[generator].name;
        Some(mix(seed ^ mix(u64::from(concern) << 32 ^ number) ^ mix(split_from)))
    })
}

/// Ends recording or replaying. Returns the choices, and where a replay first diverged from them.
pub fn finish() -> Option<(RecordedChoices, Option<Divergence>)> {
    let mut session = SESSION.take()?;
    if session.mode == Mode::Replay && session.percent() < 100 {
        let (percent, text) = (session.percent(), "the run ends".to_owned());
        session.diverged.get_or_insert(Divergence { percent, text });
    }
    Some((session.recorded, session.diverged))
}

/// The index of a new generator; None if its choices are neither recorded nor replayed.
pub(crate) fn register(concern: u8, number: u64, seed: u64) -> Option<usize> {
    SESSION.with_borrow_mut(|session| {
        let session = session.as_mut()?;
        let name = (concern, number, seed);
        if let Some(&generator) = session.known.get(&name) {
            return Some(generator);
        }
        if session.mode == Mode::Replay {
            return None;
        }
        let generator = session.recorded.generators.len();
        session.recorded.generators.push(Generator { name, choices: Vec::new() });
        session.at.push(0);
        session.known.insert(name, generator);
        Some(generator)
    })
}

/// Chooses among `n` alternatives (0: any 64 bits): draws and records, or replays.
pub(crate) fn choose(
    generator: usize,
    n: u64,
    place: &'static Location<'static>,
    draw: impl FnOnce() -> u64,
) -> u64 {
    SESSION.with_borrow_mut(|session| {
        let Some(session) = session else { return draw() };
        match session.mode {
            Mode::Draw => draw(),
            Mode::Record => {
                let value = draw();
                let id = session.place_id(place);
                session.recorded.generators[generator].choices.extend([id, n, value]);
                value
            }
            Mode::Replay => {
                // The generator advances too. Otherwise it would repeat the recorded values once they end, and two lives of a
                // member could get the same entropy, and so the same request ids.
                let drawn = draw();
                session.next(generator, n, place).unwrap_or(drawn)
            }
        }
    })
}

impl Session {
    fn percent(&self) -> usize {
        (100 * self.at.iter().sum::<usize>())
            .checked_div(self.recorded.len())
            .map_or(100, |percent| percent.min(100))
    }

    fn place_id(&mut self, place: &'static Location<'static>) -> u64 {
        let places = &mut self.recorded.places;
        *self.place_ids.entry((place.file(), place.line())).or_insert_with(|| {
            places.push(format!("{}:{}", place.file(), place.line()));
            places.len() as u64 - 1
        })
    }

    fn next(&mut self, generator: usize, n: u64, place: &Location<'_>) -> Option<u64> {
        let at = self.at[generator];
        let choices = &self.recorded.generators[generator].choices;
        let next = choices.get(3 * at..3 * at + 3);
        self.at[generator] = at + 1;
        match next {
            Some(&[_, among, value]) if among == n => Some(value),
            _ if self.diverged.is_some() => None,
            _ => {
                let was = next.map_or_else(
                    || "the recording ends".to_owned(),
                    |next| {
                        let place = self.recorded.places.get(next[0] as usize).map_or("?", String::as_str);
                        format!("the recorded one is among {} at {place}", next[1])
                    },
                );

                let (concern, number, _) = self.recorded.generators[generator].name;
                let text = format!(
                    "choice {at} of generator {concern}.{number} is one among {n} at {}:{}, and {was}",
                    place.file(),
                    place.line()
                );
                self.diverged = Some(Divergence { percent: self.percent(), text });
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chance::{Concern, Rng};

    fn draw(seed: u64, extra: bool) -> Vec<u64> {
        let (mut links, mut disk) = (Rng::new(seed, Concern::Links), Rng::split(seed, Concern::Disk, 3));
        let mut drawn: Vec<u64> = (0..20).map(|i| links.below(100 + i)).collect();
        if extra {
            drawn.push(disk.below(7));
        }
        drawn.extend([links.u64(), u64::from(disk.permille(500)), disk.weighted(&[1, 2, 3]) as u64]);
        drawn
    }

    #[test]
    fn a_replay_repeats_recorded_choices_and_reports_where_it_diverges() {
        record();
        let before = draw(5, false);
        let (recorded, diverged) = finish().unwrap();
        assert_eq!((recorded.len(), diverged), (23, None));
        let json = serde_json::to_string(&recorded).unwrap();
        let recorded: RecordedChoices = serde_json::from_str(&json).unwrap();
        replay(recorded.clone());
        assert_eq!(draw(5, false), before);
        assert_eq!(finish(), Some((recorded.clone(), None)), "a replay leaves the recording as it is");

        replay(recorded);
        let other = draw(5, true);
        assert_eq!(other[..20], before[..20], "the other generator is not shifted");
        assert_eq!(other[21], before[20]);
        let Divergence { percent, text } = finish().unwrap().1.expect("one choice too many is reported");
        assert_eq!(percent, 91);
        assert!(text.starts_with("choice 0 of generator 3.3 is one among 7 at "), "{text}");
        assert!(finish().is_none());
    }

    #[test]
    fn a_generator_does_not_start_over_when_its_recording_ends() {
        let entropy = |n: usize| {
            let mut rng = Rng::new(5, Concern::Entropy);
            (0..n).map(|_| rng.u64()).collect::<Vec<_>>()
        };
        let straight = entropy(4);
        record();
        entropy(2);
        replay(finish().unwrap().0);
        assert_eq!(entropy(4), straight);
        finish();
    }

    #[test]
    fn generators_draw_from_another_seed_after_a_branch() {
        let run = |seed: Option<u64>| {
            let (mut links, mut disk) = (Rng::new(5, Concern::Links), Rng::new(5, Concern::Disk));
            let mut drawn = vec![links.u64(), disk.u64()];
            if let Some(seed) = seed {
                branch(seed);
            }
            let mut clients = Rng::new(5, Concern::Workload);
            drawn.extend([links.u64(), disk.u64(), clients.u64()]);
            (drawn, finish())
        };
        let straight = run(None).0;
        super::draw();
        assert_eq!(run(None).0, straight);
        super::draw();
        let (one, _) = run(Some(1));
        super::draw();
        let (other, _) = run(Some(2));
        assert!(one[..2] == straight[..2] && other[..2] == straight[..2]);
        for i in 2..5 {
            assert!(one[i] != straight[i] && one[i] != other[i], "draw {i} does not follow the branch");
        }
        assert!(one[2] != one[3] && one[3] != one[4], "generators stay independent of each other");

        record();
        let (recorded, ended) = run(Some(1));
        assert_eq!(recorded, one);
        replay(ended.unwrap().0);
        let (replayed, ended) = run(Some(1));
        assert_eq!((replayed, ended.unwrap().1), (one, None));
    }
}
