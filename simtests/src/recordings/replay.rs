//! Replays the files of one member in their order, up to a moment, the first difference or the end.
use super::{events::Events, folder::Folder, rules::Rules, time};
use detcd_core::Moment;
use detcd_driver::recorder::{Difference, GroupHeader, ReplayedTurn, Replayer, Turn, UnreadableRecording};
use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
};

/// Where a replay stops.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stop {
    #[default]
    Never,
    /// After the turn of this number since the member's last start.
    Turn(u64),
    /// Before the first turn after this time, in nanoseconds since 1970.
    Time(u64),
}

impl Stop {
    fn is_before(self, at: u64) -> bool {
        matches!(self, Stop::Time(until) if at > until)
    }
}

/// The two observers of a replay. They get times in nanoseconds since 1970, by the member's clock.
pub struct Observers<'a> {
    pub events: &'a mut Events,
    pub rules: &'a mut Rules,
}

/// The reason why a replay ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Ending {
    #[default]
    Complete,
    /// The last record is incomplete, as after a power failure.
    Torn,
    Stopped,
    /// In this turn, the core's decisions differ from the recording.
    Differs {
        turn: u64,
        differences: Vec<Difference>,
    },
    /// An assertion of the core fails in this turn. `is_recorded`: the recorded member died in the same turn.
    Panics {
        turn: u64,
        text: String,
        is_recorded: bool,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplaySummary {
    pub turns: u64,
    pub lives: u64,
    /// The places where a file is damaged or turns are missing, in words.
    pub gaps: Vec<String>,
    /// The number of files that end before their first turn.
    pub short: u64,
    pub states_compared: u64,
    pub end: Ending,
    /// The time of the last turn.
    pub at: u64,
}

/// Converts the member's monotonic time to wall-clock time.
fn wall(head: &GroupHeader, now: Moment) -> u64 {
    (head.wall_ns + now.0).saturating_sub(head.now.0)
}

/// The replay of one member's recording, between two turns.
pub struct Replay<'a> {
    files: std::slice::Iter<'a, (PathBuf, GroupHeader)>,
    /// The file that is being replayed.
    path: Option<&'a Path>,
    stop: Stop,
    /// The start of the member whose turns [`Stop::Turn`] counts.
    last_start: Option<u64>,
    /// The member's core; None before the first turn, and after a panic.
    pub replayer: Option<Replayer>,
    turn: Option<(u64, Turn)>,
    /// The results of the last turn.
    pub last: Option<ReplayedTurn>,
    pub summary: ReplaySummary,
    /// The number of states compared before the current replayer began.
    compared_before: u64,
    is_over: bool,
}

