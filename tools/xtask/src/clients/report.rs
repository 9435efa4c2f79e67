//! Formats the results of the programs as a table with one row per area and one column per client.

use std::collections::BTreeMap;
use std::path::Path;

use super::calls;
use super::language::Language;
use super::process::{Ended, log_summary};
use crate::Failure;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Ok,
    Unimplemented,
    Skip,
    Fail,
}

impl Verdict {
    fn word(self) -> &'static str {
        match self {
            Verdict::Ok => "ok",
            Verdict::Unimplemented => "unimplemented",
            Verdict::Skip => "skip",
            Verdict::Fail => "FAIL",
        }
    }
}

#[derive(PartialEq, Eq, Debug)]
struct Line {
    area: String,
    verdict: Verdict,
    why: String,
}

/// The results of one program in the order of its output.
pub struct Outcome(Vec<Line>);

impl Outcome {
    /// Parses lines such as `ok AREA`, `skip AREA: why`, `unimplemented AREA: why` and `FAIL AREA: why`, and ignores others.
    pub fn parse(output: &str, ended: &Ended, log: &Path) -> Outcome {
        let mut outcome = Outcome(output.lines().filter_map(line).collect());
        let failed = outcome.0.iter().any(|line| line.verdict == Verdict::Fail);
        // The program may crash after successful areas, or test nothing.
        if !failed && (!ended.succeeded() || outcome.0.is_empty()) {
            outcome.fail("program", format!("it {}: {}", ended.describe(), log_summary(log)));
        }
        outcome
    }

    /// The result of a program that does not build.
    pub fn broken(why: String) -> Outcome {
        let mut outcome = Outcome(Vec::new());
        outcome.fail("build", why);
        outcome
    }

    pub fn fail(&mut self, area: &str, why: String) {
        self.0.push(Line { area: area.to_owned(), verdict: Verdict::Fail, why });
    }
}

fn line(text: &str) -> Option<Line> {
    let verdicts = [Verdict::Ok, Verdict::Unimplemented, Verdict::Skip, Verdict::Fail];
    let (verdict, rest) =
        verdicts.into_iter().find_map(|it| Some((it, text.strip_prefix(it.word())?.strip_prefix(' ')?)))?;
    let (area, why) = rest.split_once(": ").unwrap_or((rest, ""));
    Some(Line { area: area.to_owned(), verdict, why: why.to_owned() })
}

pub struct Report {
    /// Whether unimplemented calls are failures.
    strict: bool,
    clients: Vec<(&'static str, Outcome)>,
    calls: Vec<(&'static str, BTreeMap<String, u64>)>,
    missing: Vec<String>,
    missing_is_failure: bool,
}

impl Report {
    pub fn new(strict: bool) -> Report {
        Report {
            strict,
            clients: Vec::new(),
            calls: Vec::new(),
            missing: Vec::new(),
            missing_is_failure: false,
        }
    }

    pub fn add(&mut self, client: &'static str, mut outcome: Outcome) {
        for line in &mut outcome.0 {
            if self.strict && line.verdict == Verdict::Unimplemented {
                line.verdict = Verdict::Fail;
            }
            if line.verdict == Verdict::Fail {
                println!("{client}: FAIL {}: {}", line.area, line.why);
            }
        }
        self.clients.push((client, outcome));
    }

    /// Adds the number of calls that this client made.
    pub fn called(&mut self, client: &'static str, calls: BTreeMap<String, u64>) {
        self.calls.push((client, calls));
    }

    /// Records that a language is not tested.
    pub fn missing(&mut self, language: Language, why: &str, allowed: bool) {
        let state = if allowed { "skipped" } else { "not tested" };
        self.missing.push(format!("{} is {state}: {why}", language.name()));
        self.missing_is_failure |= !allowed;
    }

    /// Prints the table and the reasons. Fails if any area failed.
    pub fn print(&self) -> Result<(), Failure> {
        if !self.clients.is_empty() {
            println!("\n{}", self.table());
        }
        if !self.calls.is_empty() {
            println!("{}\n", calls::table(&self.calls));
        }
        for (verdict, title) in [(Verdict::Unimplemented, "unimplemented"), (Verdict::Skip, "skip")] {
            let mut reasons: Vec<&str> = self.lines(verdict).map(|line| line.why.as_str()).collect();
            reasons.sort_unstable();
            reasons.dedup();
            for reason in reasons {
                println!("{title}: {reason}");
            }
        }
        for line in &self.missing {
            println!("clients: {line}");
        }
        let [ok, failed, unimplemented, skipped] =
            [Verdict::Ok, Verdict::Fail, Verdict::Unimplemented, Verdict::Skip]
                .map(|it| self.lines(it).count());
        let summary = format!(
            "clients: {ok} areas ok, {failed} failed, {unimplemented} unimplemented, {skipped} skipped"
        );
        if failed > 0 || self.missing_is_failure {
            return Err(Failure::new(summary));
        }
        println!("{summary}");
        Ok(())
    }

    fn lines(&self, verdict: Verdict) -> impl Iterator<Item = &Line> {
        self.clients.iter().flat_map(|(_, outcome)| &outcome.0).filter(move |line| line.verdict == verdict)
    }

    fn table(&self) -> String {
        let mut areas: Vec<&str> = Vec::new();
        for line in self.clients.iter().flat_map(|(_, outcome)| &outcome.0) {
            if !areas.contains(&line.area.as_str()) {
                areas.push(&line.area);
            }
        }
        let width = areas.iter().map(|area| area.len()).max().unwrap_or(0).max("AREA".len());
        let wide = |client: &str| client.len().max("unimplemented".len());
        let row = |first: &str, cells: &mut dyn Iterator<Item = (usize, &str)>| {
            let cells: String = cells.map(|(width, cell)| format!("  {cell:width$}")).collect();
            format!("{first:width$}{cells}").trim_end().to_owned()
        };
        let heads = &mut self.clients.iter().map(|(client, _)| (wide(client), *client));
        let mut rows = vec![row("AREA", heads)];
        for area in areas {
            let cells = &mut self.clients.iter().map(|(client, outcome)| {
                let line = outcome.0.iter().find(|line| line.area == area);
                (wide(client), line.map_or("", |line| line.verdict.word()))
            });
            rows.push(row(area, cells));
        }
        rows.join("\n") + "\n"
    }
}

#[cfg(test)]
mod tests;
