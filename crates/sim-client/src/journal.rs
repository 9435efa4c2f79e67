//! The faults of a run, for the report of a failure. It outlives the simulation.
use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

/// Maximum number of lines; earlier ones are dropped.
const LINES_MAX: usize = 60;

#[derive(Clone, Debug, Default)]
pub(crate) struct Journal(Arc<Mutex<Lines>>);

#[derive(Clone, Debug, Default)]
struct Lines {
    lines: Vec<Line>,
    dropped: usize,
}

/// An event, or several of the same kind in a row.
#[derive(Clone, Debug)]
struct Line {
    first_ns: u64,
    last_ns: u64,
    count: usize,
    text: String,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at {}: {}", Seconds(self.first_ns), self.text)?;
        if self.count > 1 {
            write!(f, " ({} times until {})", self.count, Seconds(self.last_ns))?;
        }
        Ok(())
    }
}

/// Simulated time, in seconds.
pub(crate) struct Seconds(pub u64);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:03} s", self.0 / 1_000_000_000, self.0 / 1_000_000 % 1_000)
    }
}

impl Journal {
    pub fn note(&self, at_ns: u64, line: impl fmt::Display) {
        let text = line.to_string();
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(last) = lines.lines.last_mut().filter(|last| last.text == text) {
            last.last_ns = at_ns;
            last.count += 1;
            return;
        }
        if lines.lines.len() == LINES_MAX {
            lines.lines.remove(0);
            lines.dropped += 1;
        }
        lines.lines.push(Line { first_ns: at_ns, last_ns: at_ns, count: 1, text });
    }

    /// All lines, oldest first.
    pub fn take(&self) -> Vec<String> {
        let Lines { lines, dropped } =
            std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let dropped = (dropped > 0).then(|| format!("({dropped} earlier events)"));
        dropped.into_iter().chain(lines.iter().map(Line::to_string)).collect()
    }
}
