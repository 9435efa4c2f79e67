//! Progress on standard error while many seeds run.
use clap::ValueEnum;
use std::{
    fmt,
    io::{IsTerminal, stderr},
    time::{Duration, Instant},
};

#[derive(Clone, Copy, ValueEnum)]
pub enum Mode {
    /// A bar on a terminal, lines elsewhere
    Auto,
    /// A line every few seconds
    Plain,
    None,
}

/// The number of characters in the progress bar.
const WIDTH: usize = 30;

pub struct Progress {
    mode: Mode,
    has_bar: bool,
    /// The number of seeds; None if there is no limit.
    total: Option<u64>,
    budget: Option<Duration>,
    began: Instant,
    shown: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Status {
    done: u64,
    total: Option<u64>,
    spent: Duration,
    budget: Option<Duration>,
    faults: u64,
    failed: u64,
}

impl Status {
    /// The finished share of the work, from 0 to 1; None without a limit.
    fn part(&self) -> Option<f64> {
        let seeds = self.total.map(|total| self.done as f64 / total.max(1) as f64);
        let time = self.budget.map(|budget| self.spent.as_secs_f64() / budget.as_secs_f64().max(0.001));
        // The limit that is reached first ends the run.
        let part = seeds.into_iter().chain(time).reduce(f64::max)?;
        Some(part.clamp(0.0, 1.0))
    }

    fn left(&self) -> Option<Duration> {
        let part = self.part().filter(|part| *part > 0.0)?;
        Some(self.spent.mul_f64((1.0 - part) / part).min(Duration::from_secs(1 << 30)))
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.done)?;
        if let Some(total) = self.total {
            write!(f, "/{total}")?;
        }
        let rate = self.done as f64 / self.spent.as_secs_f64().max(0.001);
        write!(f, " seeds  {rate:.0} seeds/s  {} faults  {} failed", self.faults, self.failed)?;
        if let Some(left) = self.left() {
            let left = left.as_secs();
            let (hours, minutes, seconds) = (left / 3600, left / 60 % 60, left % 60);
            match (hours, minutes) {
                (0, 0) => write!(f, "  {seconds} s left")?,
                (0, _) => write!(f, "  {minutes} m {seconds:02} s left")?,
                _ => write!(f, "  {hours} h {minutes:02} m left")?,
            }
        }
        Ok(())
    }
}

impl Progress {
    pub fn new(mode: Mode, total: Option<u64>, budget: Option<Duration>) -> Progress {
        let has_bar = matches!(mode, Mode::Auto) && stderr().is_terminal();
        Progress { mode, has_bar, total, budget, began: Instant::now(), shown: None }
    }

    /// Shows the progress, but not too often.
    pub fn show(&mut self, done: u64, faults: impl FnOnce() -> u64, failed: u64) {
        let pause = match self.mode {
            Mode::None => return,
            _ if self.has_bar => Duration::from_millis(100),
            _ => Duration::from_secs(5),
        };
        let now = Instant::now();
        if self.shown.is_some_and(|shown| now - shown < pause) {
            return;
        }
        self.shown = Some(now);
        let (total, budget, spent) = (self.total, self.budget, now - self.began);
        let status = Status { done, total, spent, budget, faults: faults(), failed };
        match status.part() {
            _ if !self.has_bar => eprintln!("{status}"),
            Some(part) => {
                eprint!("\r[{:<WIDTH$}] {status}\x1b[K", "=".repeat((part * WIDTH as f64) as usize))
            }
            None => eprint!("\r{status}\x1b[K"),
        }
    }

    /// Clears the bar before a line is printed.
    pub fn clear(&mut self) {
        if self.has_bar && self.shown.is_some() {
            eprint!("\r\x1b[K");
        }
        self.shown = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(done: u64, total: Option<u64>, spent: u64, budget: Option<u64>) -> String {
        let (spent, budget) = (Duration::from_secs(spent), budget.map(Duration::from_secs));
        Status { done, total, spent, budget, faults: 3, failed: 1 }.to_string()
    }

    #[test]
    fn the_remaining_time_follows_from_the_first_limit() {
        assert_eq!(status(50, Some(100), 10, None), "50/100 seeds  5 seeds/s  3 faults  1 failed  10 s left");
        assert_eq!(status(50, None, 10, Some(100)), "50 seeds  5 seeds/s  3 faults  1 failed  1 m 30 s left");
        assert_eq!(
            status(1, Some(1000), 10, Some(20)),
            "1/1000 seeds  0 seeds/s  3 faults  1 failed  10 s left"
        );
        assert_eq!(status(50, None, 10, None), "50 seeds  5 seeds/s  3 faults  1 failed");
        assert_eq!(status(0, Some(9), 1, None), "0/9 seeds  0 seeds/s  3 faults  1 failed");
        assert!(status(1, Some(10_000), 1, None).ends_with("2 h 46 m left"));
    }
}
