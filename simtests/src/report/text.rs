//! The summary as text.
use super::summary::Summary;
use crate::check::verdict;
use std::fmt;

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_counts(f)?;
        self.write_speed(f)?;
        self.write_failures(f)?;
        writeln!(
            f,
            "{} clean, {} failed, {} unknown, {} broken",
            self.clean(),
            self.failed,
            self.unknown,
            self.broken
        )?;
        write!(f, "transcript {}", self.digest)
    }
}

impl Summary {
    /// The line of the failure to look at first: the most severe kind, and the most basic rule.
    pub fn first_failure(&self) -> Option<&str> {
        let first =
            self.failures.values().min_by_key(|it| (it.kind, verdict::depth(&it.checker), it.first_seed));
        first.map(|group| group.first.as_str())
    }

    fn write_counts(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let per_seed = |n: u64| n as f64 / self.seeds.max(1) as f64;
        for (what, n) in [
            ("faults injected", self.faults()),
            ("requests answered", self.acked),
            ("answers judged", self.checked),
        ] {
            writeln!(f, "  {what:<32} {n:>12} {:>12.1} per seed", per_seed(n))?;
        }
        writeln!(f, "  {:<32} {:>12}", "writes of unknown fate", self.unknown_fate)?;
        writeln!(f, "  {:<32} {:>12} {:>12.0} per seed", "events", self.events, per_seed(self.events))?;
        writeln!(f, "  {:<32} {:>12}", "seeds that did next to nothing", self.vacuous)?;
        if self.verified > 0 {
            writeln!(f, "  {:<32} {:>12} {:>12} differed", "seeds run twice", self.verified, self.differing)?;
        }
        let never = self.never();
        if !never.is_empty() {
            writeln!(
                f,
                "{} kinds of faults and moments never happened; `etcdsim coverage` lists them",
                never.len()
            )?;
        }
        Ok(())
    }

    fn write_failures(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.failures.is_empty() {
            return Ok(());
        }
        writeln!(f, "{:<34} {:>12}   first seed", "what was found, by fingerprint", "seeds")?;
        for (fingerprint, group) in &self.failures {
            let name = format!("{fingerprint} {} {}", group.kind, group.checker);
            writeln!(f, "  {name:<32} {:>12}   {:#x}", group.seeds, group.first_seed)?;
            writeln!(f, "    {}", group.shape)?;
        }
        Ok(())
    }

    fn write_speed(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |ns: u64| (ns as f64 / 1e9).max(0.001);
        let (wall, cpu) = (seconds(self.wall_ns), seconds(self.cpu_ns));
        let simulated = self.simulated_ns as f64 / 1e9;
        let runs: Vec<&str> = self.runs.iter().map(String::as_str).collect();
        writeln!(
            f,
            "{} seeds of {} in {wall:.1} s on {} thread{}: {:.1} seeds per second, {simulated:.0} simulated seconds, \
             {:.0} per wall second",
            self.seeds,
            if runs.is_empty() { "nothing".to_string() } else { runs.join(", ") },
            self.jobs,
            if self.jobs == 1 { "" } else { "s" },
            self.seeds as f64 / wall,
            simulated / wall,
        )?;
        if self.cpu_ns > 0 {
            writeln!(
                f,
                "{cpu:.1} CPU seconds: {:.1} seeds per CPU second, {:.0} simulated seconds per CPU second",
                self.seeds as f64 / cpu,
                simulated / cpu
            )?;
        }
        // A broken run counts as one with 0 members, and old summaries have no CPU time by size.
        for (members, pace) in self.paces.iter().filter(|(members, pace)| **members > 0 && pace.cpu_ns > 0) {
            let cpu = seconds(pace.cpu_ns);
            writeln!(
                f,
                "  {members} member{}: {} seeds, {:.1} per CPU second, {:.0} simulated seconds per CPU second",
                if *members == 1 { "" } else { "s" },
                pace.seeds,
                pace.seeds as f64 / cpu,
                pace.simulated_ns as f64 / 1e9 / cpu
            )?;
        }
        Ok(())
    }
}
