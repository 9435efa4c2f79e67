//! Replays the files of one member in their order, up to a moment, the first difference or the end.
use super::{events::Events, folder::Folder, rules::Rules};
use detcd_core::Moment;
use detcd_driver::recorder::{Difference, Head, Played, Player, Turn};
use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
};

/// Where a replay stops.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stop {
    #[default]
    Never,
    /// After the turn of this number in the member's last life.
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
    /// The last record is not whole, as after a power failure.
    Torn,
    Stopped,
    /// In this turn, the core decides otherwise than the recorded one did.
    Differs {
        turn: u64,
        differences: Vec<Difference>,
    },
    /// An assertion of the core fails in this turn. `is_recorded`: the member ended there, too.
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
    /// The number of places where turns are missing between two files.
    pub gaps: u64,
    /// The number of files that end before their first turn.
    pub short: u64,
    pub states_compared: u64,
    pub end: Ending,
    /// The time of the last turn.
    pub at: u64,
}

/// The wall clock at a moment of this life.
fn wall(head: &Head, now: Moment) -> u64 {
    (head.wall_ns + now.0).saturating_sub(head.now.0)
}

/// The replay of one member's recording, between two turns.
pub struct Replay<'a> {
    files: std::slice::Iter<'a, (PathBuf, Head)>,
    stop: Stop,
    /// The life whose turns [`Stop::Turn`] counts.
    last_life: Option<u64>,
    /// The member's core; None before the first turn, and after a panic.
    pub player: Option<Player>,
    turn: Option<(u64, Turn)>,
    /// The results of the last turn.
    pub last: Option<Played>,
    pub summary: ReplaySummary,
    /// The number of states compared before the current player began.
    compared_before: u64,
    is_over: bool,
}

impl<'a> Replay<'a> {
    pub fn new(folder: &'a Folder, stop: Stop) -> Replay<'a> {
        Replay {
            files: folder.files.iter(),
            stop,
            last_life: folder.files.last().map(|(_, head)| head.life),
            player: None,
            turn: None,
            last: None,
            summary: ReplaySummary::default(),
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
            let turn = match &mut self.player {
                Some(player) => {
                    let turn = player.next_turn().map_err(|damaged| damaged.to_string())?;
                    turn.map(|turn| (wall(player.head(), turn.now), turn))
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
        let is_torn = self.player.as_ref().is_some_and(Player::is_torn);
        let Some((path, head)) = self.files.next() else {
            self.end(if is_torn { Ending::Torn } else { Ending::Complete });
            return Ok(());
        };
        if self.stop.is_before(head.wall_ns) {
            self.end(Ending::Stopped);
            return Ok(());
        }
        let Some(group) = Folder::group(path)? else {
            self.summary.short += 1;
            return Ok(());
        };
        let turn = group.head.turn;
        if let Some(player) = self.player.as_mut().filter(|player| player.is_followed_by(&group.head)) {
            if let Some(difference) = player.follow(group) {
                self.end(Ending::Differs { turn, differences: vec![difference] });
            }
            return Ok(());
        }
        let is_same_life = self.player.as_ref().is_some_and(|player| player.head().life == head.life);
        self.summary.gaps += u64::from(is_same_life);
        self.summary.lives += u64::from(!is_same_life);
        self.compared_before = self.summary.states_compared;
        let player = self.player.insert(Player::new(group));
        observers.events.on_start(player);
        observers.rules.on_start(player);
        Ok(())
    }

    /// Replays the turn that [`Replay::next_turn`] has found.
    pub fn play_turn(&mut self, observers: &mut Observers<'_>) -> Result<(), String> {
        let (Some((at, turn)), Some(player)) = (self.turn.take(), &mut self.player) else { return Ok(()) };
        let number = turn.number;
        let is_last = self.stop == Stop::Turn(number) && Some(player.head().life) == self.last_life;
        observers.events.on_inputs(at, player, &turn);
        observers.rules.on_inputs(player, &turn);
        self.summary.turns += 1;
        self.summary.at = at;
        let played = match catch_unwind(AssertUnwindSafe(|| player.play(turn))) {
            Ok(played) => played.map_err(|damaged| damaged.to_string())?,
            Err(panic) => {
                let is_recorded = !player.has_outputs();
                self.player = None;
                self.end(Ending::Panics { turn: number, text: panic_text(&*panic), is_recorded });
                return Ok(());
            }
        };
        self.summary.states_compared = self.compared_before + player.states_compared();
        observers.events.on_effects(at, player, &played);
        observers.rules.on_effects(at, player, &played);
        let differences = played.differences.clone();
        self.last = Some(played);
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
