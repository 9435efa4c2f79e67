//! The log lines of one member.
use detcd_runtime_sim::{Slot, observer};
use detcd_testkit::{property::Stage, shared::Shared};

#[derive(Clone)]
pub struct Lines(Slot, Shared<Vec<String>>);

observer! {
    impl Observer for Lines (&mut self, _) {
        Noted { member, line } if member == self.0 => { self.1.lock().push(line.to_string()); }
    }
}

impl Lines {
    pub fn of(stage: &Stage, slot: Slot) -> Lines {
        let lines = Lines(slot, Shared::default());
        stage.handle.enter(|world| world.add_observer(lines.clone()));
        lines
    }

    /// Removes the lines that start with `prefix`.
    pub fn take(&self, prefix: &str) -> Vec<String> {
        self.1.lock().extract_if(.., |line| line.starts_with(prefix)).collect()
    }

    /// Like [`Lines::take`], and returns the first number in each line.
    pub fn take_numbers(&self, prefix: &str) -> Vec<i64> {
        let number =
            |line: String| line.split(|c: char| !c.is_ascii_digit()).find_map(|digits| digits.parse().ok());
        self.take(prefix).into_iter().filter_map(number).collect()
    }
}