impl<'a> Replay<'a> {
    pub fn new(folder: &'a Folder, stop: Stop) -> Replay<'a> {
        Replay {
            files: folder.files.iter(),
            path: None,
            stop,
            last_start: folder.files.last().map(|(_, head)| head.started_ns),
            replayer: None,
            turn: None,
            last: None,
            summary: ReplaySummary {
                gaps: folder
                    .damaged
                    .iter()
                    .map(|path| format!("{}: its head is damaged", path.display()))
                    .collect(),
                ..ReplaySummary::default()
            },
            compared_before: 0,
            is_over: false,
        }
    }

    fn end(&mut self, end: Ending) {
        self.summary.end = end;
        self.is_over = true;
    }

    /// The time of the next turn, or none at the end.
    pub fn next_turn(&mut self, observers: &mut Observers<'_>) -> Result<Option<u64>, String> {
        while !self.is_over && self.turn.is_none() {
            let turn = match &mut self.replayer {
                Some(replayer) => {
                    let turn = replayer.next_turn().map_err(|damaged| damaged.to_string())?;
                    turn.map(|turn| (wall(replayer.header(), turn.now), turn))
                }
                None => None,
            };
            match turn {
                Some((at, _)) if self.stop.is_before(at) => self.end(Ending::Stopped),
                Some(turn) => self.turn = Some(turn),
                None => self.next_file(observers)?,
            }
        }
        Ok(self.turn.as_ref().map(|(at, _)| *at))
    }

    fn next_file(&mut self, observers: &mut Observers<'_>) -> Result<(), String> {
        let is_torn = self.replayer.as_ref().is_some_and(Replayer::is_torn);
        let damaged = self.path.take().zip(self.replayer.as_ref());
        let damaged = damaged.and_then(|(path, replayer)| {
            Some((path.display(), replayer.turn(), replayer.unreadable_bytes()?))
        });
        let is_torn = is_torn && damaged.is_none();
        if let Some((path, turn, bytes)) = damaged {
            let at = time::format(self.summary.at);
            self.summary.gaps.push(format!(
                "{path}: a record before turn {turn} is damaged, after {at}; {bytes} bytes are unreadable"
            ));
        }
        let Some((path, head)) = self.files.next() else {
            self.end(if is_torn { Ending::Torn } else { Ending::Complete });
            return Ok(());
        };
        if self.stop.is_before(head.wall_ns) {
            self.end(Ending::Stopped);
            return Ok(());
        }
        let group = match Folder::group(path)? {
            Ok(group) => group,
            Err(UnreadableRecording::Truncated) => {
                self.summary.short += 1;
                return Ok(());
            }
            Err(why) => {
                self.summary.gaps.push(format!("{}: {why}", path.display()));
                return Ok(());
            }
        };
        self.path = Some(path);
        let turn = group.header.turn;
        if let Some(replayer) =
            self.replayer.as_mut().filter(|replayer| replayer.is_followed_by(&group.header))
        {
            if let Some(difference) = replayer.continue_with(group) {
                self.end(Ending::Differs { turn, differences: vec![difference] });
            }
            return Ok(());
        }
        let is_same_life =
            self.replayer.as_ref().is_some_and(|replayer| replayer.header().started_ns == head.started_ns);
        // The oldest files may be gone.
        let due =
            self.replayer.as_ref().map_or(turn, |replayer| if is_same_life { replayer.turn() } else { 0 });
        if due < turn {
            let until = time::format(head.wall_ns);
            self.summary.gaps.push(format!("turns {due} to {} are missing, up to {until}", turn - 1));
        }
        self.summary.lives += u64::from(!is_same_life);
        self.compared_before = self.summary.states_compared;
        let replayer = self.replayer.insert(Replayer::new(group));
        observers.events.on_start(replayer);
        observers.rules.on_start(replayer);
        Ok(())
    }

    /// Replays the turn that [`Replay::next_turn`] has found.
    pub fn play_turn(&mut self, observers: &mut Observers<'_>) -> Result<(), String> {
        let (Some((at, turn)), Some(replayer)) = (self.turn.take(), &mut self.replayer) else {
            return Ok(());
        };
        let number = turn.number;
        let is_last =
            self.stop == Stop::Turn(number) && Some(replayer.header().started_ns) == self.last_start;
        observers.events.on_inputs(at, replayer, &turn);
        observers.rules.on_inputs(replayer, &turn);
        self.summary.turns += 1;
        self.summary.at = at;
        let replayed = match catch_unwind(AssertUnwindSafe(|| replayer.replay(turn))) {
            Ok(replayed) => replayed.map_err(|damaged| damaged.to_string())?,
            Err(panic) => {
                let is_recorded = !replayer.has_outputs();
                self.replayer = None;
                self.end(Ending::Panics { turn: number, text: panic_text(&*panic), is_recorded });
                return Ok(());
            }
        };
        self.summary.states_compared = self.compared_before + replayer.states_compared();
        observers.events.on_effects(at, replayer, &replayed);
        observers.rules.on_effects(at, replayer, &replayed);
        let differences = replayed.differences.clone();
        self.last = Some(replayed);
        if !differences.is_empty() {
            self.end(Ending::Differs { turn: number, differences });
        } else if is_last {
            self.end(Ending::Stopped);
        }
        Ok(())
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a text").to_owned()
}
